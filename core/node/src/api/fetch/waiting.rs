//! A fetch from its first read to its response.
//!
//! ```text
//! read the targets -> enough, an error, or no wait  -> (warm cold ranges) -> respond
//!                  -> wait: a partition advances -> read it again ...
//!                           a download ends      -> read the remote partitions again ...
//!                           the wait has ended    -> respond
//! ```
//!
//! If a fetch has no records and must redirect the consumer while an election is in progress, it waits briefly so that
//! it can name the new leader.
//!
//! Before it sends bytes that may not be in the page cache, the broker checks them with `mincore`. It does so for bytes
//! in a sealed segment, for bytes more than 16 MiB before the log's end, and for reads of more than 64 KiB.
//!
//! A storage thread loads missing ranges with `MADV_POPULATE_READ`, and the batches are verified. A background thread
//! loads the next range ahead. A fetch has up to eight ranges loaded at a time, and then reads again. After three such
//! rounds, it answers with the records that it has. An unreadable page gives KAFKA_STORAGE_ERROR.

use std::collections::{BTreeMap, HashMap};
use std::task::Poll;
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use millrace_types::{ErrorCode, Instant, Timestamp, TopicPartition};

use super::open::{OpenedFetch, Target};
use super::read::{self, Budget, Consumer};
use super::reading::{PartitionRead, Reading};
use super::{FOLLOWERS_FROM, READ_COMMITTED, respond};
use crate::api::elections::ElectionWait;
use crate::api::step::STEP_BYTES;
use crate::api::{Context, Event, Progress, Step, Waiting, lookup};
use crate::deadline;
use crate::wire::WireError;

/// How many times a fetch tries to load its records into the page cache before it responds without them. One try may
/// not be enough, because the pages can be evicted before the fetch reads them.
const MAX_WARM_ROUNDS: u32 = 3;

/// How long a fetch without any records waits for the store, even if it asks for a shorter wait. Otherwise its client
/// would repeat it in a tight loop. This is the default of Kafka's `remote.fetch.max.wait.ms`.
const MIN_STORE_WAIT: Duration = Duration::from_millis(500);

/// The partitions that a full fetch reads in one step.
const STEP_PARTITIONS: usize = 512;

/// A fetch in progress.
///
/// Invariant: `readings[n]` is the result for `opened.targets[n]`, and `bytes` is the size of all their batches.
#[derive(Debug)]
pub(super) struct PendingFetch {
    opened: OpenedFetch,
    consumer: Consumer,
    readings: Vec<Reading>,
    /// The index of each partition in `readings`.
    indexes: HashMap<TopicPartition, usize>,
    budget: Budget,
    bytes: usize,
    min_bytes: usize,
    /// The end of the wait for records.
    deadline: Instant,
    /// Set while the fetch has no records, and waits for an election so that its response can name the new leader.
    election: Option<ElectionWait>,
    /// The tokens of the jobs that are loading records into the page cache, each with an index in `readings`.
    warming: BTreeMap<u64, usize>,
    /// How often the fetch was about to respond. It is 0 until the wait for records has ended.
    warm_rounds: u32,
}

/// Whether the first reads of a fetch may leave the thread to other clients in between.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    InSteps,
    AtOnce,
}

/// The first read of each target.
impl PendingFetch {
    pub(super) fn begin(cx: &mut Context<'_>, request: &FetchRequest, opened: OpenedFetch) -> Result<Step, WireError> {
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(cx.settings.fetch_max_bytes);
        let mut fetch = Self {
            readings: Vec::with_capacity(opened.targets.len()),
            opened,
            consumer: Consumer {
                committed_only: request.isolation_level == READ_COMMITTED,
                may_use_follower: cx.version >= FOLLOWERS_FROM || request.replica_id.0 == lookup::DEBUGGING_REPLICA,
                copies: request.unknown_tagged_fields.contains_key(&millrace_protocol::CARRY_TAG),
                rack: request.rack_id.clone(),
            },
            indexes: HashMap::new(),
            budget: Budget { bytes_left: max_bytes, at_least_one: true, cold_ranges: 0 },
            bytes: 0,
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
            deadline: deadline::after_ms(cx.now, request.max_wait_ms).min(cx.connection.session_end),
            election: None,
            warming: BTreeMap::new(),
            warm_rounds: 0,
        };
        let progress = fetch.read_targets(cx, Pace::InSteps)?;
        Ok(Step::first(progress, fetch))
    }

