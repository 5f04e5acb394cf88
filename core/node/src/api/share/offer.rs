//! Reads a partition for a share group, and lists the batches that the group's coordinator may hand out.

use std::ops::RangeInclusive;
use std::sync::Arc;

use millrace_coordinator::{Offer, PartitionExchange, SharePosition};
use millrace_metadata::Image;
use millrace_metadata::config::{GroupKey, SHARE_AUTO_OFFSET_RESET, SHARE_ISOLATION_LEVEL, by_duration};
use millrace_protocol::{BatchHeader, RawRecord};
use millrace_storage::{AbortedTransaction, ByTime, ReadError, Slice, WarmJob};
use millrace_tier::Search;
use millrace_types::{ErrorCode, Instant, Now, Offset, Timestamp};

use super::apps::planned::first_plan;
use super::part::Part;
use super::records::batches;
use crate::aborted::AbortedBatches;
use crate::remote::{BothTiers, RemoteReadError};

/// The most bytes that are read from one partition, unless a single batch is larger.
pub(super) const MAX_PARTITION_BYTES: usize = 1 << 20;
/// The same for all partitions of a call, which are read in one step.
const MAX_CALL_BYTES: usize = 2 * MAX_PARTITION_BYTES;
/// The most batches in the offers of one call.
const MAX_BATCHES: usize = 4_096;
/// No further batch is offered once this many bytes were decompressed for a call. Other requests wait meanwhile.
pub(super) const MAX_DECOMPRESSED: usize = 8 << 20;
/// The most file ranges that are loaded into the page cache at a time.
pub(super) const MAX_COLD: usize = 8;
/// How many times `max_records` a call offers. Other members may have taken the first records since the last call, and
/// the surplus then saves a second call.
const OFFER_FACTOR: i64 = 4;

/// The limits of a fetch.
#[derive(Debug, Clone, Copy)]
pub(in crate::api) struct Wanted {
    /// This is 0 if the client is over its quota. The request then only acknowledges records.
    pub(in crate::api) max_records: i32,
    /// Whether `max_records` also cuts a batch (KIP-1206).
    pub(in crate::api) is_exact: bool,
    /// The number of records after which a range of acquired offsets ends with its batch; `None` for whole ranges.
    pub(in crate::api) batch_size: Option<i64>,
    pub(in crate::api) min_bytes: usize,
    pub(in crate::api) max_bytes: usize,
    pub(in crate::api) deadline: Instant,
}

/// The group's settings that concern the leader of a partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadSettings {
    /// `share.isolation.level` is `read_committed`.
    pub(super) committed_only: bool,
    reset: Reset,
}

/// `share.auto.offset.reset`.
#[derive(Debug, Clone, Copy)]
enum Reset {
    Earliest,
    Latest,
    Since(Timestamp),
}

impl ReadSettings {
    pub(super) fn of(image: &Image, group: &str, now: Now) -> Self {
        let value = |key: GroupKey<String>| image.group_configs().get(group)?.get(key.name).map(String::as_str);
        let reset = match value(SHARE_AUTO_OFFSET_RESET) {
            Some("earliest") => Reset::Earliest,
            other => {
                other.and_then(by_duration).map_or(Reset::Latest, |ms| Reset::Since(now.wall.saturating_sub(ms).max(0)))
            }
        };
        Self { committed_only: value(SHARE_ISOLATION_LEVEL) == Some("read_committed"), reset }
    }
}

/// Collects the offers of one call, within the limits of the request.
pub(super) struct Offers {
    pub(super) group: Arc<str>,
    pub(super) reading: ReadSettings,
    pub(super) max_bytes: usize,
    /// The number of records and of batches that may still be offered.
    pub(super) records: i64,
    pub(super) batches: usize,
    /// The size of the records that were searched for their offsets.
    pub(super) decompressed: usize,
    /// The size of the offered batches.
    pub(super) bytes: usize,
    /// Whether a log has more records than were offered.
    pub(super) has_more: bool,
    /// The jobs that must load records into the page cache before they can be offered.
    pub(super) cold: Vec<WarmJob>,
}

