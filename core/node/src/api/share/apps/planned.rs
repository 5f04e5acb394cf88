//! Reads the records that the coordinator of a queue has asked for, and tells it their due times and keys.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use millrace_coordinator::{Job, Offer, QueueOffer, ReadPlan};
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, Codec, RawRecord, RecordIter};
use millrace_replica::apps::redriven::is_redriven;
use millrace_storage::LogView;
use millrace_types::{Offset, Timestamp, TopicPartition};

use super::thinning::BatchReader;
use crate::aborted::AbortedBatches;
use crate::api::Context;
use crate::api::share::offer::{MAX_COLD, MAX_DECOMPRESSED, MAX_PARTITION_BYTES, Offers};
use crate::api::share::part::Part;
use crate::api::share::records::batches;
use crate::apps::queues::dead_letters::REDRIVE_GROUP;
use crate::remote::{BothTiers, RemoteReadError};

/// The number of offsets that are offered from a scheduled topic before the coordinator has sent a plan.
const FIRST_OFFSETS: Offset = 2_000;
/// The records of an offer beyond those of other groups. Members that wait for one key or one time wake together.
const EXTRA_RECORDS: i64 = 64;
/// The most bytes that are read for each wanted offset, unless its batch is larger.
const BYTES_PER_OFFSET: usize = 1_024;

pub(in crate::api::share) fn first_plan(from: Offset) -> Arc<ReadPlan> {
    let ranges = vec![from..=from.saturating_add(FIRST_OFFSETS - 1)];
    Arc::new(ReadPlan { ranges, inspect_from: from, ..ReadPlan::default() })
}

/// Notes the room for delayed jobs that a `plan` reports, by which this leader admits further ones.
pub(in crate::api::share) fn note_room(cx: &Context<'_>, group: &Arc<str>, partition: TopicPartition, plan: &ReadPlan) {
    cx.shared.apps.delays.report((partition, Arc::clone(group)), plan.room, cx.now.instant);
}

/// The likely size of so many `records` from the offset `from` on, with a margin. A read verifies all that it returns,
/// so a generous one costs more than a second one. `seen` is the size of a record in the previous read, since the log's
/// average may be far too low here, and a fetch loads cold pages only a few times.
fn likely_bytes(log: &LogView, from: Offset, records: i64, seen: u64) -> usize {
    let offsets = (log.log_end() - log.first_kept()).unsigned_abs();
    let each = if from >= log.local_start() { log.size_bytes().checked_div(offsets) } else { None };
    let each = each.map(|each| each.max(seen));
    let bytes = each.map(|each| (each + each / 4 + 1).saturating_mul(records.unsigned_abs()));
    bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX)
}

/// An offer while it grows.
struct OfferBuilder<'a> {
    plan: &'a ReadPlan,
    reader: BatchReader<'a>,
    /// The time of the wall clock, if the topic is scheduled.
    now: Option<Timestamp>,
    offer: Offer,
    planned: QueueOffer,
}

impl OfferBuilder<'_> {
    /// The wanted offsets from `offer.to` on, up to `end`.
    fn wanted(&self, end: Offset) -> impl Iterator<Item = RangeInclusive<Offset>> + use<'_> {
        let ranges = &self.plan.ranges;
        let from = self.offer.to;
        let rest = ranges.iter().skip(ranges.partition_point(|range| *range.end() < from));
        let cut = move |range: &RangeInclusive<Offset>| from.max(*range.start())..=(end - 1).min(*range.end());
        rest.map(cut).take_while(|range| !range.is_empty())
    }

    /// Adds the wanted offsets up to `end`, of which `spans` have records.
    fn add(&mut self, end: Offset, spans: &[RangeInclusive<Offset>]) {
        for range in self.wanted(end).collect::<Vec<_>>() {
            self.planned.unread.extend(Some(self.offer.to..=range.start() - 1).filter(|gap| !gap.is_empty()));
            let pieces = spans.iter().map(|span| *span.start().max(range.start())..=*span.end().min(range.end()));
            self.offer.batches.extend(pieces.filter(|piece| !piece.is_empty()));
            self.offer.to = range.end() + 1;
        }
    }
}

