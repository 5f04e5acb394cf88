//! Turns sealed segments into objects (rule B4). The batches stay in the mapped files until they are sent.

use std::ops::Range;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, RawRecord, RecordIter, crc32c};
use millrace_storage::{AbortedTransaction, Export, ExportError, TierSizes};
use millrace_types::{Offset, Timestamp};

use super::merge::Merge;
use crate::join::len_of;
use crate::manifest::Entry;
use crate::object::{Block, Footer};

/// The disk job of a round.
#[derive(Debug)]
pub struct Pack {
    exports: Vec<Export>,
    sizes: TierSizes,
    now: Timestamp,
    /// Set instead of the exports in the second job of a round.
    merge: Option<Box<Merge>>,
}

/// The result of a [`Pack`]: for each object its entry, still without a name, and its bytes.
#[derive(Debug)]
pub struct Packed(pub(super) Result<Vec<(Entry, Vec<Bytes>)>, ExportError>);

impl Packed {
    /// The offset at which the job has found corruption.
    #[must_use]
    pub const fn corrupt_at(&self) -> Option<Offset> {
        if let Err(ExportError::Corrupt(offset)) = self.0 { Some(offset) } else { None }
    }
}

impl Pack {
    pub(super) fn new(exports: Vec<Export>, sizes: TierSizes, now: Timestamp) -> Option<Self> {
        (!exports.is_empty()).then_some(Self { exports, sizes, now, merge: None })
    }

    pub(super) const fn merging(merge: Box<Merge>, sizes: TierSizes) -> Self {
        Self { exports: Vec::new(), sizes, now: 0, merge: Some(merge) }
    }

    /// Reads and verifies the records. This blocks on disk I/O.
    #[must_use]
    pub fn run(self) -> Packed {
        if let Some(merge) = self.merge {
            return Packed(Ok(merge.run(self.sizes.block)));
        }
        let objects = self.objects();
        Packed(if self.exports.iter().all(Export::is_current) { objects } else { Err(ExportError::Changed) })
    }

    fn objects(&self) -> Result<Vec<(Entry, Vec<Bytes>)>, ExportError> {
        let mut objects = Vec::new();
        for export in &self.exports {
            let mut base = export.offsets.start;
            while base < export.offsets.end {
                let (entry, parts) = self.object(export, base)?;
                base = entry.end;
                objects.push((entry, parts));
            }
        }
        Ok(objects)
    }

    fn object(&self, export: &Export, base: Offset) -> Result<(Entry, Vec<Bytes>), ExportError> {
        let mut entry = Entry { base, end: base, max_timestamp: -1, stored_at: self.now, ..Entry::default() };
        let mut blocks = Vec::new();
        let mut parts = Vec::new();
        while entry.end < export.offsets.end {
            let mut max_timestamp = -1;
            let slice = export.read(entry.end, self.sizes.block as usize, |header, batch| {
                max_timestamp = newest(header, batch).max(max_timestamp);
            })?;
            let position = entry.bytes;
            let len = len_of(&slice.bytes);
            if position > 0 && position.saturating_add(len) > self.sizes.object {
                break;
            }
            blocks.push(Block { base: slice.first, position, len, max_timestamp, checksum: crc32c(&slice.bytes) });
            entry.end = slice.next;
            entry.bytes = position + len;
            entry.max_timestamp = entry.max_timestamp.max(max_timestamp);
            parts.push(slice.bytes);
        }
        let footer = Footer { blocks, aborted: aborted(export, base..entry.end)? }.encode();
        let snapshot = if entry.end == export.offsets.end { export.snapshot()? } else { Bytes::new() };
        entry.footer_len = len_of(&footer);
        entry.snapshot_len = len_of(&snapshot);
        parts.extend([footer, snapshot].into_iter().filter(|part| !part.is_empty()));
        Ok((entry, parts))
    }
}

/// A reader must not need a later object to learn that records were aborted.
#[mutation(AbortedByMarkerOnly => export.aborted(offsets.clone()).map(|all| {
    all.into_iter().filter(|one| offsets.contains(&one.marker_offset)).collect()
}))]
fn aborted(export: &Export, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, ExportError> {
    export.aborted(offsets)
}

/// The greatest timestamp of a batch. Some producers leave it out of the header.
fn newest(header: &BatchHeader, batch: &[u8]) -> Timestamp {
    let of_records = || {
        let plain = header.plain_records(batch, RecordIter::max_decompressed()).ok()?;
        let mut rest = &*plain;
        (0..header.records).map_while(|_| Some(header.timestamp_of(&RawRecord::take(&mut rest).ok()?))).max()
    };
    match header.records {
        0 => -1,
        _ if header.has_max_timestamp() => header.latest_timestamp(),
        _ => of_records().unwrap_or_else(|| header.latest_timestamp()),
    }
}
