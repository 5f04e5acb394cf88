//! Heals the small files of a data directory before the start reads them.

use millrace_metadata::Image;
use millrace_node::journals::{IDENTITY_FILE, IdentityFault, judge_identity};
use millrace_storage::small_files::{replace_identity, set_unreadable_aside};
use millrace_storage::{Disk, NewIdentity};
use millrace_types::DirectoryId;

use super::banner;
use crate::config::Config;
use crate::error::StartError;
use crate::random;

/// Sets the small files aside that a start can do without, and replaces a wrong identity if it [heals](IdentityFault).
pub(super) fn heal(config: &Config, disk: &dyn Disk, image: Option<&Image>) -> Result<(), StartError> {
    for (_, fault) in set_unreadable_aside(disk)? {
        tracing::error!(%fault, "a corrupt file is set aside; check the disk");
    }
    match judge(config, disk, image) {
        None => {}
        Some(IdentityFault { error, derived: Some(identity), heals: true }) => {
            replace_identity(disk, &identity)?;
            tracing::error!(%error, "{IDENTITY_FILE} is written again from the other files; check the disk");
        }
        Some(fault) => return Err(StartError::DataDir { path: config.absolute_data_dir(), source: fault.error }),
    }
    Ok(())
}

/// Checks the identity on `disk` against `image`, its metadata, and changes nothing.
#[must_use]
pub fn judge(config: &Config, disk: &dyn Disk, image: Option<&Image>) -> Option<IdentityFault> {
    let new = NewIdentity { directory_id: DirectoryId(random::uuid()), cluster_id: banner::cluster_id(random::uuid()) };
    judge_identity(disk, image, config.members.as_ref().map(|members| members.cluster_id.as_str()), new)
}