impl Offers {
    pub(super) fn new(group: &Arc<str>, reading: ReadSettings, wanted: &Wanted) -> Self {
        let max_bytes = wanted.max_bytes.min(MAX_CALL_BYTES);
        let records = OFFER_FACTOR * i64::from(wanted.max_records);
        Self {
            group: Arc::clone(group),
            reading,
            max_bytes,
            records,
            batches: MAX_BATCHES,
            decompressed: 0,
            bytes: 0,
            has_more: false,
            cold: Vec::new(),
        }
    }

    /// Adds the partition's offer to `exchange`, if it has records at the group's position. If they have due
    /// times, `now` is the time of the wall clock.
    pub(super) fn add(
        &mut self,
        mut tiers: BothTiers<'_>,
        now: Option<Timestamp>,
        part: &mut Part,
        exchange: &mut PartitionExchange,
    ) {
        let has_failed_before = std::mem::take(&mut part.store_fails);
        match self.read(&mut tiers, now, part, exchange) {
            // The log start has just moved. The next read begins there.
            Ok(()) | Err(RemoteReadError::Failed(ReadError::OutOfRange { .. })) => {}
            Err(RemoteReadError::Failed(error)) => part.error = error.error_code(),
            Err(RemoteReadError::Remote { has_failed }) => part.store_fails = has_failed || has_failed_before,
        }
    }

    fn read(
        &mut self,
        tiers: &mut BothTiers<'_>,
        now: Option<Timestamp>,
        part: &mut Part,
        exchange: &mut PartitionExchange,
    ) -> Result<(), RemoteReadError> {
        let view = tiers.view;
        let log = &view.log;
        let committed_only = self.reading.committed_only;
        let freed =
            if part.pending.is_empty() { None } else { part.plan.as_ref().and_then(|plan| plan.ranges.first()) };
        let from = match part.position {
            Some(SharePosition::At(_) | SharePosition::Blocked) if freed.is_some() => freed.map(|it| *it.start()),
            Some(SharePosition::At(offset)) => Some(offset),
            Some(SharePosition::Unset) => {
                exchange.initial = self.initial(tiers, part)?;
                exchange.epochs.extend(exchange.initial.iter().flat_map(|_| view.last_epochs(exchange.leader_epoch)));
                exchange.initial
            }
            Some(SharePosition::Unverified) => {
                exchange.epochs = view.last_epochs(exchange.leader_epoch);
                None
            }
            Some(SharePosition::Fenced) => {
                part.error = ErrorCode::NotLeaderOrFollower;
                None
            }
            Some(SharePosition::Blocked | SharePosition::Withheld) | None => None,
        };
        if !exchange.epochs.is_empty() {
            exchange.nonces = view.nonces().to_vec();
        }
        let end = if committed_only { log.last_stable_offset() } else { log.high_watermark() };
        let Some(from) = from.map(|from| from.max(exchange.log_start)).filter(|from| *from < end) else {
            return Ok(());
        };
        if from >= view.readable_end() {
            part.error = ErrorCode::KafkaStorageError;
            return Ok(());
        }
        if self.is_full() || self.cold.len() >= MAX_COLD {
            self.has_more = true;
            return Ok(());
        }
        let upto = end.min(view.readable_end());
        let is_first = self.bytes == 0;
        if let Some(plan) = part.plan.clone().or_else(|| now.map(|_| first_plan(from))) {
            exchange.offer = self.follow(tiers, now, &plan, from..upto, part)?;
            return Ok(());
        }
        let max_bytes = self.max_bytes.saturating_sub(self.bytes).min(MAX_PARTITION_BYTES);
        let (slice, aborted) = tiers.read(from, upto, max_bytes, is_first, committed_only)?;
        let offer = self.list(from, &slice, &aborted);
        self.cold.extend(slice.cold);
        self.has_more |= offer.to < upto;
        exchange.offer = Some(offer).filter(|offer| offer.to > from);
        part.offered = vec![slice.bytes];
        Ok(())
    }

