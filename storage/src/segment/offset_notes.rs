//! The notes in the file `committed`. Each has an offset (8 bytes), an epoch (4), and their CRC-32C (4).
//!
//! The first is the committed offset, with the epoch of the record before it. The second is the local start, with the
//! latest epoch if the log has no local record, or else 0. The third is the log start offset, with epoch 0.
//! A fourth exists once idle producers were forgotten: the offset after their records, with the epoch before it.

use std::path::Path;
use std::sync::Arc;

use millrace_protocol::crc32c;
use millrace_types::{LeaderEpoch, Offset};

use super::names::COMMITTED;
use super::read_whole;
use crate::disk::Disk;

pub(crate) const NOTE_LEN: usize = 16;
/// The position of the fourth note.
pub(crate) const IDLE_NOTE: usize = 3 * NOTE_LEN;

/// Reads the fourth note.
pub(crate) fn read_idle_note(disk: &Arc<dyn Disk>, dir: &Path) -> Option<(Offset, LeaderEpoch)> {
    decode(read_whole(disk, &dir.join(COMMITTED)).ok()?.get(IDLE_NOTE..)?)
}

/// The second and the third note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NotedStart {
    pub(crate) local_start: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
}

impl NotedStart {
    pub(crate) fn read(disk: &Arc<dyn Disk>, dir: &Path) -> Option<Self> {
        Self::of_file(&read_whole(disk, &dir.join(COMMITTED)).ok()?)
    }

    pub(crate) fn of_file(bytes: &[u8]) -> Option<Self> {
        let (local_start, epoch) = decode(bytes.get(NOTE_LEN..)?)?;
        let log_start = bytes.get(2 * NOTE_LEN..).and_then(decode).map_or(0, |(offset, _)| offset);
        Some(Self { local_start, epoch, log_start })
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [encode(self.local_start, self.epoch), encode(self.log_start, 0)].concat()
    }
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
