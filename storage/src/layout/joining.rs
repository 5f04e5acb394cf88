//! The steps of a data directory into a cluster and out of it (membership J1, J9).
//!
//! ```text
//! empty -> blank (joining.json) -> bound (directory.json) -> removed (removed.json)
//!            ^---- a false start ----'
//! ```
//!
//! Each step takes effect with the atomic write of one file. [`standing`] completes a step that a crash has interrupted.

use std::path::Path;

use millrace_types::{BrokerId, DirectoryId};
use serde::{Deserialize, Serialize};

use super::identity::{self, CLEAN, IDENTITY, Identity, JOINED_VERSION, VERSION};
use super::{DataDirError, names};
use crate::disk::{Disk, DiskError};

pub(super) const JOINING: &str = "joining.json";
const REMOVED: &str = "removed.json";

/// The state of a blank directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blank {
    /// Identity of the directory.
    pub directory_id: DirectoryId,
    /// The directory that this one has named as the founder of its cluster.
    pub names: Option<DirectoryId>,
}

/// The place of a directory that has joined its cluster, or was named to found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The broker id.
    pub broker_id: BrokerId,
    /// The directory that was named to found the cluster; nil if the cluster began with one broker or a cluster file.
    pub founder: DirectoryId,
    /// The founding set, in the founder's directory only. The founder needs it until it has written its first entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub founders: Vec<CoFounder>,
}

/// A member of a founding set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoFounder {
    /// Its data directory.
    pub directory_id: DirectoryId,
    /// The host of its peer address.
    pub host: String,
    /// The port of its peer address.
    pub port: u16,
}

/// The relation of a data directory to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// No broker has used the directory.
    Empty,
    /// The directory has an id, and belongs to no cluster yet.
    Blank(Blank),
    /// The directory belongs to a cluster.
    Bound(Identity),
    /// The cluster has removed the broker of this directory.
    Removed(Identity),
}

#[derive(Serialize, Deserialize)]
struct JoiningFile {
    format_version: u64,
    #[serde(flatten)]
    blank: Blank,
    /// The id that the directory had in the cluster that it gives up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<DirectoryId>,
}

#[derive(Serialize, Deserialize)]
struct RemovedFile {
    format_version: u64,
    directory_id: DirectoryId,
}

/// Reads the standing of a directory, and completes an interrupted step.
///
/// # Errors
/// A file is malformed or of a later version, the directory has data but no identity, or the disk fails.
pub fn standing(disk: &dyn Disk) -> Result<Standing, DataDirError> {
    let joining: Option<JoiningFile> = identity::load(disk, JOINING, VERSION)?;
    if joining.is_some() {
        // A killed process may have left its last step in the page cache only.
        disk.sync_dir(Path::new(""))?;
    }
    let Some(identity) = identity::load_identity(disk)? else {
        if let Some(held) = names::held(disk)? {
            return Err(DataDirError::LostIdentity { file: IDENTITY, held });
        }
        return Ok(joining.map_or(Standing::Empty, |file| Standing::Blank(file.blank)));
    };
    match joining {
        Some(file) if file.replaces == Some(identity.directory_id) => {
            remove_cluster(disk)?;
            return Ok(Standing::Blank(file.blank));
        }
        Some(_) => remove(disk, JOINING)?,
        None => {}
    }
    let removed: Option<RemovedFile> = identity::load(disk, REMOVED, VERSION)?;
    let is_removed = removed.is_some_and(|file| file.directory_id == identity.directory_id);
    Ok(if is_removed { Standing::Removed(identity) } else { Standing::Bound(identity) })
}

/// Durably stores the state of an empty or blank directory.
///
/// # Errors
/// [`DiskError`].
pub fn store_blank(disk: &dyn Disk, blank: Blank) -> Result<(), DiskError> {
    identity::write(disk, JOINING, &JoiningFile { format_version: VERSION, blank, replaces: None })
}

/// Durably binds the blank directory `directory_id` to a cluster.
///
/// # Errors
/// [`DiskError`].
pub fn bind(disk: &dyn Disk, directory_id: DirectoryId, cluster_id: String, joined: Joined) -> Result<(), DiskError> {
    let identity = Identity { format_version: JOINED_VERSION, directory_id, cluster_id, joined: Some(joined) };
    identity::write(disk, IDENTITY, &identity)?;
    remove(disk, JOINING)
}

/// Makes the bound directory `old` blank, under the id `new`, and removes all that it holds. No journal may be open.
///
/// # Errors
/// [`DiskError`].
pub fn give_up_cluster(disk: &dyn Disk, old: DirectoryId, new: DirectoryId) -> Result<Blank, DiskError> {
    let blank = Blank { directory_id: new, names: None };
    identity::write(disk, JOINING, &JoiningFile { format_version: VERSION, blank, replaces: Some(old) })?;
    remove_cluster(disk).map(|()| blank)
}

/// Durably notes that the cluster has removed the broker of the directory `directory_id`. Its data stays.
///
/// # Errors
/// [`DiskError`].
pub fn mark_removed(disk: &dyn Disk, directory_id: DirectoryId) -> Result<(), DiskError> {
    identity::write(disk, REMOVED, &RemovedFile { format_version: VERSION, directory_id })
}

/// Removes the identity last, since a directory with journals and no identity is refused.
fn remove_cluster(disk: &dyn Disk) -> Result<(), DiskError> {
    for dir in [names::WAL_DIR, names::METADATA_DIR, names::TOPICS_DIR] {
        match disk.remove_dir_all(Path::new(dir)) {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => {}
        }
    }
    remove(disk, CLEAN)?;
    remove(disk, IDENTITY)
}

/// Removes a file if it exists, and makes all earlier removals durable.
pub(super) fn remove(disk: &dyn Disk, file: &str) -> Result<(), DiskError> {
    match disk.remove_file(Path::new(file)) {
        Err(error) if !error.is_not_found() => Err(error),
        _ => disk.sync_dir(Path::new("")),
    }
}
