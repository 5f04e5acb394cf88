//! Decides which batches and records stay. It sees the batches of the log in order, from the first one on.
//!
//! To choose the batches whose headers stay (K10), a pass uses the producer state at the end of its last segment, since
//! an election may truncate later batches.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, RawRecord};
use millrace_types::{Offset, ProducerId, Timestamp};

use super::key_map::{KeyMap, LastOffsets};
use super::mapping::Work;
use super::plan::{Backlog, Plan};
use super::reader::{Batch, Records};
use super::transactions::{Aborted, RemainingBatches, Unfinished};

/// The decision about a batch.
#[derive(Debug)]
pub(super) enum BatchRetention {
    /// The batch stays as it is.
    Keep,
    /// These bytes take the batch's place.
    Replace(Vec<u8>),
    /// A filler takes the batch's place.
    Drop,
}

/// The state of the second phase.
#[derive(Debug)]
pub(super) struct Filter {
    map: KeyMap,
    /// Takes the place of `map` once the pass has reached the dirty records.
    last_offsets: Option<LastOffsets>,
    /// The offsets whose keys are in the map. Later records stay, since the map knows nothing about them.
    pub(super) mapped: Range<Offset>,
    /// For each known producer, the offsets from its fifth-last batch to its last record or marker.
    recent: BTreeMap<ProducerId, Range<Offset>>,
    unfinished: Unfinished,
    /// Whether a group of segments was skipped for lack of space. Older values and batches may then be left, so
    /// tombstones and markers stay as they are.
    pub(super) has_skipped: bool,
    /// Whether a data batch was kept because its records cannot be parsed. It may hold an older value of any key, so
    /// all later tombstones stay.
    has_unreadable: bool,
    /// The wall-clock time of the current step.
    pub(super) now: Timestamp,
    /// The offset after the last tombstone or marker that was removed from the current group; 0 if none.
    pub(super) purged: Offset,
    /// The number of records that were removed from the current group.
    pub(super) removed: u64,
    /// The tombstones and markers that stay for a later pass.
    pub(super) backlog: Backlog,
}

impl Filter {
    pub(super) fn new(map: KeyMap, mapped: Range<Offset>, recent: BTreeMap<ProducerId, Range<Offset>>) -> Self {
        Self {
            map,
            last_offsets: None,
            mapped,
            recent,
            unfinished: Unfinished::default(),
            has_skipped: false,
            has_unreadable: false,
            now: 0,
            purged: 0,
            removed: 0,
            backlog: Backlog::default(),
        }
    }

    /// Decides about the next batch. `aborted` lists the aborted transactions of its segment.
    pub(super) fn judge(&mut self, batch: &Batch, aborted: &Aborted, plan: &Plan, work: &mut Work) -> BatchRetention {
        let header = &batch.header;
        if header.is_filler() || header.base_offset >= self.mapped.end {
            return BatchRetention::Keep;
        }
        if header.base_offset >= self.mapped.start && self.last_offsets.is_none() {
            self.last_offsets = Some(self.map.take_offsets());
        }
        if header.is_control() {
            // Kafka's cleaner leaves control batches without their record. They end no transaction here.
            return if header.records == 0 { BatchRetention::Drop } else { self.judge_marker(batch, plan) };
        }
        let verdict = self.judge_data(batch, aborted.holds(header), plan, work);
        self.unfinished.add(header, !matches!(verdict, BatchRetention::Drop));
        verdict
    }

    fn judge_marker(&mut self, batch: &Batch, plan: &Plan) -> BatchRetention {
        let header = &batch.header;
        let offset = batch.header.last_offset();
        let remains = self.unfinished.end(header);
        if remains == RemainingBatches::Batches || self.is_last_of_producer(header) {
            return BatchRetention::Keep;
        }
        let is_needed = plan.ends_log(offset);
        if remains == RemainingBatches::Nothing && !is_needed && self.purges(header, offset, plan) {
            self.removed += 1;
            return BatchRetention::Drop;
        }
        let horizon = self.postpone(header, offset, is_needed, plan);
        let plain = header.plain_records(&batch.bytes, plan.max_decompressed);
        match plain.as_ref().ok().and_then(|plain| batch.parse(plain)) {
            Some(records) => self.rewrite(header, records, 0, horizon),
            None => BatchRetention::Keep,
        }
    }

