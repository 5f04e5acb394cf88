//! Compares `directory.json` with the files that repeat its ids. It has no checksum, and a wrong bit can leave valid
//! JSON.
//!
//! The write-ahead log and `origin.json` have the directory id. The metadata register it, with the ids of the cluster
//! and the broker.
//!
//! The file cannot have a checksum, since release 0.1.3 changes a digit of it in place, which would invalidate one.
//! `joining.json` and `directory.json` name the broker that founds the cluster, and a wrong bit in that field goes
//! unnoticed. That matters only while a cluster is being founded.

use std::path::Path;
use std::sync::Arc;

use millrace_metadata::{Broker, Image, LocalState, Replay};
use millrace_storage::joining::Joined;
use millrace_storage::small_files::{may_be_wrong_bit, noted_id, stored_identity};
use millrace_storage::wal::Wal;
use millrace_storage::{DataDirError, Disk, Identity, NewIdentity, WAL_DIR, list_logs, metadata_remains};
use millrace_types::DirectoryId;

/// The name of the file.
pub const IDENTITY_FILE: &str = "directory.json";

/// An identity that is missing, corrupt or wrong.
#[derive(Debug)]
pub struct IdentityFault {
    /// The error that names the fault.
    pub error: DataDirError,
    /// The identity that the other files give; `None` if they do not tell enough.
    pub derived: Option<Identity>,
    /// Whether a start replaces the file by itself. It does so in a cluster, if two other files agree.
    pub heals: bool,
}

fn registration(image: Option<&Image>, directory: DirectoryId) -> Option<&Broker> {
    image?.broker_on(directory)
}

/// Replays what is left of the metadata journal, without changing it. Returns `None` after an error, which startup
/// reports later.
pub fn preview(disk: &Arc<dyn Disk>) -> Option<Image> {
    let has_logs = !list_logs(&**disk).is_ok_and(|logs| logs.is_empty());
    let records = metadata_remains(&**disk, DirectoryId::from_u128(0)).ok()?.records;
    let mut replay = Replay::new(LocalState::default());
    records.iter().try_for_each(|record| replay.feed(record)).ok()?;
    // An empty metadata journal although partition logs exist means that the journal was lost. Return `None` in that
    // case, so that the directory is not mistaken for that of an empty cluster.
    Some(replay.restore().ok()?.chosen()).filter(|image| image.epoch() > 0 || !has_logs)
}

/// Checks the identity on `disk` against `image`, its metadata, and changes nothing.
///
/// `listed` is the cluster id in the cluster file, if there is one. A single broker gets the ids of `new` for lost ones.
#[must_use]
pub fn judge_identity(
    disk: &dyn Disk,
    image: Option<&Image>,
    listed: Option<&str>,
    new: NewIdentity,
) -> Option<IdentityFault> {
    let stored = stored_identity(disk).transpose()?;
    let noted = noted_id(disk);
    let read_wal = || Wal::inspect(disk, Path::new(WAL_DIR)).ok();
    let has_others = image.is_some_and(|image| image.brokers().len() > 1);
    let error = match stored {
        Ok(stored) => {
            let logged = || Some(read_wal()?.starts.last()?.directory);
            let derived = corrected(&stored, image, noted, logged);
            let reason =
                format!("the other files do not confirm its ids; they are of directory {}", derived.directory_id);
            let error = DataDirError::Malformed { file: IDENTITY_FILE, reason };
            return (derived != stored).then_some(IdentityFault { error, derived: Some(derived), heals: has_others });
        }
        Err(error @ DataDirError::UnknownVersion { found, .. }) if may_be_wrong_bit(found) => error,
        Err(error @ (DataDirError::Malformed { .. } | DataDirError::LostIdentity { .. })) => error,
        Err(error) => return Some(IdentityFault { error, derived: None, heals: false }),
    };
    let wal = read_wal();
    let is_version = matches!(error, DataDirError::UnknownVersion { .. });
    let logged = wal.as_ref().and_then(|wal| Some(wal.starts.last()?.directory));
    let only = if has_others { None } else { image.and_then(|image| Some(image.brokers().values().next()?.directory)) };
    let confirmed = [logged, noted].into_iter().flatten().find(|id| registration(image, *id).is_some());
    // Other brokers know this one by its ids, so only a single broker may get new ones.
    let is_alone = !has_others && listed.is_none() && wal.is_none_or(|wal| wal.seen.is_empty());
    let directory_id = logged.or(confirmed).or(only).or(noted);
    let directory_id = directory_id.or_else(|| is_alone.then_some(new.directory_id));
    let cluster_id = image.map(|image| image.cluster_id().to_owned()).filter(|id| !id.is_empty());
    let cluster_id = cluster_id.or_else(|| listed.map(str::to_owned));
    let cluster_id = cluster_id.or_else(|| is_alone.then_some(new.cluster_id));
    let derived = directory_id.zip(cluster_id).map(|(directory_id, cluster_id)| {
        // Only a cluster that is being founded needs to know its founder.
        let joined = if has_others && listed.is_none() { registration(image, directory_id) } else { None };
        let founder = DirectoryId::from_u128(0);
        let joined = joined.map(|own| Joined { broker_id: own.id, founder, founders: Vec::new() });
        Identity { format_version: 0, directory_id, cluster_id, joined }
    });
    let heals = has_others && !is_version && confirmed.is_some() && confirmed == directory_id;
    Some(IdentityFault { error, derived, heals })
}

/// Returns `stored` with the ids on which two other files agree. `noted` is the id in `origin.json`, and `logged`
/// reads that in the write-ahead log.
fn corrected(
    stored: &Identity,
    image: Option<&Image>,
    noted: Option<DirectoryId>,
    logged: impl FnOnce() -> Option<DirectoryId>,
) -> Identity {
    let mut identity = stored.clone();
    let is_registered = |id| registration(image, id).is_some();
    if noted.map_or_else(|| !is_registered(stored.directory_id), |noted| noted != stored.directory_id) {
        let is_confirmed =
            |id: &DirectoryId| noted == Some(*id) || (is_registered(*id) && !is_registered(stored.directory_id));
        identity.directory_id = logged().filter(is_confirmed).unwrap_or(stored.directory_id);
    }
    if let Some((image, own)) = image.zip(registration(image, identity.directory_id)) {
        image.cluster_id().clone_into(&mut identity.cluster_id);
        if let Some(joined) = &mut identity.joined {
            joined.broker_id = own.id;
        }
    }
    identity
}