    fn has_unread_targets(&self) -> bool {
        self.readings.len() < self.opened.targets.len()
    }

    /// Reads the targets that have no result yet. After the last one, responds or begins to wait.
    ///
    /// A fetch misses notifications between its steps. So it must have enough, or watch all its partitions afterwards.
    fn read_targets(&mut self, cx: &mut Context<'_>, pace: Pace) -> Progress {
        let image = cx.image();
        let step_end = self.bytes.saturating_add(STEP_BYTES);
        while let Some(target) = self.opened.targets.get(self.readings.len()) {
            if pace == Pace::InSteps && self.bytes >= step_end && self.will_not_wait() {
                self.deadline = Instant::NEVER;
                cx.out.continues = true;
                return Ok(Poll::Pending);
            }
            let reading = read::read(cx, &image, target, &self.consumer, &mut self.budget);
            self.bytes += reading.found.bytes();
            if let Some(partition) = reading.partition {
                self.indexes.insert(partition, self.readings.len());
            }
            self.readings.push(reading);
            if pace == Pace::InSteps && self.has_read_many_partitions() {
                cx.out.continues = true;
                return Ok(Poll::Pending);
            }
        }
        self.respond_or_wait(cx)
    }

    /// Whether the fetch will respond after its last target, whatever the remaining ones have.
    fn will_not_wait(&self) -> bool {
        self.bytes >= self.min_bytes || self.readings.last().is_some_and(|last| last.found.is_behind())
    }

    /// Whether a full fetch should leave its further targets to another step. It does not if it waits for a download,
    /// whose end it would miss.
    fn has_read_many_partitions(&self) -> bool {
        self.opened.is_full
            && self.readings.len().is_multiple_of(STEP_PARTITIONS)
            && self.has_unread_targets()
            && !self.any(PartitionRead::is_downloading)
    }

    fn respond_or_wait(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.bytes == 0 && self.any(PartitionRead::is_downloading) {
            self.deadline = self.deadline.max(cx.now.instant.after(MIN_STORE_WAIT));
            self.min_bytes = 1;
        }
        let has_no_partitions = self.opened.is_full && self.opened.targets.is_empty();
        if has_no_partitions || cx.now.instant >= self.deadline {
            return self.finish(cx);
        }
        if self.has_enough() {
            return self.finish_or_await_leaders(cx);
        }
        self.watch_all(cx);
        Ok(Poll::Pending)
    }
}

/// The wait for records.
impl PendingFetch {
    /// Whether to respond now: the fetch has `min_bytes`, or some partition has a final result or records that must be
    /// read from disk.
    ///
    /// The fetch also responds if it has some records and the consumer is behind, since waiting would only delay the
    /// consumer.
    fn has_enough(&self) -> bool {
        self.bytes >= self.min_bytes
            || self.any(|found| found.is_final() || found.is_cold() || (self.bytes > 0 && found.is_behind()))
    }

    /// Whether a change of a partition may end the wait. Only records end the wait for an election.
    fn has_enough_after_change(&self) -> bool {
        self.has_enough() && (self.election.is_none() || self.bytes > 0)
    }

    /// Watches the high watermark of every target. A sessionless fetch also cancels the connection's other watches.
    fn watch_all(&mut self, cx: &mut Context<'_>) {
        if let Some(until) = self.readings.iter().filter_map(|reading| reading.found.withheld_until()).min() {
            self.wait_at_most_until(cx, until);
        }
        if self.opened.session.is_none() {
            let watched = cx.connection.watches.armed().copied();
            let others: Vec<TopicPartition> = watched.filter(|one| !self.indexes.contains_key(one)).collect();
            for partition in others {
                cx.unwatch(partition);
            }
        }
        for reading in &self.readings {
            if let Some(partition) = reading.partition {
                let (high_watermark, log_start) = reading.found.watched();
                cx.watch(partition, high_watermark, log_start);
            }
        }
    }

