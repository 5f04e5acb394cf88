//! Fetches ranges of several partitions from their leaders, one request at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::messages::fetch_response::PartitionData;
use millrace_host::{EARLIEST, Failure, FetchLimits, Fetched, LeaderClient, Read, RetryBudget, backoff};
use millrace_types::{BrokerId, ErrorCode, Instant, Offset, ProducerId};

use super::cursor::Order;
use super::lane::{FETCH_BYTES, PartitionCursor};
use super::piece::{RecordRange, batches};
use super::report::Reasons;
use super::source::Source;
use crate::error::ServiceError;
use crate::records::topic::NO_LEADER;

/// The longest wait before the leaders are looked up again.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The partitions that are still to be fetched.
pub(super) struct Fetcher<'a> {
    source: &'a Source,
    pub(super) lanes: BTreeMap<i32, PartitionCursor>,
    /// The partitions that come before all others.
    preferred: Vec<i32>,
    /// For each partition that fails: since when, and the moment of the next attempt.
    failing: BTreeMap<i32, (Instant, Instant)>,
    /// The moment from which each broker may be asked again, by the user's quota and the pace of all readers.
    pauses: BTreeMap<BrokerId, Instant>,
    /// The end of the last pause that a quota has imposed.
    quota_end: Instant,
    /// Set if [`Self::next`] has returned nothing because of a quota: the moment of the next fetch.
    pub(super) throttled: Option<Instant>,
    /// The most bytes of one fetch, unless its first batch is larger.
    fetch_bytes: usize,
    /// The partitions that were given up.
    pub(super) unreachable: Reasons,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(
        source: &'a Source,
        ranges: &BTreeMap<i32, Range<Offset>>,
        order: Order,
        preferred: Vec<i32>,
        memory: usize,
    ) -> Self {
        let fetch_bytes = FETCH_BYTES.min(memory / 6);
        let lane = |range: &Range<Offset>| PartitionCursor::new(order, range.clone()).within(fetch_bytes);
        let lanes = ranges.iter().map(|(partition, range)| (*partition, lane(range))).collect();
        Self {
            source,
            lanes,
            preferred,
            failing: BTreeMap::new(),
            pauses: BTreeMap::new(),
            quota_end: Instant::ZERO,
            throttled: None,
            fetch_bytes,
            unreachable: Reasons::new(),
        }
    }

    /// Returns the next pieces. The list is empty when nothing is left to fetch, at `deadline`, or if a quota delays.
    pub(super) async fn next(&mut self, deadline: Instant) -> Result<Vec<RecordRange>, ServiceError> {
        let time = deadline.since(self.source.topic.now());
        self.source.topic.caller.host.within(time, self.find_pieces()).await.unwrap_or_else(|| Ok(Vec::new()))
    }

    async fn find_pieces(&mut self) -> Result<Vec<RecordRange>, ServiceError> {
        loop {
            let deleted = |(partition, lane): (&i32, &mut PartitionCursor)| {
                let offsets = lane.skip_deleted()?;
                Some(RecordRange { partition: *partition, offsets, batches: None, aborted: Vec::new(), decided: None })
            };
            let mut pieces: Vec<RecordRange> = self.lanes.iter_mut().filter_map(deleted).collect();
            self.lanes.retain(|_, lane| !lane.unfetched.is_empty());
            if pieces.is_empty() && !self.lanes.is_empty() {
                match self.plan() {
                    Ok((leader, partitions)) => pieces = self.fetch(leader, &partitions).await?,
                    Err(ready) if ready <= self.quota_end => {
                        self.throttled = Some(ready);
                        return Ok(pieces);
                    }
                    Err(ready) => {
                        self.source.topic.caller.host.sleep(ready.since(self.source.topic.now()).min(WAIT_MAX)).await
                    }
                }
            }
            if !pieces.is_empty() || self.lanes.is_empty() {
                return Ok(pieces);
            }
        }
    }

    /// Chooses the lane that is furthest behind, and further ones of its leader as far as they fit into the response.
    /// If every lane must wait, returns the end of the shortest wait.
    fn plan(&mut self) -> Result<(BrokerId, Vec<i32>), Instant> {
        let place = |(partition, lane): (&i32, &PartitionCursor)| {
            (!self.preferred.contains(partition), lane.frontier, *partition, lane.bytes)
        };
        let mut queue: Vec<_> = self.lanes.iter().map(place).collect();
        queue.sort_unstable();
        let now = self.source.topic.now();
        let mut ready = Instant::NEVER;
        let mut broker = None;
        let mut chosen = Vec::new();
        let mut room = self.fetch_bytes;
        for (_, _, partition, bytes) in queue {
            let leader = self.source.topic.leader(partition);
            let retry = self.failing.get(&partition).map(|(_, next)| *next);
            let pause = leader.and_then(|leader| self.pauses.get(&leader).copied());
            match (retry.max(pause).filter(|until| *until > now), leader) {
                (Some(until), _) => ready = ready.min(until),
                (None, None) => self.fail(partition, NO_LEADER.to_owned(), false),
                (None, Some(leader)) if *broker.get_or_insert(leader) != leader => {}
                (None, Some(_)) if bytes > room => break,
                (None, Some(_)) => {
                    chosen.push(partition);
                    room -= bytes;
                }
            }
        }
        broker.map(|broker| (broker, chosen)).ok_or(ready)
    }

    async fn fetch(&mut self, leader: BrokerId, partitions: &[i32]) -> Result<Vec<RecordRange>, ServiceError> {
        let read = |&partition: &i32| {
            let lane = self.lanes.get(&partition)?;
            Some(Read { partition, offset: lane.offset(), last_epoch: -1, max_bytes: lane.bytes as i32 })
        };
        let mut reads = Vec::from_iter(partitions.iter().filter_map(read));
        let Fetched { answers, throttle_time_ms } = self.request(leader, &reads, self.source.is_committed).await;
        if let (Some(Err(failure @ Failure::Unknown(_))), 0) = (answers.first(), throttle_time_ms) {
            let is_led = |partition: &i32| self.source.topic.leader(*partition) == Some(leader);
            let led: Vec<i32> = self.lanes.keys().copied().filter(is_led).collect();
            // Another attempt at a broker that hangs or refuses would only waste time.
            let is_final = failure.code() != ErrorCode::BrokerNotAvailable;
            led.into_iter().for_each(|partition| self.fail(partition, failure.reason(), is_final));
            return Ok(Vec::new());
        }
        let bytes = answers.iter().flatten().filter_map(|one| one.records.as_ref()).map(|records| records.len()).sum();
        let now = self.source.topic.now();
        let throttle = u64::try_from(throttle_time_ms).unwrap_or(0);
        let paced = self.source.topic.caller.records.pace(now, bytes);
        let allowed = now.after(Duration::from_millis(throttle));
        self.quota_end = self.quota_end.max(allowed);
        self.pauses.insert(leader, paced.max(allowed));
        let is_transactional = |answer: &PartitionData| {
            batches(answer.records.as_deref().unwrap_or_default()).any(|(header, _)| header.is_transactional())
        };
        let mut needs_outcomes =
            answers.iter().map(|it| !self.source.is_committed && it.as_ref().is_ok_and(is_transactional));
        reads.retain(|_| needs_outcomes.next() == Some(true));
        // Only a fetch of committed records names the aborted transactions.
        let outcomes = if reads.is_empty() { Vec::new() } else { self.request(leader, &reads, true).await.answers };
        let mut pieces = Vec::new();
        let mut outside = Vec::new();
        for (&partition, answer) in partitions.iter().zip(answers) {
            match answer {
                // Over its quota, a fetch has no records.
                Ok(_) | Err(Failure::Unknown(_)) if bytes == 0 && throttle > 0 => {}
                Ok(_) if bytes == 0 => self.fail(partition, "the leader returns no records".to_owned(), false),
                Ok(answer) => pieces.extend(self.accept(partition, answer)),
                Err(failure) if failure.code() == ErrorCode::OffsetOutOfRange => outside.push(partition),
                Err(failure) => self.fail(partition, self.source.reason(&failure)?, false),
            }
        }
        for (read, answer) in reads.iter().zip(outcomes) {
            let Some(piece) = pieces.iter_mut().find(|piece| piece.partition == read.partition) else { continue };
            let answer = answer.unwrap_or_default();
            let last = batches(answer.records.as_deref().unwrap_or_default()).last();
            piece.aborted = aborted(&answer);
            piece.decided = Some(last.map_or(0, |(it, _)| it.last_offset() + 1));
        }
        self.find_log_starts(outside).await?;
        Ok(pieces)
    }

    /// Makes one attempt, since other lanes go on while a partition waits for its next one.
    async fn request(&self, leader: BrokerId, reads: &[Read], is_committed: bool) -> Fetched {
        let topic = &self.source.topic;
        let limits = FetchLimits { max_bytes: self.fetch_bytes as i32, wait: Duration::ZERO, is_committed };
        let brokers = &self.source.client();
        let leaders = &|_: &str, _| Some(topic.at(leader));
        LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE }.fetch(&topic.name, reads, limits).await
    }

    fn accept(&mut self, partition: i32, answer: PartitionData) -> Option<RecordRange> {
        let aborted = aborted(&answer);
        let batches = answer.records.unwrap_or_default();
        let lane = self.lanes.get_mut(&partition)?;
        // The first batch may still hold records that are deleted.
        lane.log_start = lane.log_start.max(answer.log_start_offset.min(lane.offset()));
        let offsets = lane.accept(&batches)?;
        self.failing.remove(&partition);
        Some(RecordRange { partition, offsets, batches: Some(batches), aborted, decided: None })
    }

    /// Handles partitions that do not have the fetched offset. Usually, retention has deleted it.
    async fn find_log_starts(&mut self, partitions: Vec<i32>) -> Result<(), ServiceError> {
        let starts = self.source.list(partitions.clone(), EARLIEST, &mut Reasons::new()).await?;
        for partition in partitions {
            let Some(lane) = self.lanes.get_mut(&partition) else { continue };
            let offset = lane.offset();
            match starts.get(&partition).filter(|(start, _)| *start > offset) {
                Some((start, _)) => lane.log_start = *start,
                None => self.fail(partition, format!("the log has no offset {offset}"), false),
            }
        }
        Ok(())
    }

    fn fail(&mut self, partition: i32, reason: String, is_final: bool) {
        let now = self.source.topic.now();
        let (since, next) = self.failing.entry(partition).or_insert((now, now));
        *next = now.after(backoff(now.since(*since)));
        if is_final || now.since(*since) >= self.source.retry_budget {
            self.lanes.remove(&partition);
            self.unreachable.insert(partition, reason);
        }
    }
}

fn aborted(answer: &PartitionData) -> Vec<(Offset, ProducerId)> {
    answer.aborted_transactions.iter().flatten().map(|it| (it.first_offset, it.producer_id.0)).collect()
}
