//! Reads and replaces the small JSON files of a data directory that may be corrupt.

use std::path::{Path, PathBuf};

use millrace_types::{DirectoryId, Incarnation};

use super::identity::{self, IDENTITY, Identity, JOURNALED_VERSION, VERSION};
use super::joining::{self, JOINING, JoiningFile, REMOVED, RemovedFile};
use super::restored::{ORIGIN, Origin};
use super::set_aside::keep_original;
use super::{DataDirError, names};
use crate::disk::{Disk, DiskError};

pub use super::identity::mark_unknown_logs;

/// Moves the files to `set-aside/` that cannot be read, and that a start can do without. Returns their faults.
///
/// A directory without `joining.json`, or without both its identity and any data, is like a new one. Without
/// `removed.json`, the cluster tells the broker of its removal again.
///
/// # Errors
/// The disk fails or is full.
pub fn set_unreadable_aside(disk: &dyn Disk) -> Result<Vec<(&'static str, DataDirError)>, DiskError> {
    let is_malformed = |error: &DataDirError| matches!(error, DataDirError::Malformed { .. });
    let is_empty = names::held(disk)?.is_none();
    let found = [
        (JOINING, identity::load::<JoiningFile>(disk, JOINING, VERSION).err()),
        (REMOVED, identity::load::<RemovedFile>(disk, REMOVED, VERSION).err()),
        (IDENTITY, identity::load_identity(disk).err().filter(|error| is_empty && is_malformed(error))),
    ];
    let mut faults = Vec::new();
    for (file, fault) in found {
        match fault {
            Some(DataDirError::Disk(error)) => return Err(error),
            Some(fault) => {
                keep_original(disk, Path::new(file))?;
                joining::remove(disk, file)?;
                faults.push((file, fault));
            }
            None => {}
        }
    }
    Ok(faults)
}

/// Reads the identity, and changes nothing. Returns `None` for a directory that has none and no data.
///
/// # Errors
/// The file is corrupt or of a later version, it is missing beside data, or the disk fails.
pub fn stored_identity(disk: &dyn Disk) -> Result<Option<Identity>, DataDirError> {
    match identity::load_identity(disk)? {
        None => names::held(disk)?.map_or(Ok(None), |held| Err(DataDirError::LostIdentity { file: IDENTITY, held })),
        stored => Ok(stored),
    }
}

/// Whether one wrong bit explains that the identity has the unknown format version `found`. A later release may also
/// explain it, so only an operator decides.
#[must_use]
pub fn may_be_wrong_bit(found: u64) -> bool {
    let is_near = |known: u64| (known ^ found).is_power_of_two();
    found < 10 && (VERSION..=identity::UNKNOWN_LOGS_VERSION).any(is_near)
}

/// Returns the directory id that the last start has noted, if it can be read.
#[must_use]
pub fn noted_id(disk: &dyn Disk) -> Option<DirectoryId> {
    identity::load::<Origin>(disk, ORIGIN, VERSION).ok()?.map(|origin| origin.directory_id)
}

/// Notes that the metadata have durably registered the start `incarnation`, under `number`.
///
/// # Errors
/// The disk fails or is full.
pub fn note_registration(disk: &dyn Disk, incarnation: Incarnation, number: u64) -> Result<(), DataDirError> {
    let Some(mut origin) = identity::load::<Origin>(disk, ORIGIN, VERSION)? else { return Ok(()) };
    origin.registered = Some(incarnation);
    origin.start_number = Some(number);
    Ok(identity::write(disk, ORIGIN, &origin)?)
}

/// Returns the incarnation of the last [`note_registration`], if it can be read.
#[must_use]
pub fn noted_registration(disk: &dyn Disk) -> Option<Incarnation> {
    identity::load::<Origin>(disk, ORIGIN, VERSION).ok()??.registered
}

/// Returns the number of the last [`note_registration`], or 0 if it cannot be read.
#[must_use]
pub fn noted_start_number(disk: &dyn Disk) -> u64 {
    identity::load::<Origin>(disk, ORIGIN, VERSION).ok().flatten().and_then(|origin| origin.start_number).unwrap_or(0)
}

/// Durably replaces the identity, and returns the copy of the original. The next start takes the directory for a
/// restored one, since the file is new.
///
/// # Errors
/// The disk fails or is full.
pub fn replace_identity(disk: &dyn Disk, new: &Identity) -> Result<Option<PathBuf>, DiskError> {
    let original = keep_original(disk, Path::new(IDENTITY))?;
    // The directory may have had a shared journal.
    identity::write(disk, IDENTITY, &Identity { format_version: JOURNALED_VERSION, ..new.clone() })?;
    Ok(original)
}
