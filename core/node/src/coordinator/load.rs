//! Loads a coordinator's state by replaying the log, one slice per call. The replay stops at the offset that was the log end when
//! the load began.
//!
//! That offset may be above the high watermark. The coordinator serves no requests until all records below that offset
//! are committed. Otherwise a response could reflect a record that a later leader lacks (rule W9).
//!
//! Compaction may replace segments during a load. That does no harm as long as it only drops older values, since every
//! key keeps its last record. If it removes tombstones or transaction markers, the load begins again (compaction K18).
//!
//! A load never passes a corrupt batch. Its read tells the replica, and it goes on after the repair (rule W8).

use std::cmp::min;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_coordinator::Outcome;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN, MarkerRecord, Record, RecordError, RecordIter};
use millrace_replica::{PartitionOp, PartitionView};
use millrace_storage::{CORRUPTION_ADVICE, ReadError, Slice, Walk};
use millrace_types::{ErrorCode, Instant, Now, Offset};

use super::event::{CoordinatorEffect, Effects};
use super::serve::LoadedShard;
use super::shard::Shard;
use crate::call::Call;

/// How many bytes of log one call replays. The limit keeps a long load from blocking the thread's other actors.
const SLICE_BYTES: usize = 1 << 20;

/// A new leader's load can finish only once the start of its leader epoch is committed. This is the interval at which
/// the load checks for that.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait before a read that failed is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// A load in progress: the state of one partition (`shard`), and how far the log is replayed.
#[derive(Debug)]
pub(super) struct Load<S> {
    pub(super) shard: S,
    /// The next offset to replay.
    next: Offset,
    /// The log end offset when loading began.
    end: Offset,
    /// The log's count of tombstone removals when loading began.
    removals: u64,
    /// Bytes of batches read.
    bytes: u64,
    /// Token of the pending page-cache read or high watermark watch.
    awaited: Option<u64>,
    retry_at: Option<Instant>,
    /// Why the last read has failed. Each reason is logged once, so that retries do not flood the broker's log output.
    failure: Option<String>,
    /// Topics that were deleted during the load.
    forgotten: BTreeSet<Arc<str>>,
}

/// The result of a step.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Everything is replayed.
    Done,
    /// Continue as soon as other actors have run.
    Yield,
    /// Continue when the awaited event arrives or the retry is due.
    Wait,
    /// Drop the replayed state, and begin a new load.
    Restart,
}

impl<S: Shard> Load<S> {
    pub(super) fn new(shard: S, view: &PartitionView) -> Self {
        Self {
            shard,
            next: view.log.log_start(),
            end: view.log.log_end(),
            removals: view.removals(),
            bytes: 0,
            awaited: None,
            retry_at: None,
            failure: None,
            forgotten: BTreeSet::new(),
        }
    }

    /// Records deleted topics. Their committed offsets are deleted after the load.
    pub(super) fn forget(&mut self, topics: &BTreeSet<Arc<str>>) {
        self.forgotten.extend(topics.iter().cloned());
    }