    fn judge_data(&mut self, batch: &Batch, is_aborted: bool, plan: &Plan, work: &mut Work) -> BatchRetention {
        let header = &batch.header;
        let last = batch.header.last_offset();
        let is_obsolete = last < self.mapped.end
            && self.last_offsets.as_mut().is_some_and(|offsets| !offsets.has_any(header.base_offset, last));
        if header.records == 0 || ((is_aborted || is_obsolete) && !plan.ends_log(last)) {
            return self.without_records(header);
        }
        let plain = header.plain_records(&batch.bytes, plan.max_decompressed);
        work.decompressed += plain.as_ref().map_or(plan.max_decompressed, |plain| plain.len()) as u64;
        let Some(records) = plain.as_ref().ok().and_then(|plain| batch.parse(plain)) else {
            self.has_unreadable = true;
            return BatchRetention::Keep;
        };
        let needed = plan.ends_log(last).then_some(records.last_delta);
        let (mut kept, horizon) =
            if is_aborted { (Vec::new(), None) } else { self.select(header, records.clone(), needed, plan) };
        if kept.last().copied() != needed {
            kept.extend(needed);
        }
        if kept.is_empty() {
            return self.without_records(header);
        }
        let removed = u64::from(header.records.unsigned_abs()) - kept.len() as u64;
        let mut kept = kept.into_iter().peekable();
        self.rewrite(header, records.filter(|record| kept.next_if_eq(&record.offset_delta).is_some()), removed, horizon)
    }

    /// Returns the offset deltas of the records that stay, and the delete horizon that their batch must have. A
    /// tombstone with the offset delta `needed` stays even if it is due.
    fn select(
        &mut self,
        header: &BatchHeader,
        records: Records<'_>,
        needed: Option<i32>,
        plan: &Plan,
    ) -> (Vec<i32>, Option<Timestamp>) {
        let is_tombstone = |record: &RawRecord<'_>| record.value.is_none();
        let is_needed = |record: &RawRecord<'_>| needed == Some(record.offset_delta);
        let mut kept = Vec::new();
        let mut tombstone = None;
        for mut chunk in records.chunks() {
            self.remove_superseded(header, &mut chunk);
            if !self.has_unreadable {
                chunk.retain(|record| {
                    !is_tombstone(record) || is_needed(record) || !self.purges(header, header.offset_of(record), plan)
                });
                tombstone = tombstone.or_else(|| chunk.iter().copied().find(is_tombstone));
            }
            kept.extend(chunk.iter().map(|record| record.offset_delta));
        }
        if self.has_unreadable {
            // These tombstones stay out of the backlog, because another pass could not remove them either.
            return (kept, header.delete_horizon());
        }
        (kept, tombstone.and_then(|first| self.postpone(header, header.offset_of(&first), is_needed(&first), plan)))
    }

    /// Removes the records without a key, and those for whose key the map has a later offset.
    fn remove_superseded(&mut self, header: &BatchHeader, records: &mut Vec<RawRecord<'_>>) {
        let end = self.mapped.end;
        records.retain(|record| record.key.is_some() || header.offset_of(record) >= end);
        if let Some(last_offsets) = &mut self.last_offsets {
            records.retain(|record| {
                let offset = header.offset_of(record);
                offset >= end || last_offsets.has_any(offset, offset)
            });
        } else if !self.map.is_empty() {
            let hashes: Vec<_> = records.iter().map(|record| self.map.hash(record.key.unwrap_or_default())).collect();
            self.map.prefetch(hashes.iter().copied());
            let mut latest = hashes.into_iter().map(|hash| self.map.get(hash));
            records.retain(|record| latest.next().flatten().is_none_or(|latest| latest <= header.offset_of(record)));
        }
    }