impl Offers {
    /// Reads the offsets of `plan` that are `readable`. The offer ends in front of the first one that is not at hand.
    pub(in crate::api::share) fn follow(
        &mut self,
        tiers: &mut BothTiers<'_>,
        now: Option<Timestamp>,
        plan: &ReadPlan,
        readable: Range<Offset>,
        part: &mut Part,
    ) -> Result<Option<Offer>, RemoteReadError> {
        let from = readable.start;
        let planned =
            QueueOffer { inspected_from: plan.inspect_from, has_keys: plan.needs_keys, ..QueueOffer::default() };
        let reader = BatchReader { front: tiers.front, client: tiers.client, partition: part.own };
        let mut listing =
            OfferBuilder { plan, reader, now, offer: Offer { from, to: from, ..Offer::default() }, planned };
        let before = self.bytes;
        let mut seen = 0;
        part.offered.clear();
        loop {
            let Some(range) = listing.wanted(readable.end).next() else { break };
            let left =
                self.max_bytes.saturating_sub(self.bytes).min(MAX_PARTITION_BYTES.saturating_sub(self.bytes - before));
            if self.is_spent() || self.cold.len() >= MAX_COLD || (left == 0 && self.bytes > 0) {
                self.has_more = true;
                break;
            }
            let offsets = range.end() - range.start() + 1;
            let most = usize::try_from(offsets).unwrap_or(usize::MAX).saturating_mul(BYTES_PER_OFFSET);
            let likely = likely_bytes(&tiers.view.log, *range.start(), offsets.min(self.records + EXTRA_RECORDS), seen);
            let max_bytes = left.min(most).min(likely);
            let (slice, aborted) =
                match tiers.read(*range.start(), readable.end, max_bytes, true, self.reading.committed_only) {
                    Ok(read) => read,
                    Err(unread) if listing.offer.to == from => return Err(unread),
                    Err(_) => break,
                };
            if slice.cold.is_some() || (slice.bytes.len() > left && self.bytes > 0) {
                self.cold.extend(slice.cold);
                self.has_more = true;
                break;
            }
            let reached = listing.offer.to;
            let aborted = AbortedBatches::new(&aborted);
            let mut length = 0;
            for (header, place) in batches(&slice.bytes) {
                let is_needed = listing.wanted(header.last_offset().saturating_add(1)).next().is_some();
                if !is_needed || self.is_spent() {
                    break;
                }
                self.list_batch(&mut listing, &header, &slice.bytes.slice(place.clone()), aborted.contains(&header));
                length = place.end;
            }
            if listing.offer.to == reached {
                break;
            }
            self.bytes += length;
            seen = slice.bytes.len() as u64 / (slice.next - slice.first).unsigned_abs().max(1);
            part.offered.push(slice.bytes.slice(..length));
        }
        let OfferBuilder { offer, planned, .. } = listing;
        self.has_more |=
            offer.to > from && plan.ranges.last().is_some_and(|last| offer.to > *last.end() && offer.to < readable.end);
        Ok((offer.to > from).then_some(Offer { planned: Some(planned), ..offer }))
    }

    /// Whether the redrive of another queue has appended `batch` (queues Q17). This group has had the original jobs.
    #[mutation(RedriveToAllGroups => false)]
    pub(in crate::api::share) fn is_for_other_group(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        if !is_redriven(header, batch) {
            return false;
        }
        let plain = header.plain_records(batch, RecordIter::max_decompressed());
        self.decompressed += plain.as_ref().map_or(MAX_DECOMPRESSED, |plain| plain.len());
        let Ok(plain) = plain else { return false };
        let Ok(headers) = RawRecord::take(&mut &*plain).and_then(|first| first.headers()) else { return false };
        let mark = Some(REDRIVE_GROUP.as_bytes());
        let own = Some(self.group.as_bytes());
        headers.flatten().any(|(name, group)| name == mark && group != own)
    }

    fn is_spent(&self) -> bool {
        self.records <= -EXTRA_RECORDS || self.batches == 0 || self.decompressed >= MAX_DECOMPRESSED
    }

    /// Adds the wanted offsets up to the end of a batch.
    fn list_batch(&mut self, listing: &mut OfferBuilder<'_>, header: &BatchHeader, batch: &Bytes, is_aborted: bool) {
        let spans = self.spans(header, batch, is_aborted);
        let end = header.last_offset().saturating_add(1);
        let listed = listing.offer.batches.len();
        listing.add(end, &spans);
        let OfferBuilder { plan, reader, now, offer, planned } = listing;
        let pieces = offer.batches.get(listed..).unwrap_or_default();
        self.records -= pieces.iter().map(|piece| piece.end() - piece.start() + 1).sum::<i64>();
        self.batches = self.batches.saturating_sub(pieces.len());
        // The header of a compressed batch is unchecked if it was written before the topic became scheduled.
        let may_understate = header.records > 1 && header.codec() != Some(Codec::None);
        let now = now.filter(|now| may_understate || header.latest_timestamp() > *now);
        let mut wanted =
            pieces.iter().flat_map(|piece| plan.inspect_from.max(*piece.start())..=*piece.end()).peekable();
        if wanted.peek().is_none() || !(plan.needs_keys || now.is_some()) {
            return;
        }
        let Some(plain) = reader.records(header, batch, RecordIter::max_decompressed()) else {
            // The batch is malformed or huge. Its jobs must still be delivered, or they could never be given up.
            let due = now.map_or(0, |_| header.latest_timestamp());
            self.decompressed += MAX_DECOMPRESSED;
            return planned.jobs.extend(wanted.map(|offset| Job { offset, due, key: Job::ANY_KEY }));
        };
        self.decompressed += plain.len();
        let mut rest = &*plain;
        while let Some(record) = wanted.peek().and_then(|_| RawRecord::take(&mut rest).ok()) {
            let Some(offset) = wanted.next_if_eq(&header.offset_of(&record)) else { continue };
            let due = Some(header.timestamp_of(&record)).filter(|due| now.is_some_and(|now| *due > now));
            if due.is_some() || (plan.needs_keys && record.key.is_some()) {
                planned.jobs.push(Job { offset, due: due.unwrap_or(0), key: Job::hash(record.key) });
            }
        }
    }
}
