//! The file with the producer state at one offset, so that recovery need not replay the whole log.

use bytes::{Buf, BufMut};
use millrace_protocol::crc32c;
use millrace_types::Offset;
use thiserror::Error;

use super::ProducerState;
use super::entry::{Batch, Entry, WINDOW};

const MAGIC: [u8; 4] = *b"MRPS";
/// The latest format version. It adds the offset that each producer's latest marker names.
const FORMAT_VERSION: u16 = 2;
/// The version that is written if no marker names an offset, so that earlier releases can read the snapshot.
const WITHOUT_MARKERS: u16 = 1;
const HEAD_LEN: usize = 20;
const ENTRY_LEN: usize = 40;
const BATCH_LEN: usize = 32;

/// Why a snapshot is not used. An older one is used instead, or the whole log is replayed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum SnapshotError {
    /// The file's length does not match the entry counts that it declares.
    #[error("the length of the producer snapshot does not match its counts")]
    Length,
    /// The file does not start with the snapshot's magic bytes.
    #[error("the producer snapshot has a wrong magic number")]
    Magic,
    /// The format is unknown to this version.
    #[error("the producer snapshot has format version {0}, but this release reads versions up to {FORMAT_VERSION}")]
    Version(u16),
    /// The checksum does not match.
    #[error("the checksum of the producer snapshot does not match")]
    Crc,
    /// The offset stored in the snapshot differs from the offset in its file name.
    #[error("the producer snapshot is of offset {0}")]
    Offset(Offset),
}

/// The bytes of a snapshot at `offset`. All integers are big-endian; the layout is in `docs/file_format.md`.
pub(crate) fn encode_snapshot(offset: Offset, state: &ProducerState) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEAD_LEN + state.entries.len() * (ENTRY_LEN + BATCH_LEN) + 4);
    out.put_slice(&MAGIC);
    let has_markers = state.entries.values().any(|entry| entry.decided_at.is_some());
    out.put_u16(if has_markers { FORMAT_VERSION } else { WITHOUT_MARKERS });
    out.put_u16(0);
    out.put_i64(offset);
    out.put_u32(u32::try_from(state.entries.len()).unwrap_or(u32::MAX));
    for (id, entry) in &state.entries {
        out.put_i64(*id);
        out.put_i16(entry.epoch);
        out.put_u16(u16::try_from(entry.window.len()).unwrap_or(0));
        out.put_i32(entry.coordinator_epoch);
        out.put_i64(entry.last_timestamp);
        out.put_i64(entry.last_offset);
        out.put_i64(entry.transaction_start.unwrap_or(-1));
        if has_markers {
            out.put_i64(entry.decided_at.unwrap_or(-1));
        }
        for batch in &entry.window {
            out.put_i32(batch.first_sequence);
            out.put_i32(batch.last_sequence);
            out.put_i64(batch.base_offset);
            out.put_i64(batch.last_offset);
            out.put_i64(batch.timestamp);
        }
    }
    let crc = crc32c(&out);
    out.put_u32(crc);
    out
}

/// Reads the snapshot of `offset`.
pub(crate) fn decode_snapshot(offset: Offset, bytes: &[u8]) -> Result<ProducerState, SnapshotError> {
    let (mut body, mut crc) = bytes.split_at_checked(bytes.len().wrapping_sub(4)).ok_or(SnapshotError::Length)?;
    if body.len() < HEAD_LEN {
        return Err(SnapshotError::Length);
    }
    if !body.starts_with(&MAGIC) {
        return Err(SnapshotError::Magic);
    }
    let expected = crc32c(body);
    body.advance(MAGIC.len());
    let version = body.get_u16();
    if !(WITHOUT_MARKERS..=FORMAT_VERSION).contains(&version) {
        return Err(SnapshotError::Version(version));
    }
    if crc.get_u32() != expected {
        return Err(SnapshotError::Crc);
    }
    body.advance(2);
    let of = body.get_i64();
    if of != offset {
        return Err(SnapshotError::Offset(of));
    }
    let count = body.get_u32();
    let mut state = ProducerState::default();
    for _ in 0..count {
        let (id, entry) = take_entry(&mut body, version).ok_or(SnapshotError::Length)?;
        if entry.transaction_start.is_none() {
            state.by_activity.insert(entry.last_offset, id);
        }
        state.entries.insert(id, entry);
    }
    if body.is_empty() { Ok(state) } else { Err(SnapshotError::Length) }
}

fn take_entry(body: &mut &[u8], version: u16) -> Option<(i64, Entry)> {
    if body.len() < ENTRY_LEN {
        return None;
    }
    let (id, epoch, batches) = (body.get_i64(), body.get_i16(), usize::from(body.get_u16()));
    let (coordinator_epoch, last_timestamp, last_offset) = (body.get_i32(), body.get_i64(), body.get_i64());
    let start = body.get_i64();
    let decided_at = if version == WITHOUT_MARKERS { -1 } else { body.try_get_i64().ok()? };
    let decided_at = (decided_at >= 0).then_some(decided_at);
    if batches > WINDOW || body.len() < batches * BATCH_LEN {
        return None;
    }
    let window = (0..batches)
        .map(|_| Batch {
            first_sequence: body.get_i32(),
            last_sequence: body.get_i32(),
            base_offset: body.get_i64(),
            last_offset: body.get_i64(),
            timestamp: body.get_i64(),
        })
        .collect();
    let transaction_start = (start >= 0).then_some(start);
    Some((id, Entry { epoch, window, last_timestamp, last_offset, coordinator_epoch, decided_at, transaction_start }))
}

/// Whether `bytes` are an intact producer snapshot at `offset`.
#[must_use]
pub fn is_snapshot(offset: Offset, bytes: &[u8]) -> bool {
    decode_snapshot(offset, bytes).is_ok()
}
