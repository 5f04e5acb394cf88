//! The states that a data directory goes through as its broker joins and leaves a cluster (membership J1, J9).
//!
//! ```text
//! empty -> unformatted (joining.json) -> bound (directory.json) -> removed (removed.json)
//!            ^---- a false start ----'  ^---- a return ----'
//! ```
//!
//! An unformatted directory has an id but no cluster; a bound one belongs to a cluster. In a false start, a broker has
//! founded a cluster alone and then finds another cluster to join. It then deletes the first cluster's data, and its
//! directory is unformatted again.
//!
//! Each step takes effect with the atomic write of one file. [`affiliation`] completes a step that a crash has
//! interrupted.

use std::path::{Path, PathBuf};

use millrace_types::DirectoryId;
use serde::{Deserialize, Serialize};

use super::identity::{self, CLEAN, IDENTITY, Identity, JOINED_VERSION, NewIdentity, RESTORED, VERSION};
pub use super::identity::{CoFounder, Joined};
use super::{DataDirError, names};
use crate::disk::{Disk, DiskError};
use crate::shared_journal::JOURNAL_DIR;

pub(super) const JOINING: &str = "joining.json";
pub(super) const REMOVED: &str = "removed.json";

/// The state of an unformatted directory: one that has an id, but belongs to no cluster yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unformatted {
    /// Identity of the directory.
    pub directory_id: DirectoryId,
    /// This broker's vote for the founder, the broker that will create the cluster. The value is the founder's
    /// directory id, or `None` until this broker has chosen.
    pub names: Option<DirectoryId>,
}

/// The relation of a data directory to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Affiliation {
    /// No broker has used the directory.
    Empty,
    /// The directory has an id, and belongs to no cluster yet.
    Unformatted(Unformatted),
    /// The directory belongs to a cluster.
    Bound(Identity),
    /// The cluster has removed the broker of this directory.
    Removed(Identity),
}