    fn wait_at_most_until(&mut self, cx: &Context<'_>, time: Timestamp) {
        // A longer wait than any request can ask for shortens nothing.
        if let Ok(wait_ms) = i32::try_from(time.saturating_sub(cx.now.wall)) {
            self.deadline = self.deadline.min(deadline::after_ms(cx.now, wait_ms));
        }
    }

    /// Reads a partition whose watch has fired.
    fn advanced(&mut self, cx: &mut Context<'_>, partition: TopicPartition) -> Progress {
        let index = if let Some(&index) = self.indexes.get(&partition) {
            self.read_again(cx, index);
            index
        } else if let Some(index) = self.read_idle_partition(cx, partition) {
            index
        } else {
            // An earlier fetch of the connection has left this watch behind.
            return Ok(Poll::Pending);
        };
        if self.has_enough_after_change() {
            return self.finish_or_await_leaders(cx);
        }
        let (high_watermark, log_start) = self.readings[index].found.watched();
        cx.watch(partition, high_watermark, log_start);
        Ok(Poll::Pending)
    }

    /// Adds a partition of the session that was idle when the fetch began, and reads it. Returns its index, or `None`
    /// if the fetch has no session with that partition.
    fn read_idle_partition(&mut self, cx: &mut Context<'_>, partition: TopicPartition) -> Option<usize> {
        let mut session = self.opened.session.as_ref()?.session.lock();
        let (slot, key, wanted) = session.fired(&partition).and_then(|slot| session.get(slot))?;
        drop(session);
        let index = self.readings.len();
        self.opened.targets.push(Target { key, wanted, slot: Some(slot) });
        self.indexes.insert(partition, index);
        let reading = self.read_later(cx, index);
        self.readings.push(reading);
        Some(index)
    }

    fn downloaded(&mut self, cx: &mut Context<'_>) -> Progress {
        if !self.any(PartitionRead::is_downloading) {
            return Ok(Poll::Pending);
        }
        self.read_again_where(cx, |_, reading| reading.found.is_downloading());
        if self.has_enough_after_change() { self.finish_or_await_leaders(cx) } else { Ok(Poll::Pending) }
    }

    /// Ends the wait for records. First reads the partitions that may have changed without a notification: a repair
    /// may have ended an error, a withheld batch may be due, or the replica has refused the watch.
    fn stop_waiting(&mut self, cx: &mut Context<'_>) -> Progress {
        self.election = None;
        self.read_again_where(cx, |cx, Reading { partition, found }| {
            found.error() != ErrorCode::None
                || found.withheld_until().is_some()
                || partition.is_some_and(|partition| cx.connection.watches.is_refused(&partition))
        });
        self.finish(cx)
    }
}

/// The wait for an election.
impl PendingFetch {
    /// Finishes the fetch, unless it has no records and a partition that this broker does not lead is electing a leader.
    fn finish_or_await_leaders(&mut self, cx: &mut Context<'_>) -> Progress {
        let has_records = self.bytes > 0 || self.any(PartitionRead::is_cold);
        if !has_records && self.election.is_none() {
            let led_elsewhere = self.readings.iter().filter(|one| one.found.error() == ErrorCode::NotLeaderOrFollower);
            self.election = ElectionWait::for_leaders(cx, led_elsewhere.filter_map(|one| one.partition).collect());
            if self.election.is_some() {
                self.watch_all(cx);
                return Ok(Poll::Pending);
            }
        }
        self.election = None;
        self.finish(cx)
    }

    /// Handles the end of an awaited election, or of the time for it. This broker may be the new leader.
    fn election_ended(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.election.as_mut().is_some_and(|election| election.goes_on(cx)) {
            return Ok(Poll::Pending);
        }
        self.election = None;
        self.read_again_where(cx, |_, reading| reading.found.is_final());
        if self.has_enough() {
            return self.finish(cx);
        }
        self.watch_all(cx);
        Ok(Poll::Pending)
    }
}

/// The end of the fetch.
impl PendingFetch {
    /// Responds, or first loads the records that are not in the page cache.
    fn finish(&mut self, cx: &mut Context<'_>) -> Progress {
        self.deadline = Instant::NEVER;
        self.budget.cold_ranges = 0;
        self.warm_rounds += 1;
        if self.warm_rounds <= MAX_WARM_ROUNDS {
            for (index, reading) in self.readings.iter_mut().enumerate() {
                if let PartitionRead::Records(records) = &mut reading.found
                    && let Some(job) = records.cold.take()
                {
                    self.warming.insert(cx.warm(job), index);
                }
            }
        }
        if !self.warming.is_empty() {
            return Ok(Poll::Pending);
        }
        respond::with_readings(cx, &self.opened, &self.readings, self.consumer.committed_only).map(Poll::Ready)
    }

