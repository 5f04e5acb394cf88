//! Finds the first record that a group has not read, in the log of a leader. It may block on the disk.
//!
//! A search takes at most 0.8 s. It decompresses a batch only if the header does not suffice. The leader caches 50,000
//! results, so an idle group costs no read, and an unfinished search continues at the next request. Records of open
//! transactions are not cached, since they may be aborted. In a compacted log, a result holds only for a minute, since
//! compaction may remove its record.

use std::collections::HashMap;
use std::time::Duration;

use millrace_protocol::{BatchHeader, RawRecord, RecordIter, TimestampType};
use millrace_storage::{AbortedTransaction, LogView, ReadError, Slice};
use millrace_types::{Instant, Offset, Timestamp, TopicPartition};
use serde::{Deserialize, Serialize};

/// The bytes of a read after the first one, which takes a single batch.
const READ_BYTES: usize = 256 << 10;
/// A finding that no question has used for once or twice this time is forgotten.
const CACHE_TTL: Duration = Duration::from_secs(15);
/// The most findings of one generation.
const FINDINGS_MAX: usize = 50_000;
/// How long a finding in a compacted log holds, since compaction may remove its record.
const COMPACTED_VALIDITY: Duration = Duration::from_secs(60);

/// Reads committed batches from the cache of remote records, by their offsets and the most bytes.
pub(super) type ReadRemote<'a> = &'a mut dyn FnMut(Offset, Offset, usize) -> Option<(Slice, Vec<AbortedTransaction>)>;

/// The log of the partition that is searched.
#[derive(Clone, Copy)]
pub(super) struct PartitionLog<'a> {
    pub(super) partition: TopicPartition,
    pub(super) view: &'a LogView,
    pub(super) is_compacted: bool,
}

/// The result of a search from an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Found {
    /// The offset of the first record for consumers, or else the offset at which the search has ended.
    pub(crate) next: Offset,
    /// The timestamp of that record, which is negative if it has none; `None` if no record was found.
    pub(crate) timestamp: Option<Timestamp>,
}

/// Remembers recent findings, so that the log is not read again for a group that has not moved.
#[derive(Debug, Default)]
pub(crate) struct UnreadCache {
    current: HashMap<(TopicPartition, Offset), (Found, Instant)>,
    previous: HashMap<(TopicPartition, Offset), (Found, Instant)>,
    begun: Option<Instant>,
}

impl UnreadCache {
    /// Returns the first record in `from..end`. A search ends when `has_time` is false, and the next one continues it.
    pub(super) fn find(
        &mut self,
        now: Instant,
        log: PartitionLog<'_>,
        from: Offset,
        end: Offset,
        has_time: impl Fn() -> bool,
        remote: ReadRemote<'_>,
    ) -> Found {
        let PartitionLog { partition, view: log, is_compacted } = log;
        if from >= end {
            return Found { next: end, timestamp: None };
        }
        if self.begun.is_none_or(|begun| now.since(begun) >= CACHE_TTL) {
            self.previous = std::mem::take(&mut self.current);
            self.begun = Some(now);
        }
        let key = (partition, from);
        let stable = log.last_stable_offset();
        let known = self.current.get(&key).or_else(|| self.previous.get(&key)).copied();
        let known =
            known.filter(|(found, at)| found.next <= end && !(is_compacted && now.since(*at) > COMPACTED_VALIDITY));
        let (found, at) = match known {
            Some(known @ (Found { timestamp: Some(_), .. }, _)) => known,
            _ => {
                let next = known.map_or(from, |(found, _)| found.next);
                (search(log, next, end, has_time, remote, |header, batch| first_record(header, batch, next)), now)
            }
        };
        // A record of an open transaction may still be aborted.
        let is_final = found.next < stable || found.timestamp.is_none() && found.next == stable;
        if is_final && self.current.len() < FINDINGS_MAX {
            self.current.insert(key, (found, at));
        }
        found
    }
}

