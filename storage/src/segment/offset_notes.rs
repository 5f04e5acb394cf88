//! The two notes in the file `committed`. Each has an offset (8 bytes), an epoch (4), and their CRC-32C (4).
//!
//! The first is the committed offset, with the epoch of the record before it. The second is the local start, with the
//! latest epoch if the log has no local record, or else 0.

use std::path::Path;
use std::sync::Arc;

use millrace_protocol::crc32c;
use millrace_types::{LeaderEpoch, Offset};

use super::names::COMMITTED;
use super::read_whole;
use crate::disk::Disk;

pub(crate) const NOTE_LEN: usize = 16;

/// Returns the second note of the log in `dir`.
pub(crate) fn noted_start(disk: &Arc<dyn Disk>, dir: &Path) -> Option<(Offset, LeaderEpoch)> {
    decode(read_whole(disk, &dir.join(COMMITTED)).ok()?.get(NOTE_LEN..)?)
}

pub(crate) fn encode(offset: Offset, epoch: LeaderEpoch) -> [u8; NOTE_LEN] {
    let mut bytes = [0; NOTE_LEN];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes[8..12].copy_from_slice(&epoch.to_le_bytes());
    let sum = crc32c(&bytes[..12]);
    bytes[12..].copy_from_slice(&sum.to_le_bytes());
    bytes
}

pub(crate) fn decode(bytes: &[u8]) -> Option<(Offset, LeaderEpoch)> {
    let (fields, sum) = bytes.get(..NOTE_LEN)?.split_first_chunk::<12>()?;
    let (upto, epoch) =
        (Offset::from_le_bytes(*fields.first_chunk()?), LeaderEpoch::from_le_bytes(*fields.last_chunk()?));
    (*sum == crc32c(fields).to_le_bytes()).then_some((upto, epoch))
}