#[derive(Serialize, Deserialize)]
pub(super) struct JoiningFile {
    format_version: u64,
    #[serde(flatten)]
    unformatted: Unformatted,
    /// Set when the directory leaves its cluster to join another one. Holds the directory id that it had in the old
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<DirectoryId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct RemovedFile {
    format_version: u64,
    directory_id: DirectoryId,
}

/// Reads whether the directory belongs to a cluster. Completes a change of that state if a crash has interrupted it.
///
/// # Errors
/// A file is malformed or of a later version, the directory has data but no identity, or the disk fails.
pub fn affiliation(disk: &dyn Disk) -> Result<Affiliation, DataDirError> {
    let joining: Option<JoiningFile> = identity::load(disk, JOINING, VERSION)?;
    if joining.is_some() {
        // A killed process may have renamed a file without syncing the directory. Make that change durable before
        // acting on it.
        disk.sync_dir(Path::new(""))?;
    }
    let Some(identity) = identity::load_identity(disk)? else {
        if let Some(held) = names::held(disk)? {
            return Err(DataDirError::LostIdentity { file: IDENTITY, held });
        }
        return Ok(joining.map_or(Affiliation::Empty, |file| Affiliation::Unformatted(file.unformatted)));
    };
    match joining {
        Some(file) if file.replaces == Some(identity.directory_id) => {
            remove_cluster(disk)?;
            return Ok(Affiliation::Unformatted(file.unformatted));
        }
        Some(_) => remove(disk, JOINING)?,
        None => {}
    }
    let removed: Option<RemovedFile> = identity::load(disk, REMOVED, VERSION)?;
    let is_removed = removed.is_some_and(|file| file.directory_id == identity.directory_id);
    Ok(if is_removed { Affiliation::Removed(identity) } else { Affiliation::Bound(identity) })
}

/// Returns the directory's identity, and whether this call created it. Fails if the directory has data but no identity
/// file, because only the lost file could tell which cluster the data belongs to.
pub(super) fn load_or_create(disk: &dyn Disk, new: NewIdentity) -> Result<(Identity, bool), DataDirError> {
    match affiliation(disk)? {
        Affiliation::Bound(identity) | Affiliation::Removed(identity) => return Ok((identity, false)),
        Affiliation::Unformatted(_) => remove(disk, JOINING)?,
        Affiliation::Empty => {}
    }
    let NewIdentity { directory_id, cluster_id } = new;
    let identity = Identity { format_version: VERSION, directory_id, cluster_id, joined: None };
    identity::write(disk, IDENTITY, &identity)?;
    Ok((identity, true))
}

/// Durably stores `unformatted` in a directory that belongs to no cluster yet.
///
/// # Errors
/// [`DiskError`].
pub fn store_unformatted(disk: &dyn Disk, unformatted: Unformatted) -> Result<(), DiskError> {
    identity::write(disk, JOINING, &JoiningFile { format_version: VERSION, unformatted, replaces: None })
}

/// Durably records that the directory `directory_id`, which had no cluster, now belongs to the cluster `cluster_id`.
///
/// # Errors
/// [`DiskError`].
pub fn bind(disk: &dyn Disk, directory_id: DirectoryId, cluster_id: String, joined: Joined) -> Result<(), DiskError> {
    let identity = Identity { format_version: JOINED_VERSION, directory_id, cluster_id, joined: Some(joined) };
    identity::write(disk, IDENTITY, &identity)?;
    remove(disk, JOINING)
}

/// Takes the directory with the id `old` out of its cluster: removes all its data, and gives it the id `new`. The
/// write-ahead log and the metadata log must be closed.
///
/// # Errors
/// [`DiskError`].
pub fn give_up_cluster(disk: &dyn Disk, old: DirectoryId, new: DirectoryId) -> Result<Unformatted, DiskError> {
    let unformatted = Unformatted { directory_id: new, names: None };
    identity::write(disk, JOINING, &JoiningFile { format_version: VERSION, unformatted, replaces: Some(old) })?;
    remove_cluster(disk).map(|()| unformatted)
}

/// Durably notes that the cluster has removed the broker of the directory `directory_id`. Its data stays.
///
/// # Errors
/// [`DiskError`].
pub fn mark_removed(disk: &dyn Disk, directory_id: DirectoryId) -> Result<(), DiskError> {
    identity::write(disk, REMOVED, &RemovedFile { format_version: VERSION, directory_id })
}

/// The folder into which [`move_aside`] moves the contents of the removed directory `old`.
#[must_use]
pub fn aside_folder(old: DirectoryId) -> PathBuf {
    PathBuf::from(format!("removed-{old}"))
}

/// Moves the contents of a removed directory into a folder within it, and returns that folder. The identity stays until
/// [`bind`] replaces it. After a crash, another call moves the rest.
///
/// # Errors
/// [`DiskError`].
pub fn move_aside(disk: &dyn Disk, old: DirectoryId) -> Result<PathBuf, DiskError> {
    let root = Path::new("");
    let aside = aside_folder(old);
    disk.create_dir(&aside)?;
    let present = disk.list(root)?;
    // The metadata go last, since they have the addresses of the other brokers.
    for name in [JOURNAL_DIR, names::TOPICS_DIR, names::WAL_DIR, CLEAN, RESTORED, names::METADATA_DIR] {
        if present.iter().any(|entry| entry.name == name) {
            disk.rename(Path::new(name), &aside.join(name))?;
        }
    }
    disk.sync_dir(&aside)?;
    disk.sync_dir(root).map(|()| aside)
}

/// Removes all data of the cluster. The identity file is removed last. Otherwise a crash midway could leave journals
/// without an identity, and the broker would refuse that directory.
fn remove_cluster(disk: &dyn Disk) -> Result<(), DiskError> {
    for dir in [JOURNAL_DIR, names::WAL_DIR, names::METADATA_DIR, names::TOPICS_DIR] {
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
    disk.remove_if_there(Path::new(file))?;
    disk.sync_dir(Path::new(""))
}