/// Shows `visit` the batches from `next` on, without markers and aborted ones, until it finds something. Ends early at
/// records that are corrupt or not downloaded yet.
pub(super) fn search(
    log: &LogView,
    mut next: Offset,
    end: Offset,
    has_time: impl Fn() -> bool,
    remote: ReadRemote<'_>,
    mut visit: impl FnMut(&BatchHeader, &[u8]) -> Option<Found>,
) -> Found {
    let mut max_bytes = 1;
    while next < end && has_time() {
        let stable = log.last_stable_offset().min(end);
        let read = if next < stable {
            log.read_committed(next, stable, max_bytes, true)
        } else {
            log.read_records(next, end, max_bytes, true).map(|slice| (slice, Vec::new()))
        };
        let read = match read {
            Err(ReadError::Remote) => remote(next, end, max_bytes),
            local => local.ok(),
        };
        let Some((slice, aborted)) = read else { break };
        if let Some(job) = slice.cold {
            job.run();
            continue;
        }
        let mut rest = &*slice.bytes;
        while let Ok(header) = BatchHeader::parse(rest)
            && let Some((batch, later)) = rest.split_at_checked(header.size())
        {
            if is_delivered(&header, &aborted)
                && let Some(found) = visit(&header, batch)
            {
                return found;
            }
            rest = later;
        }
        if slice.next <= next {
            break;
        }
        next = slice.next;
        max_bytes = READ_BYTES;
    }
    Found { next: next.min(end), timestamp: None }
}

fn is_delivered(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let covers = |one: &AbortedTransaction| {
        one.producer_id == header.producer_id && (one.first_offset..one.marker_offset).contains(&header.base_offset)
    };
    header.records > 0 && !header.is_control() && !(header.is_transactional() && aborted.iter().any(covers))
}