    /// Whether the tombstone or marker at `offset` goes now. If so, it is counted as removed.
    fn purges(&mut self, header: &BatchHeader, offset: Offset, plan: &Plan) -> bool {
        let goes = !self.has_skipped && self.is_due(header, offset, plan);
        if goes {
            self.purged = offset + 1;
        }
        goes
    }

    /// Whether a tombstone or marker has stayed long enough. An earlier pass must have removed the records that it
    /// applies to, and consumers that have read those records need time to reach it (compaction K8).
    #[mutation(PurgeInOnePass => offset < plan.removal_limit)]
    fn is_due(&self, header: &BatchHeader, offset: Offset, plan: &Plan) -> bool {
        header.delete_horizon().is_some_and(|horizon| horizon <= self.now.saturating_sub(plan.clock_doubt))
            && header.last_offset() < plan.dirty.start
            && offset < plan.removal_limit
    }

    /// Leaves the tombstone or marker at `offset` to a later pass. Returns the delete horizon that its batch must have.
    /// `is_last` tells whether it is the last record of the log.
    fn postpone(&mut self, header: &BatchHeader, offset: Offset, is_last: bool, plan: &Plan) -> Option<Timestamp> {
        if self.has_skipped || header.last_offset() >= self.mapped.end {
            return header.delete_horizon();
        }
        let new = || self.now.saturating_add(plan.config.delete_retention_ms);
        let horizon = header.delete_horizon().unwrap_or_else(new);
        self.backlog.add(horizon, offset, is_last, plan);
        Some(horizon)
    }

    /// Decides about a batch that keeps the records `kept`, and loses `removed` others.
    fn rewrite<'a>(
        &mut self,
        header: &BatchHeader,
        kept: impl Iterator<Item = RawRecord<'a>>,
        removed: u64,
        horizon: Option<Timestamp>,
    ) -> BatchRetention {
        if removed == 0 && (horizon.is_none() || horizon == header.delete_horizon()) {
            return BatchRetention::Keep;
        }
        match header.rewritten(kept, horizon) {
            Ok(bytes) => {
                self.removed += removed;
                BatchRetention::Replace(bytes)
            }
            Err(error) => {
                // The batch keeps records that should go, so the tombstones of their keys must stay too.
                tracing::warn!(%error, offset = header.base_offset, "cannot rewrite a batch; it is not compacted");
                self.has_skipped = true;
                BatchRetention::Keep
            }
        }
    }

    /// Decides about a data batch of which no record stays.
    fn without_records(&mut self, header: &BatchHeader) -> BatchRetention {
        self.removed += u64::from(header.records.unsigned_abs());
        if !self.is_recent(header) {
            BatchRetention::Drop
        } else if header.records == 0 {
            BatchRetention::Keep
        } else {
            BatchRetention::Replace(header.emptied().to_vec())
        }
    }

    /// Whether the batch is one of the last five of a known producer. A replica that copies this log needs their
    /// headers to recognize the producer's retries (compaction K10).
    #[mutation(ForgetRecentBatches => false)]
    fn is_recent(&self, header: &BatchHeader) -> bool {
        self.recent.get(&header.producer_id).is_some_and(|recent| recent.contains(&header.base_offset))
    }

    /// Whether the marker is the last thing that a known producer has in the log. A replica that copies this log learns
    /// the producer's epoch and its coordinator's epoch from it (compaction K10).
    #[mutation(ForgetLastMarker => false)]
    fn is_last_of_producer(&self, marker: &BatchHeader) -> bool {
        self.recent.get(&marker.producer_id).is_some_and(|recent| recent.end == marker.last_offset() + 1)
    }
}
