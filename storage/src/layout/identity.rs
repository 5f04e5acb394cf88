//! The small JSON files of a data directory: its identity, and the marker of a clean stop.

use std::path::Path;

use millrace_types::{BrokerId, DirectoryId, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::DataDirError;
use crate::disk::{Disk, DiskError};

pub(super) const IDENTITY: &str = "directory.json";
pub(super) const CLEAN: &str = "clean";
pub(super) const RESTORED: &str = "restored.json";
pub(super) const VERSION: u64 = 1;
/// The format version of a `directory.json` that contains [`Joined`], which means that its broker uses `--join`.
///
/// The first release of Millrace cannot join a cluster, and would found a new one in such a directory. The higher
/// version makes it refuse the directory.
pub(super) const JOINED_VERSION: u64 = 2;
/// The format version of a directory that has had a shared journal. Earlier releases would not replay it.
pub(super) const JOURNALED_VERSION: u64 = 3;
/// The format version while the directory has unknown logs (rule W11). Earlier releases would delete them.
pub(super) const UNKNOWN_LOGS_VERSION: u64 = 4;
/// Maximum accepted size of these files, in bytes.
const MAX_LEN: u64 = 64 << 10;

/// The identity of a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Version of the layout, and of the files without a format version of their own.
    pub format_version: u64,
    /// Identity of the directory.
    pub directory_id: DirectoryId,
    /// Identity of the cluster.
    pub cluster_id: String,
    /// Set if the broker has entered its cluster by `--join`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined: Option<Joined>,
}

/// The membership of a broker that has joined its cluster, or that was chosen to found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The broker id.
    pub broker_id: BrokerId,
    /// The directory id of the broker that was chosen to create the cluster. It is nil if no such choice was made,
    /// because the cluster began with one broker or from a cluster file.
    pub founder: DirectoryId,
    /// The brokers that form the new cluster together. Only the founder stores this list, and needs it until it has
    /// written the first entry of the metadata log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub founders: Vec<CoFounder>,
}

/// One of the brokers that form a new cluster together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoFounder {
    /// Its data directory.
    pub directory_id: DirectoryId,
    /// The host of its peer address.
    pub host: String,
    /// The port of its peer address.
    pub port: u16,
}

/// The identity for a new directory. The caller draws both ids at random.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewIdentity {
    /// Identity of the directory.
    pub directory_id: DirectoryId,
    /// Identity of the cluster.
    pub cluster_id: String,
}

#[derive(Serialize, Deserialize)]
struct CleanMarker {
    format_version: u64,
    directory_id: DirectoryId,
    /// The time of the file would not do, since a copy need not keep it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stopped_at: Option<Timestamp>,
}

/// Reads the identity; `None` if there is no such file.
pub(super) fn load_identity(disk: &dyn Disk) -> Result<Option<Identity>, DataDirError> {
    let identity: Option<Identity> = load(disk, IDENTITY, UNKNOWN_LOGS_VERSION)?;
    let older = identity.as_ref().filter(|one| one.format_version < JOURNALED_VERSION);
    if older.is_some_and(|one| one.joined.is_some() != (one.format_version == JOINED_VERSION)) {
        let reason = format!("has `joined` exactly if its format_version is {JOINED_VERSION}, and this one differs");
        return Err(DataDirError::Malformed { file: IDENTITY, reason });
    }
    Ok(identity)
}

/// Raises the format version durably, before the shared journal gets a file.
pub(super) fn mark_journaled(disk: &dyn Disk) -> Result<(), DiskError> {
    change_version(disk, |found| Some(if found == UNKNOWN_LOGS_VERSION { found } else { JOURNALED_VERSION }))
}

/// Makes earlier releases refuse the directory while it `has_any` unknown logs, and lets them in again afterwards.
///
/// # Errors
/// The disk fails.
pub fn mark_unknown_logs(disk: &dyn Disk, has_any: bool) -> Result<(), DiskError> {
    let lowered = |found| (found == UNKNOWN_LOGS_VERSION).then_some(JOURNALED_VERSION);
    change_version(disk, |found| if has_any { Some(UNKNOWN_LOGS_VERSION) } else { lowered(found) })
}