/// Returns the first record of `batch` at or after `from`; `None` if compaction has removed them all.
fn first_record(header: &BatchHeader, batch: &[u8], from: Offset) -> Option<Found> {
    let is_stamped = header.timestamp_type() == TimestampType::LogAppendTime;
    let by_header = Found {
        next: from.max(header.base_offset),
        timestamp: Some(if is_stamped { header.max_timestamp } else { header.base_timestamp }),
    };
    // Most commits lie between batches, where the header has the timestamp and nothing needs to be decompressed.
    let is_complete = header.records > header.last_offset_delta && header.delete_horizon().is_none();
    // A producer may count from a base that is no record's time, such as 0.
    let is_base_near = header.max_timestamp.abs_diff(header.base_timestamp) <= 60_000;
    if is_complete && (is_stamped || (from <= header.base_offset && is_base_near)) {
        return Some(by_header);
    }
    let Ok(plain) = header.plain_records(batch, RecordIter::max_decompressed()) else {
        return Some(Found { timestamp: Some(-1), ..by_header });
    };
    let mut rest = &*plain;
    let mut records = (0..header.records).map_while(|_| RawRecord::take(&mut rest).ok());
    let record = records.find(|record| header.offset_of(record) >= from)?;
    Some(Found { next: header.offset_of(&record), timestamp: Some(header.timestamp_of(&record)) })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
    use millrace_storage::{Disk, FaultPlan, Log, LogConfig, RecoveryInput, SimDisk};
    use millrace_types::{Marker, Now, Producer, TopicId, TransactionFlow, TransactionOutcome, VerificationToken};

    use super::*;
    use crate::lag::backlog::{Place, Scans};

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: 0 };

    struct Leader(Log, UnreadCache);

    impl Leader {
        fn new() -> Self {
            let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
            let config = LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
            let log = Log::open(&disk, Path::new("t-0"), PARTITION, config, &RecoveryInput::default(), Now::default());
            Self(log.expect("opens").0, UnreadCache::default())
        }

        /// Appends a compressed batch. With a producer, it begins a transaction.
        fn write(&mut self, producer: Option<i64>, timestamps: &[Timestamp]) {
            let mut batch = BatchBuilder::new(timestamps[0], Codec::Lz4);
            if let Some(id) = producer {
                batch = batch.producer(id, 0, 0).transactional();
            }
            let batch = timestamps.iter().fold(batch, |batch, at| batch.push_at(*at, None, Some(b"value")));
            let valid = ValidBatches::check(batch.build().expect("built"), &BatchLimits::default(), 0).expect("valid");
            let token = VerificationToken { leader_epoch: 1, log_end: self.0.log_end(), flow: TransactionFlow::V1 };
            self.0.append_verified(valid, Some(token), 1, Now::default()).expect("appended");
        }

        fn end(&mut self, id: i64, outcome: TransactionOutcome) {
            let producer = Producer { id, epoch: 0 };
            let flow = TransactionFlow::V1;
            let marker = Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: None };
            self.0.append_marker(marker, 1, Now::default()).expect("appended");
        }

        fn find_at(&mut self, second: u64, is_compacted: bool, from: Offset, has_time: bool) -> (Offset, Option<i64>) {
            let view = self.0.view();
            let end = self.0.log_end();
            let now = Instant::from_micros(second * 1_000_000);
            view.set_high_watermark(end);
            let log = PartitionLog { partition: PARTITION, view: &view, is_compacted };
            let found = self.1.find(now, log, from, end, || has_time, &mut |_, _, _| None);
            (found.next, found.timestamp)
        }

        fn find(&mut self, from: Offset) -> (Offset, Option<i64>) {
            self.find_at(0, false, from, true)
        }
    }

    #[test]
    fn the_first_unread_record_has_its_own_timestamp_also_inside_a_batch() {
        let mut leader = Leader::new();
        leader.write(None, &[30, 10, 30]);
        leader.write(None, &[40, 50]);
        let found = [0, 1, 2, 3, 4, 5, 99].map(|from| leader.find(from));
        assert_eq!(
            found,
            [(0, Some(30)), (1, Some(10)), (2, Some(30)), (3, Some(40)), (4, Some(50)), (5, None), (5, None)]
        );
    }

    #[test]
    fn markers_and_aborted_records_are_not_unread() {
        let mut leader = Leader::new();
        leader.write(Some(7), &[10]);
        leader.end(7, TransactionOutcome::Commit);
        assert_eq!([leader.find(0), leader.find(1)], [(0, Some(10)), (2, None)]);
        leader.write(Some(8), &[20, 21]);
        assert_eq!(leader.find(1), (2, Some(20)), "an open transaction may commit");
        leader.end(8, TransactionOutcome::Abort);
        assert_eq!(leader.find(1), (5, None));
        leader.write(None, &[30]);
        assert_eq!([leader.find(1), leader.find(3)], [(5, Some(30)); 2]);
    }

    #[test]
    fn a_scan_finds_overdue_jobs_behind_delayed_ones_and_reads_each_once() {
        let mut leader = Leader::new();
        let mut scans = Scans::default();
        let mut scan = |leader: &Leader, wall: Timestamp, has_time: bool| {
            let view = leader.0.view();
            let end = leader.0.log_end();
            let now = Now { wall, ..Now::default() };
            view.set_high_watermark(end);
            let log = PartitionLog { partition: PARTITION, view: &view, is_compacted: false };
            let place = Place { next: 1, ..Place::default() };
            let backlog = scans.advance(now, log, place, end, || has_time, &mut |_, _, _| None).backlog();
            (backlog.due, backlog.delayed, backlog.oldest)
        };
        leader.write(None, &[5, 900, 90, 30]);
        leader.write(Some(8), &[10]);
        leader.end(8, TransactionOutcome::Abort);
        assert_eq!(scan(&leader, 100, true), (2, 1, Some(30)));
        leader.write(None, &[20, 500]);
        assert_eq!(scan(&leader, 100, true), (3, 2, Some(20)));
        assert_eq!(scan(&leader, 500, false), (4, 1, Some(20)));
    }

    #[test]
    fn a_group_that_has_not_moved_costs_no_read() {
        let mut leader = Leader::new();
        leader.write(None, &[10]);
        assert_eq!(leader.find_at(0, false, 0, false), (0, None), "nothing is known, and there is no time to read");
        assert_eq!(leader.find(0), (0, Some(10)));
        for second in (10..=90).step_by(10) {
            assert_eq!(leader.find_at(second, false, 0, false), (0, Some(10)), "after {second} s");
        }
        assert_eq!(leader.find_at(90, true, 0, false), (0, None), "compaction may have removed the record");
    }

    #[test]
    fn a_distant_base_is_not_the_time_of_the_first_record() {
        let one = BatchHeader::parse(&BatchBuilder::new(0, Codec::None).push(None, None).build().unwrap()).unwrap();
        let header = BatchHeader { max_timestamp: 100_000, length: one.length + 2, ..one };
        let batch = [&header.to_bytes()[..], &[16, 0, 0xc0, 0x9a, 0x0c, 0, 1, 1, 0]].concat();
        assert_eq!(first_record(&header, &batch, 0).unwrap().timestamp, Some(100_000));
    }
}