    /// Whether the load is stuck at records that cannot be read.
    pub(super) const fn is_refused(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns when loading should resume if no event arrives first.
    pub(super) fn wakes_at(&self, now: Now) -> Instant {
        match (self.retry_at, self.awaited) {
            (Some(at), _) => at,
            (None, Some(_)) => Instant::NEVER,
            (None, None) => now.instant,
        }
    }

    /// Ends the load, and returns the state for serving requests.
    pub(super) fn into_serve(self, now: Now, out: &mut Effects<S>) -> LoadedShard<S> {
        let mut serve = LoadedShard::new(self.shard, self.bytes, self.end);
        let mut outcome = Outcome::default();
        serve.shard.loaded(now, &mut outcome);
        serve.take(outcome, out);
        if !self.forgotten.is_empty() {
            serve.forget(now, Arc::new(self.forgotten), out);
        }
        serve
    }

    /// Unblocks the load if it waits for the page-cache read or high watermark watch with this `token`. Returns true if
    /// the load was waiting for it.
    pub(super) fn resume(&mut self, token: u64) -> bool {
        self.awaited.take_if(|awaited| *awaited == token).is_some()
    }

    /// Schedules a retry after the awaited call has failed.
    pub(super) fn pause(&mut self, now: Now) {
        self.pause_until(now.instant.after(RETRY));
    }

    /// Replays nothing before the time `at`.
    pub(super) const fn pause_until(&mut self, at: Instant) {
        self.retry_at = Some(at);
    }

    /// Replays the next part of the log. If the step has to request a page-cache read or a high watermark watch, it
    /// uses `token` for that request.
    pub(super) fn step(&mut self, now: Now, view: &PartitionView, token: u64, out: &mut Effects<S>) -> Progress {
        if self.awaited.is_some() || self.retry_at.is_some_and(|at| at > now.instant) {
            return Progress::Wait;
        }
        self.retry_at = None;
        if self.may_have_missed_tombstones(view) {
            return Progress::Restart;
        }
        self.end = reachable_end(view, self.end);
        if view.hides(self.end) {
            return self.fail_step(now, view, "acknowledged records are corrupt, or were not flushed");
        }
        if self.next >= self.end {
            self.failure = None;
            if view.reports_latest() {
                return Progress::Done;
            }
            // The whole log is read, but the start of the leader epoch is not committed yet. Until it is, the log may
            // lack records that an earlier coordinator acknowledged, so check again later.
            self.retry_at = Some(now.instant.after(CHECK_INTERVAL));
            return Progress::Wait;
        }
        let high_watermark = view.log.high_watermark();
        let upto = min(high_watermark, self.end);
        if self.next >= upto {
            self.awaited = Some(token);
            let op = PartitionOp::Watch { beyond: high_watermark, log_start: None };
            out.push(CoordinatorEffect::Call { token, call: Call::Partition(view.partition, op) });
            return Progress::Wait;
        }
        match read(view, self.next, upto) {
            Ok(slice) => match slice.cold {
                Some(job) => {
                    self.awaited = Some(token);
                    out.push(CoordinatorEffect::Warm { token, job });
                    Progress::Wait
                }
                None if slice.next > self.next => {
                    self.replay(&slice.bytes);
                    self.next = slice.next;
                    self.failure = None;
                    Progress::Yield
                }
                None => self.fail_step(now, view, "a read below the high watermark returned no batch"),
            },
            // Records were deleted at a request from before this load, and the log now starts after `next`. Continue
            // from the new log start offset.
            Err(ReadError::OutOfRange { start, .. }) if start > self.next => {
                self.next = start;
                Progress::Yield
            }
            Err(error) => self.fail_step(now, view, &error.to_string()),
        }
    }

    /// Whether tombstones or markers were removed from the log since the load began. The replayed state may then have
    /// keys that are deleted, or transactions that never end.
    #[mutation(LoadAcrossRemovals => false)]
    fn may_have_missed_tombstones(&self, view: &PartitionView) -> bool {
        view.removals() != self.removals
    }

    /// Takes over what the log does not store from a load that is given up.
    pub(super) fn succeed(&mut self, mut previous: Self) {
        self.forgotten = previous.forgotten;
        self.shard.inherit(&mut previous.shard);
    }

    fn fail_step(&mut self, now: Now, view: &PartitionView, why: &str) -> Progress {
        if self.failure.replace(why.to_owned()).is_none_or(|before| before != why) {
            let offset = self.next;
            let advice = view.log.is_corrupt().then_some(CORRUPTION_ADVICE);
            tracing::error!(topic = S::TOPIC, partition = %view.partition, offset, why, advice, "a coordinator cannot load its log, and serves no requests until a retry succeeds");
        }
        self.pause(now);
        Progress::Wait
    }

    /// Applies the records in `batches` to the shard. The batches are as they were written, so no repair would help a
    /// record that cannot be understood. It is logged and skipped.
    fn replay(&mut self, batches: &Bytes) {
        self.bytes += batches.len() as u64;
        for walked in Walk::new(batches) {
            let header = &walked.header;
            let batch = batches.slice(walked.position..walked.end());
            self.shard.replay_epoch(header.leader_epoch);
            if !header.is_control() {
                match RecordIter::new(&batch) {
                    Ok(records) => {
                        for record in records {
                            self.replay_record(header, record);
                        }
                    }
                    Err(error) => {
                        tracing::error!(offset = header.base_offset, %error, "a batch of {} cannot be read", S::TOPIC);
                    }
                }
            } else if let Some(marker) = batch.get(HEADER_LEN..).and_then(MarkerRecord::parse) {
                self.shard.replay_marker(header.producer_id, marker.outcome);
            }
        }
    }

    fn replay_record(&mut self, header: &BatchHeader, record: Result<Record, RecordError>) {
        match record {
            // The first batch may contain records below the log start offset; skip them.
            Ok(record) if record.offset < self.next => {}
            Ok(record) => {
                let replayed = if header.is_transactional() {
                    self.shard.replay_in_transaction(header.producer_id, &record).map_err(|error| error.to_string())
                } else {
                    self.shard.replay(&record).map_err(|error| error.to_string())
                };
                if let Err(error) = replayed {
                    tracing::warn!(offset = record.offset, %error, "a record of {} is unreadable and skipped", S::TOPIC);
                }
            }
            Err(error) => tracing::error!(%error, "a record of {} cannot be read", S::TOPIC),
        }
    }
}

#[mutation(LoadUnverified => view.log.read_unverified(from, upto, SLICE_BYTES).map(|read| read.trust()))]
fn read(view: &PartitionView, from: Offset, upto: Offset) -> Result<Slice, ReadError> {
    view.log.read(from, upto, SLICE_BYTES, true)
}

/// The end of a load that was to read up to `end`. A log that has failed commits nothing more, and only a sole voter
/// still leads then. Nobody was told that its uncommitted records are written, so it serves the state before them.
fn reachable_end(view: &PartitionView, end: Offset) -> Offset {
    if view.readable_end() == Offset::MAX { end } else { end.min(view.log.high_watermark()) }
}

/// The error for a request that cannot wait any longer. If the load `is_refused` or the log has failed, waiting may
/// never help. The client then asks for its coordinator again, and that answer has room for the reason.
pub(super) fn error_code(view: &PartitionView, is_refused: bool) -> ErrorCode {
    let is_stuck = is_refused || view.readable_end() != Offset::MAX;
    if is_stuck { ErrorCode::CoordinatorNotAvailable } else { ErrorCode::CoordinatorLoadInProgress }
}
