//! The file with the producer state at one offset, so that recovery need not replay the whole log.

use millrace_types::field::{BigEndian, FieldError, Reader, Writer};
use millrace_types::{Offset, fields};
use thiserror::Error;

use super::ProducerState;
use super::entry::{Batch, Entry, WINDOW};
use crate::checksum::Trailer;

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

impl From<FieldError> for SnapshotError {
    fn from(_: FieldError) -> Self {
        Self::Length
    }
}

fields!(BigEndian, Batch { first_sequence, last_sequence, base_offset, last_offset, timestamp });

/// The bytes of a snapshot at `offset`. All integers are big-endian; the layout is in `docs/file_format.md`.
pub(crate) fn encode_snapshot(offset: Offset, state: &ProducerState) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEAD_LEN + state.entries.len() * (ENTRY_LEN + BATCH_LEN) + Trailer::LEN);
    let out = &mut Writer::<BigEndian>(&mut bytes);
    let has_markers = state.entries.values().any(|entry| entry.decided_at.is_some());
    let version = if has_markers { FORMAT_VERSION } else { WITHOUT_MARKERS };
    out.put(&MAGIC).put(&version).put(&0_u16).put(&offset).count(state.entries.len());
    for (id, entry) in &state.entries {
        out.put(id).put(&entry.epoch).put(&u16::try_from(entry.window.len()).unwrap_or(0));
        out.put(&entry.coordinator_epoch).put(&entry.last_timestamp).put(&entry.last_offset);
        out.put(&entry.transaction_start.unwrap_or(-1)).all(&has_markers.then(|| entry.decided_at.unwrap_or(-1)));
        out.all(&entry.window);
    }
    Trailer::BigEndian.append(&mut bytes, 0);
    bytes
}

/// Reads the snapshot of `offset`.
pub(crate) fn decode_snapshot(offset: Offset, bytes: &[u8]) -> Result<ProducerState, SnapshotError> {
    if bytes.len() < HEAD_LEN + Trailer::LEN {
        return Err(SnapshotError::Length);
    }
    // The version is checked first, since a later format may have another checksum.
    let body = &bytes[..bytes.len() - Trailer::LEN];
    let from = &mut Reader::<BigEndian>::new(body.strip_prefix(&MAGIC).ok_or(SnapshotError::Magic)?);
    let ((version, _zero), of): ((u16, u16), Offset) = from.get("head")?;
    if !(WITHOUT_MARKERS..=FORMAT_VERSION).contains(&version) {
        return Err(SnapshotError::Version(version));
    }
    Trailer::BigEndian.strip(bytes).ok_or(SnapshotError::Crc)?;
    if of != offset {
        return Err(SnapshotError::Offset(of));
    }
    let mut state = ProducerState::default();
    for _ in 0..from.count(ENTRY_LEN, "producers")? {
        let id = from.get("producer id")?;
        let entry = read_entry(from, version)?;
        if entry.transaction_start.is_none() {
            state.by_activity.insert(entry.last_offset, id);
        }
        state.entries.insert(id, entry);
    }
    from.finish()?;
    Ok(state)
}

fn read_entry(from: &mut Reader<'_, BigEndian>, version: u16) -> Result<Entry, FieldError> {
    let epoch = from.get("epoch")?;
    let batches = usize::from(from.get::<u16>("batches")?);
    if batches > WINDOW {
        return Err(FieldError::Invalid("batches"));
    }
    Ok(Entry {
        epoch,
        coordinator_epoch: from.get("coordinator epoch")?,
        last_timestamp: from.get("last timestamp")?,
        last_offset: from.get("last offset")?,
        transaction_start: Some(from.get::<Offset>("transaction")?).filter(|start| *start >= 0),
        decided_at: from.when::<Offset>(version != WITHOUT_MARKERS, "marker")?.filter(|at| *at >= 0),
        window: from.repeat::<Batch>(batches, "batch")?.into(),
    })
}

/// Whether `bytes` are an intact producer snapshot at `offset`.
#[must_use]
pub fn is_snapshot(offset: Offset, bytes: &[u8]) -> bool {
    decode_snapshot(offset, bytes).is_ok()
}

/// The offset of the snapshot in `bytes`, if that is intact.
pub(super) fn offset_of(bytes: &[u8]) -> Option<Offset> {
    Some(Offset::from_be_bytes(*bytes.get(8..)?.first_chunk()?)).filter(|offset| is_snapshot(*offset, bytes))
}

#[cfg(test)]
mod tests {
    use millrace_protocol::crc32c;

    use super::*;

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let unsealed = |state: &ProducerState| encode_snapshot(22, state).split_last_chunk::<4>().unwrap().0.to_vec();
        let samples = [(None, Some(10)), (Some(11), None)].map(|(decided_at, transaction_start)| {
            let window =
                [Batch { first_sequence: 1, last_sequence: 2, base_offset: 3, last_offset: 4, timestamp: 5 }].into();
            let entry = Entry { epoch: 6, window, last_timestamp: 7, last_offset: 8, ..Entry::default() };
            let mut state = ProducerState::default();
            state.entries.insert(12, Entry { decided_at, transaction_start, ..entry });
            unsealed(&state)
        });
        let recode =
            |bytes: &[u8]| Some(unsealed(&decode_snapshot(22, &[bytes, &crc32c(bytes).to_be_bytes()].concat()).ok()?));
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x4c69_22cd_4501_450d);
    }
}