    /// Finds the offset at which a group begins that has never read the partition. Returns `None` if that offset is
    /// not known yet.
    fn initial(&mut self, tiers: &mut BothTiers<'_>, part: &mut Part) -> Result<Option<Offset>, RemoteReadError> {
        let view = tiers.view;
        // A new leader's high watermark may be below that of its predecessor.
        let latest = view.reports_latest().then(|| view.log.high_watermark());
        let (since, end) = match (self.reading.reset, latest) {
            (Reset::Earliest, _) => return Ok(Some(view.log.log_start())),
            (Reset::Since(since), Some(end)) if !view.hides(end) && self.cold.len() < MAX_COLD => (since, end),
            (Reset::Since(_), _) => return Ok(None),
            (Reset::Latest, _) => return Ok(latest),
        };
        Ok(match tiers.search(part.search.get_or_insert_with(|| Search::new(Some(since))), end)? {
            ByTime::Found(found) => Some(found.map_or(end, |(_, offset, _)| offset)),
            ByTime::Cold(job) => {
                self.cold.push(job);
                None
            }
        })
    }

    /// Lists the batches of `slice` that have records for the group.
    fn list(&mut self, from: Offset, slice: &Slice, aborted: &[AbortedTransaction]) -> Offer {
        let bytes = &*slice.bytes;
        let aborted = AbortedBatches::new(aborted);
        let mut offer = Offer { from, to: from, ..Offer::default() };
        for (header, place) in batches(bytes) {
            if self.is_full() || header.last_offset() < offer.to {
                break;
            }
            let batch = &bytes[place];
            self.bytes += batch.len();
            let spans = self.spans(&header, batch, aborted.contains(&header));
            for span in spans.into_iter().filter(|span| *span.end() >= from) {
                if self.batches == 0 {
                    return offer;
                }
                let first = offer.to.max(*span.start());
                offer.to = span.end().saturating_add(1);
                self.records -= offer.to - first;
                self.batches -= 1;
                offer.batches.push(first..=*span.end());
            }
            offer.to = header.last_offset().saturating_add(1);
        }
        offer
    }

    /// Returns the offsets of a batch that have records for the group.
    pub(super) fn spans(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        is_aborted: bool,
    ) -> Vec<RangeInclusive<Offset>> {
        if header.is_control() || header.records == 0 || is_aborted || self.is_for_other_group(header, batch) {
            return Vec::new();
        }
        self.remaining(header, batch).unwrap_or_else(|| vec![header.base_offset..=header.last_offset()])
    }

    /// Returns the offsets that still have records in a batch that compaction has thinned out. Returns `None` if the
    /// batch is complete or cannot be read.
    ///
    /// Kafka's client stops fetching for the rest of its poll if it acquires only offsets without records.
    fn remaining(&mut self, header: &BatchHeader, batch: &[u8]) -> Option<Vec<RangeInclusive<Offset>>> {
        if header.records > header.last_offset_delta {
            return None;
        }
        let plain = header.plain_records(batch, MAX_DECOMPRESSED);
        self.decompressed += plain.as_ref().map_or(MAX_DECOMPRESSED, |plain| plain.len());
        let plain = plain.ok()?;
        let mut rest = &*plain;
        let mut next = header.base_offset;
        let mut spans = Vec::<RangeInclusive<Offset>>::new();
        for _ in 0..header.records {
            let offset = header.offset_of(&RawRecord::take(&mut rest).ok()?);
            if !(next..=header.last_offset()).contains(&offset) {
                return None;
            }
            let joined = spans.pop_if(|_| offset == next);
            spans.push(joined.map_or(offset, |span| *span.start())..=offset);
            next = offset.checked_add(1)?;
        }
        Some(spans)
    }

    fn is_full(&self) -> bool {
        self.records <= 0 || self.batches == 0 || self.decompressed >= MAX_DECOMPRESSED
    }
}
