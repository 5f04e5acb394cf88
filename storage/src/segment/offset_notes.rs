//! The notes in the files `committed` and `starts`. Each has an offset (8 bytes), an epoch (4), and their CRC-32C (4).
//!
//! `committed` has the committed offset, with the epoch of the record before it. `starts` has the local start, with the
//! latest epoch if the log has no local record, or else 0. Its second note is the log start offset, with epoch 0.
//! A third exists once idle producers were forgotten: the offset after their records, with the epoch before it.
//! A fourth has the time at which the log was opened without its producer snapshots, with 31 bits of its local start.

use std::path::Path;
use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset};

use super::names::STARTS;
use super::read_whole;
use crate::checksum::Trailer;
use crate::disk::Disk;

pub(crate) const NOTE_LEN: usize = 16;
/// The position of the third note of `starts`.
pub(crate) const IDLE_NOTE: usize = 2 * NOTE_LEN;
/// The position of the fourth.
pub(crate) const LOSS_NOTE: usize = 3 * NOTE_LEN;

/// Reads the third note of `starts`.
pub(crate) fn read_idle_note(disk: &Arc<dyn Disk>, dir: &Path) -> Option<(Offset, LeaderEpoch)> {
    decode(read_whole(disk, &dir.join(STARTS)).ok()?.get(IDLE_NOTE..)?)
}

/// The first two notes of `starts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NotedStart {
    pub(crate) local_start: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
}

impl NotedStart {
    pub(crate) fn read(disk: &Arc<dyn Disk>, dir: &Path) -> Option<Self> {
        let bytes = read_whole(disk, &dir.join(STARTS)).ok()?;
        let (local_start, epoch) = decode(&bytes)?;
        let log_start = bytes.get(NOTE_LEN..).and_then(decode).map_or(0, |(offset, _)| offset);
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
    let trailer = Trailer::LittleEndian.of(&bytes[..12]);
    bytes[12..].copy_from_slice(&trailer);
    bytes
}

pub(crate) fn decode(bytes: &[u8]) -> Option<(Offset, LeaderEpoch)> {
    let fields = Trailer::LittleEndian.strip(bytes.get(..NOTE_LEN)?)?;
    let upto = Offset::from_le_bytes(*fields.first_chunk()?);
    let epoch = LeaderEpoch::from_le_bytes(*fields.last_chunk()?);
    Some((upto, epoch))
}