/// Durably writes the format version that `next` gives for the present one. Does nothing without an identity.
///
/// The digit is overwritten in place, because a new file would make the directory look like a restored copy. That is
/// done also for an equal version, since an earlier flush may have failed.
fn change_version(disk: &dyn Disk, next: impl Fn(u64) -> Option<u64>) -> Result<(), DiskError> {
    /// Two storage threads may change the digit.
    static CHANGING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    const KEY: &[u8] = b"\"format_version\"";
    let file = match disk.open(Path::new(IDENTITY), 0) {
        Err(error) if error.is_not_found() => return Ok(()),
        file => file?,
    };
    file.warm(0..file.len())?;
    let changing = CHANGING.lock();
    let text = file.read(0, file.len().min(MAX_LEN) as usize)?.to_vec();
    let key = text.windows(KEY.len()).position(|found| found == KEY);
    let Some(digit) = key.and_then(|key| (key..text.len()).find(|at| text[*at].is_ascii_digit())) else {
        return Err(DiskError::io(file.path(), "read", std::io::Error::other("it has no format_version")));
    };
    let Some(version) = next(u64::from(text[digit] - b'0')) else { return Ok(()) };
    file.write_at(digit as u64, &[version.to_string().as_bytes()])?;
    drop(changing);
    file.flush()
}

/// Reads a file whose format version is at most `known`; `None` if there is no such file.
pub(super) fn load<T: DeserializeOwned>(
    disk: &dyn Disk,
    file: &'static str,
    known: u64,
) -> Result<Option<T>, DataDirError> {
    let bytes = match read(disk, file) {
        Err(DataDirError::Disk(error)) if error.is_not_found() => return Ok(None),
        bytes => bytes?,
    };
    let malformed = |error: serde_json::Error| DataDirError::Malformed { file, reason: error.to_string() };
    let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(malformed)?;
    // The version is checked first: a later version may have other fields.
    match value.get("format_version").and_then(serde_json::Value::as_u64) {
        Some(found) if (VERSION..=known).contains(&found) => serde_json::from_value(value).map_err(malformed),
        Some(found) => Err(DataDirError::UnknownVersion { file, found, known }),
        None => Err(DataDirError::Malformed { file, reason: "has no format_version".into() }),
    }
}

pub(super) fn write_clean_marker(
    disk: &dyn Disk,
    identity: &Identity,
    stopped_at: Option<Timestamp>,
) -> Result<(), DiskError> {
    write(disk, CLEAN, &CleanMarker { format_version: VERSION, directory_id: identity.directory_id, stopped_at })
}

pub(super) fn stopped_at(disk: &dyn Disk) -> Option<Timestamp> {
    serde_json::from_slice::<CleanMarker>(&read(disk, CLEAN).ok()?).ok()?.stopped_at
}

/// Returns whether a valid clean-stop marker exists. Durably removes the marker, valid or not, so that a later crash is
/// not mistaken for a clean stop.
pub(super) fn consume_clean_marker(disk: &dyn Disk, identity: &Identity) -> Result<bool, DataDirError> {
    let bytes = match read(disk, CLEAN) {
        Err(DataDirError::Disk(error)) if error.is_not_found() => return Ok(false),
        Err(error @ DataDirError::Disk(_)) => return Err(error),
        other => other.unwrap_or_default(),
    };
    disk.remove_file(Path::new(CLEAN))?;
    disk.sync_dir(Path::new(""))?;
    let marker: Option<CleanMarker> = serde_json::from_slice(&bytes).ok();
    Ok(marker.is_some_and(|marker| marker.format_version == VERSION && marker.directory_id == identity.directory_id))
}

fn read(disk: &dyn Disk, file: &'static str) -> Result<Vec<u8>, DataDirError> {
    let handle = disk.open(Path::new(file), 0)?;
    if handle.len() > MAX_LEN {
        return Err(DataDirError::Malformed { file, reason: format!("is {} bytes long", handle.len()) });
    }
    Ok(handle.read(0, handle.len() as usize)?.to_vec())
}

/// Writes a file atomically. A crash leaves either the previous state (old file or none) or the complete new file.
pub(super) fn write(disk: &dyn Disk, file: &str, content: &impl Serialize) -> Result<(), DiskError> {
    let bytes =
        serde_json::to_vec_pretty(content).map_err(|error| DiskError::io(Path::new(file), "encode", error.into()))?;
    let temporary = format!("{file}.tmp");
    let temporary = Path::new(&temporary);
    disk.remove_if_there(temporary)?;
    let handle = disk.create(temporary, bytes.len() as u64, bytes.len() as u64)?;
    handle.write_at(0, &[&bytes])?;
    handle.flush()?;
    disk.rename(temporary, Path::new(file))?;
    disk.sync_dir(Path::new(""))
}