    fn warmed(&mut self, cx: &mut Context<'_>, token: u64) -> Progress {
        let Some(index) = self.warming.remove(&token) else { unreachable!("the fetch has started no job {token}") };
        self.read_again(cx, index);
        if self.warming.is_empty() { self.finish(cx) } else { Ok(Poll::Pending) }
    }
}

/// The reads after the first one.
impl PendingFetch {
    fn any(&self, condition: impl Fn(&PartitionRead) -> bool) -> bool {
        self.readings.iter().any(|reading| condition(&reading.found))
    }

    fn read_again_where(&mut self, cx: &mut Context<'_>, condition: impl Fn(&Context<'_>, &Reading) -> bool) {
        for index in 0..self.readings.len() {
            if condition(cx, &self.readings[index]) {
                self.read_again(cx, index);
            }
        }
    }

    /// Replaces the result of one target by that of a new read.
    fn read_again(&mut self, cx: &mut Context<'_>, index: usize) {
        let previous = &self.readings[index].found;
        let had_failed_download = matches!(previous, PartitionRead::Downloading { has_failed: true, .. });
        if let Some(records) = previous.records() {
            self.bytes -= records.batches.len();
            self.budget.bytes_left += records.size();
        }
        let mut reading = self.read_later(cx, index);
        // A failure of the store stands while the reader looks for a new manifest.
        if let PartitionRead::Downloading { has_failed, .. } = &mut reading.found {
            *has_failed |= had_failed_download;
        }
        self.readings[index] = reading;
    }

    /// Reads a target of which the fetch holds no records, and counts the new ones.
    fn read_later(&mut self, cx: &mut Context<'_>, index: usize) -> Reading {
        self.budget.at_least_one = self.bytes == 0;
        let image = cx.image();
        let reading = read::read(cx, &image, &self.opened.targets[index], &self.consumer, &mut self.budget);
        self.bytes += reading.found.bytes();
        // The last reads, after the wait, must not begin it again.
        if self.warm_rounds == 0
            && let Some(until) = reading.found.withheld_until()
        {
            self.wait_at_most_until(cx, until);
        }
        reading
    }
}

impl Waiting for PendingFetch {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        if self.has_unread_targets() {
            return match event {
                Event::Continued => self.read_targets(cx, Pace::InSteps),
                Event::Expired => self.read_targets(cx, Pace::AtOnce),
                _ => Ok(Poll::Pending),
            };
        }
        let wakes_election = self.election.as_ref().is_some_and(|election| election.is_woken_by(&event));
        match event {
            Event::Advanced(partition) if self.warming.is_empty() => self.advanced(cx, partition),
            Event::Downloaded if self.warming.is_empty() => self.downloaded(cx),
            Event::Warmed(token) => self.warmed(cx, token),
            Event::Answer { .. } if wakes_election => self.election_ended(cx),
            Event::Expired if wakes_election && cx.now.instant < self.deadline => self.election_ended(cx),
            Event::Expired => self.stop_waiting(cx),
            // The fetch has stopped waiting for these changes, for this election, or for another step.
            Event::Advanced(_) | Event::Downloaded | Event::Answer { .. } | Event::Continued => Ok(Poll::Pending),
            Event::Checked(_) => unreachable!("a fetch has no records to check"),
        }
    }

    fn deadline(&self) -> Instant {
        // A short wait must not end the steps. The last one compares the time itself.
        if self.has_unread_targets() {
            return Instant::NEVER;
        }
        self.election.as_ref().map_or(self.deadline, |election| election.deadline().min(self.deadline))
    }

    fn memory(&self) -> usize {
        self.readings.capacity() * size_of::<(Reading, Target, TopicPartition, usize)>()
    }

    fn hurry(&mut self, now: Instant) {
        if let Some(election) = &mut self.election {
            election.hurry(now);
        }
    }
}
