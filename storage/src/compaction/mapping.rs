//! The first phase of a pass: enters the keys of the dirty records into the key map.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use millrace_types::Offset;

use super::key_map::{KeyHash, KeyMap};
use super::plan::Plan;
use super::reader::{Batch, Reader, Stop};
use super::transactions::Aborted;
use crate::segment::Segment;
use crate::swap::WRITE_BUFFER;

/// The work that a pass has done in one step.
#[derive(Debug, Default)]
pub(super) struct Work {
    pub(super) read: u64,
    pub(super) written: u64,
    pub(super) decompressed: u64,
}

impl Work {
    /// Whether the step should end, so that other jobs get the storage thread, and flushes get the disk.
    pub(super) const fn is_enough(&self) -> bool {
        self.read >= 1 << 20 || self.written >= WRITE_BUFFER as u64 || self.decompressed >= 4 << 20
    }
}

/// The key map while it is being filled.
#[derive(Debug)]
pub(super) struct Mapping {
    pub(super) map: KeyMap,
    /// The offsets whose keys are in the map when this phase is over. The end falls if the map gets full.
    pub(super) mapped: Range<Offset>,
    /// The number of records without a key, which the pass will remove.
    pub(super) keyless: u64,
    /// The number of batches whose records cannot be parsed. They stay as they are.
    pub(super) unreadable: u64,
    segments: VecDeque<Arc<Segment>>,
    current: Option<(Reader, Aborted)>,
}

impl Mapping {
    pub(super) fn new(plan: &Plan) -> Self {
        let mapped = plan.dirty.clone();
        let map = KeyMap::new((mapped.end - mapped.start).unsigned_abs(), plan.config.map_bytes);
        let segments = plan.segments.iter().filter(|segment| segment.next() > mapped.start).cloned().collect();
        Self { map, mapped, keyless: 0, unreadable: 0, segments, current: None }
    }

    /// Does one step's work. Returns whether the phase is over.
    pub(super) fn step(&mut self, plan: &Plan, work: &mut Work) -> Result<bool, Stop> {
        while !work.is_enough() {
            let Some((reader, aborted)) = &mut self.current else {
                let Some(segment) = self.segments.pop_front() else { return Ok(true) };
                let aborted = Aborted::of(&segment, &plan.view)?;
                self.current = Some((Reader::new(segment, self.mapped.start), aborted));
                continue;
            };
            let Some(batch) = reader.next(&plan.epochs)? else {
                self.current = None;
                continue;
            };
            work.read += batch.bytes.len() as u64;
            // The key of a marker only tells commit from abort, so markers would replace each other.
            let is_data = !batch.header.is_control() && batch.header.records > 0;
            if !is_data || batch.header.last_offset() < self.mapped.start || aborted.holds(&batch.header) {
                continue;
            }
            if let Some(offset) = self.enter_keys(&batch, plan.max_decompressed, work) {
                self.mapped.end = offset;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Enters the keys of the batch's dirty records. If the map gets full, returns the offset of the first record that
    /// does not fit.
    fn enter_keys(&mut self, batch: &Batch, max_decompressed: usize, work: &mut Work) -> Option<Offset> {
        let plain = batch.header.plain_records(&batch.bytes, max_decompressed);
        work.decompressed += plain.as_ref().map_or(max_decompressed, |plain| plain.len()) as u64;
        let Some(records) = plain.as_ref().ok().and_then(|plain| batch.parse(plain)) else {
            // The second phase drops a dirty batch unread if the map has none of its offsets. This made-up key
            // prevents that.
            let last = batch.header.last_offset();
            let hash = self.map.hash(&last.to_be_bytes());
            self.unreadable += 1;
            return self.enter(&[((hash.0, !hash.1), last)]);
        };
        records.chunks().find_map(|chunk| {
            let mut hashes = Vec::with_capacity(chunk.len());
            for record in chunk.iter().filter(|record| batch.header.offset_of(record) >= self.mapped.start) {
                match record.key {
                    Some(key) => hashes.push((self.map.hash(key), batch.header.offset_of(record))),
                    None => self.keyless += 1,
                }
            }
            self.enter(&hashes)
        })
    }

    /// Enters keys with their offsets. Returns the first offset whose key does not fit.
    fn enter(&mut self, hashes: &[(KeyHash, Offset)]) -> Option<Offset> {
        self.map.prefetch(hashes.iter().map(|(hash, _)| *hash));
        hashes.iter().find(|(hash, offset)| !self.map.insert(*hash, *offset)).map(|(_, offset)| *offset)
    }
}
