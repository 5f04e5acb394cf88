//! Fetches ranges of several partitions from their leaders, one request at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use millrace_types::{BrokerId, ErrorCode, Instant, Offset};

use super::cursor::Order;
use super::lane::{FETCH_BYTES, Lane};
use super::piece::Piece;
use super::report::Reasons;
use super::source::{Failure, Source};
use crate::error::ApiError;
use crate::offsets::EARLIEST;
use crate::records::topic::{NO_LEADER, RETRY};

/// The first version of `Fetch` that names a topic by its id.
const VERSION: i16 = 13;

/// The partitions that are still to be fetched.
pub(super) struct Fetcher<'a> {
    source: &'a Source,
    pub(super) lanes: BTreeMap<i32, Lane>,
    /// The partitions that come before all others.
    preferred: Vec<i32>,
    /// For each partition that fails: since when, and the moment of the next attempt.
    failing: BTreeMap<i32, (Instant, Instant)>,
    /// The moment from which each broker may be asked again, by the user's quota and the pace of all readers.
    pauses: BTreeMap<BrokerId, Instant>,
    /// The partitions that were given up.
    pub(super) unreachable: Reasons,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(
        source: &'a Source,
        ranges: &BTreeMap<i32, Range<Offset>>,
        order: Order,
        preferred: Vec<i32>,
    ) -> Self {
        let lanes = ranges.iter().map(|(partition, range)| (*partition, Lane::new(order, range.clone()))).collect();
        let (failing, pauses, unreachable) = Default::default();
        Self { source, lanes, preferred, failing, pauses, unreachable }
    }

    /// Returns the next pieces. The list is empty when nothing is left to fetch, or at `deadline`.
    pub(super) async fn next(&mut self, deadline: Instant) -> Result<Vec<Piece>, ApiError> {
        let time = deadline.since(self.source.topic.now());
        tokio::time::timeout(time, self.find_pieces()).await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    async fn find_pieces(&mut self) -> Result<Vec<Piece>, ApiError> {
        loop {
            let deleted = |(partition, lane): (&i32, &mut Lane)| {
                let offsets = lane.skip_deleted()?;
                Some(Piece { partition: *partition, offsets, batches: None, aborted: Vec::new() })
            };
            let mut pieces: Vec<Piece> = self.lanes.iter_mut().filter_map(deleted).collect();
            self.lanes.retain(|_, lane| !lane.unfetched.is_empty());
            if pieces.is_empty() && !self.lanes.is_empty() {
                match self.plan() {
                    Ok((leader, partitions)) => pieces = self.fetch(leader, &partitions).await?,
                    Err(ready) => tokio::time::sleep(ready.since(self.source.topic.now()).min(RETRY)).await,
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
        let place = |(partition, lane): (&i32, &Lane)| {
            (!self.preferred.contains(partition), lane.frontier, *partition, lane.bytes)
        };
        let mut queue: Vec<_> = self.lanes.iter().map(place).collect();
        queue.sort_unstable();
        let (now, mut ready) = (self.source.topic.now(), Instant::NEVER);
        let (mut broker, mut chosen, mut room) = (None, Vec::new(), FETCH_BYTES);
        for (_, _, partition, bytes) in queue {
            let leader = self.source.topic.leader(partition);
            let retry = self.failing.get(&partition).map(|(_, next)| *next);
            let pause = leader.and_then(|leader| self.pauses.get(&leader).copied());
            match (retry.max(pause).filter(|until| *until > now), leader) {
                (Some(until), _) => ready = ready.min(until),
                (None, None) => self.fail(partition, Failure::passing(NO_LEADER)),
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

    async fn fetch(&mut self, leader: BrokerId, partitions: &[i32]) -> Result<Vec<Piece>, ApiError> {
        let response = match self.source.ask(leader, &self.request(partitions), VERSION).await {
            Ok(response) => response,
            Err(failure) => {
                let is_led = |partition: &i32| self.source.topic.leader(*partition) == Some(leader);
                let led: Vec<i32> = self.lanes.keys().copied().filter(is_led).collect();
                led.into_iter().for_each(|partition| self.fail(partition, failure.clone()));
                return Ok(Vec::new());
            }
        };
        let FetchResponse { throttle_time_ms, responses, .. } = response;
        let answers = responses.into_iter().flat_map(|topic| topic.partitions);
        let mut answers: BTreeMap<i32, PartitionData> = answers.map(|one| (one.partition_index, one)).collect();
        let bytes = answers.values().filter_map(|one| one.records.as_ref()).map(|records| records.len()).sum();
        let (now, throttle) = (self.source.topic.now(), u64::try_from(throttle_time_ms).unwrap_or(0));
        let paced = self.source.topic.caller.records.pace(now, bytes);
        self.pauses.insert(leader, paced.max(now.after(std::time::Duration::from_millis(throttle))));
        let (mut pieces, mut outside) = (Vec::new(), Vec::new());
        for partition in partitions {
            let answer = answers.remove(partition).unwrap_or_default();
            match ErrorCode::from_code(answer.error_code) {
                // Over its quota, a fetch has no records.
                ErrorCode::None if bytes == 0 && throttle > 0 => {}
                ErrorCode::None if bytes == 0 => {
                    self.fail(*partition, Failure::passing("the leader returns no records"))
                }
                ErrorCode::None => pieces.extend(self.accept(*partition, answer)),
                ErrorCode::OffsetOutOfRange => outside.push(*partition),
                _ => self.fail(*partition, self.source.failure(answer.error_code)?),
            }
        }
        self.find_log_starts(outside).await?;
        Ok(pieces)
    }

    fn request(&self, partitions: &[i32]) -> FetchRequest {
        let wanted = |partition: &i32| {
            let lane = self.lanes.get(partition)?;
            let wanted = FetchPartition::default().with_partition(*partition).with_fetch_offset(lane.offset());
            Some(wanted.with_partition_max_bytes(lane.bytes as i32))
        };
        let topic = FetchTopic::default().with_topic_id(self.source.topic.public_id.0);
        FetchRequest::default()
            .with_max_bytes(FETCH_BYTES as i32)
            .with_isolation_level(self.source.is_committed.into())
            .with_topics(vec![topic.with_partitions(partitions.iter().filter_map(wanted).collect())])
    }

    fn accept(&mut self, partition: i32, answer: PartitionData) -> Option<Piece> {
        let batches = answer.records.unwrap_or_default();
        let lane = self.lanes.get_mut(&partition)?;
        // The first batch may still hold records that are deleted.
        lane.log_start = lane.log_start.max(answer.log_start_offset.min(lane.offset()));
        let offsets = lane.accept(&batches)?;
        self.failing.remove(&partition);
        let aborted = answer.aborted_transactions.iter().flatten().map(|it| (it.first_offset, it.producer_id.0));
        Some(Piece { partition, offsets, batches: Some(batches), aborted: aborted.collect() })
    }

    /// Handles partitions that do not have the fetched offset. Usually, retention has deleted it.
    async fn find_log_starts(&mut self, partitions: Vec<i32>) -> Result<(), ApiError> {
        let starts = self.source.list(partitions.clone(), EARLIEST, &mut Reasons::new()).await?;
        for partition in partitions {
            let Some(lane) = self.lanes.get_mut(&partition) else { continue };
            let offset = lane.offset();
            match starts.get(&partition).filter(|(start, _)| *start > offset) {
                Some((start, _)) => lane.log_start = *start,
                None => self.fail(partition, Failure::passing(&format!("the log has no offset {offset}"))),
            }
        }
        Ok(())
    }

    fn fail(&mut self, partition: i32, Failure { reason, is_final }: Failure) {
        let now = self.source.topic.now();
        let (since, next) = self.failing.entry(partition).or_insert((now, now));
        *next = now.after(RETRY);
        if is_final || now.since(*since) >= self.source.patience {
            self.lanes.remove(&partition);
            self.unreachable.insert(partition, reason);
        }
    }
}
