//! Asks the leaders of a topic for offsets, and turns the positions of a query into ranges.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use actix_web::ResponseError;
use actix_web::http::StatusCode;
use futures_util::future::join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::protocol::Request;
use millrace_types::{BrokerId, ErrorCode, Offset, Timestamp};

use super::cursor::Cursor;
use super::report::Reasons;
use crate::error::ApiError;
use crate::offsets::{EARLIEST, LATEST};
use crate::records::form::Start;
use crate::records::topic::{NO_LEADER, RETRY, Topic};
use crate::topics::topic_name;

/// How long a leader may take for an answer. A broker that hangs must leave time for the others.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// How long a partition is tried again. That covers an election, and the move of a leader.
const PATIENCE: Duration = Duration::from_secs(1);

/// The most lookups by time in one request. They read batches, and an arbiter serves a request without a pause.
const TIMES_MAX: usize = 128;

/// The offset and the timestamp of a record, by partition. Both are -1 if there is no such record.
pub(crate) type Listed = BTreeMap<i32, (Offset, Timestamp)>;

/// A topic to read from.
pub(crate) struct Source {
    pub(crate) topic: Topic,
    /// Whether records of open and aborted transactions are hidden.
    pub(crate) is_committed: bool,
    /// How long a partition is tried again before it counts as unreachable.
    pub(crate) patience: Duration,
}

/// The reason why a partition has given no answer.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether another attempt would only waste time.
    pub(super) is_final: bool,
}

impl Failure {
    pub(super) fn passing(reason: &str) -> Self {
        Self { reason: reason.to_owned(), is_final: false }
    }
}

impl Source {
    pub(crate) const fn new(topic: Topic, is_committed: bool) -> Self {
        Self { topic, is_committed, patience: PATIENCE }
    }

    pub(super) async fn ask<R: Request>(
        &self,
        to: BrokerId,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        match tokio::time::timeout(ANSWER_WAIT, self.topic.caller.ask(to, request, version)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => {
                let is_final = error.status_code() != StatusCode::SERVICE_UNAVAILABLE;
                Err(Failure { reason: error.message().to_owned(), is_final })
            }
            Err(_) => {
                let reason = format!("broker {to} has not answered within {} s", ANSWER_WAIT.as_secs());
                Err(Failure { reason, is_final: true })
            }
        }
    }

    /// Interprets a partition's error code. The whole request fails if the permission or the topic is gone.
    pub(super) fn failure(&self, code: i16) -> Result<Failure, ApiError> {
        let error = ErrorCode::from_code(code);
        if error == ErrorCode::TopicAuthorizationFailed {
            ApiError::check(code, None)?;
        }
        self.topic.partitions().map(|_| Failure::passing(error.message()))
    }

    /// Looks up `timestamp`, which may be a special one. Each partition ends up in the result or in `unreachable`.
    pub(crate) async fn list(
        &self,
        mut partitions: Vec<i32>,
        timestamp: Timestamp,
        unreachable: &mut Reasons,
    ) -> Result<Listed, ApiError> {
        let (mut listed, deadline) = (Listed::new(), self.topic.now().after(self.patience));
        loop {
            let mut failures = BTreeMap::new();
            let mut by_leader: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
            for partition in partitions.drain(..) {
                match self.topic.leader(partition) {
                    Some(leader) => by_leader.entry(leader).or_default().push(partition),
                    None => _ = failures.insert(partition, Failure::passing(NO_LEADER)),
                }
            }
            let asked = by_leader.iter().map(|(leader, partitions)| self.list_at(*leader, partitions, timestamp));
            for answer in join_all(asked).await {
                let (found, failed) = answer?;
                listed.extend(found);
                failures.extend(failed);
            }
            for (partition, Failure { reason, is_final }) in failures {
                if is_final || self.topic.now() >= deadline {
                    unreachable.insert(partition, reason);
                } else {
                    partitions.push(partition);
                }
            }
            if partitions.is_empty() {
                return Ok(listed);
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn list_at(
        &self,
        leader: BrokerId,
        partitions: &[i32],
        timestamp: Timestamp,
    ) -> Result<(Listed, BTreeMap<i32, Failure>), ApiError> {
        let (mut listed, mut failures) = (Listed::new(), BTreeMap::new());
        let mut of_the_rest = Failure::passing("the leader's answer lacks the partition");
        let wanted =
            |number: &i32| ListOffsetsPartition::default().with_partition_index(*number).with_timestamp(timestamp);
        for some in partitions.chunks(if matches!(timestamp, EARLIEST | LATEST) { usize::MAX } else { TIMES_MAX }) {
            let topic = ListOffsetsTopic::default().with_name(topic_name(&self.topic.name));
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_isolation_level(self.is_committed.into())
                .with_topics(vec![topic.with_partitions(some.iter().map(wanted).collect())]);
            let response = match self.ask(leader, &request, 7).await {
                Ok(response) => response,
                Err(failure) => {
                    of_the_rest = failure;
                    break;
                }
            };
            for one in response.topics.iter().flat_map(|topic| &topic.partitions) {
                match one.error_code {
                    0 => _ = listed.insert(one.partition_index, (one.offset, one.timestamp)),
                    code => _ = failures.insert(one.partition_index, self.failure(code)?),
                }
            }
        }
        for partition in partitions.iter().filter(|partition| !listed.contains_key(*partition)) {
            failures.entry(*partition).or_insert_with(|| of_the_rest.clone());
        }
        Ok((listed, failures))
    }

    /// Fills in the unknown ranges of `unread` with the offsets from `from` up to `to`, within the log as it is now.
    /// Returns the greatest end offset among these partitions.
    pub(crate) async fn resolve(
        &self,
        unread: &mut BTreeMap<i32, Option<Range<Offset>>>,
        (from, to): (Start, Start),
        unreachable: &mut Reasons,
    ) -> Result<Option<Offset>, ApiError> {
        let unknown = unread.iter().filter(|(_, range)| range.is_none()).map(|(partition, _)| *partition).collect();
        let ends = self.list(unknown, LATEST, unreachable).await?;
        let firsts = self.list(ends.keys().copied().collect(), EARLIEST, unreachable).await?;
        let log = |(partition, (first, _)): (i32, (Offset, Timestamp))| {
            ends.get(&partition).map(|(end, _)| (partition, first..first.max(*end)))
        };
        let mut logs: BTreeMap<i32, Range<Offset>> = firsts.into_iter().filter_map(log).collect();
        let starts = self.locate(&logs, from, unreachable).await?;
        logs.retain(|partition, _| starts.contains_key(partition));
        for (partition, end) in self.locate(&logs, to, unreachable).await? {
            unread.insert(partition, starts.get(&partition).map(|start| *start..end.max(*start)));
        }
        Ok(ends.values().map(|(end, _)| *end).max())
    }

    /// Like [`Self::resolve`], for the start of a request. A new cursor is checked as well.
    pub(crate) async fn begin(
        &self,
        cursor: &mut Cursor,
        is_new: bool,
        between: (Start, Start),
    ) -> Result<Reasons, ApiError> {
        let mut unreachable = Reasons::new();
        let end = self.resolve(&mut cursor.unread, between, &mut unreachable).await?;
        if cursor.order.is_some() {
            cursor.unread.retain(|_, range| range.as_ref().is_none_or(|range| !range.is_empty()));
        }
        if !is_new {
            return Ok(unreachable);
        }
        if let (Start::At(offset), Some(end)) = (between.0, end)
            && offset > end
            && unreachable.is_empty()
        {
            let message = format!("from: offset {offset} is beyond the end, which is {end}; write a time as @{offset}");
            return Err(ApiError::bad(&message));
        }
        cursor.check_length().map(|()| unreachable).map_err(|reason| ApiError::bad(&reason))
    }

    /// Returns the offset of `position` in each log, or the nearest one that the log has.
    async fn locate(
        &self,
        logs: &BTreeMap<i32, Range<Offset>>,
        position: Start,
        unreachable: &mut Reasons,
    ) -> Result<BTreeMap<i32, Offset>, ApiError> {
        let by_time = match position {
            Start::Time(time) => self.list(logs.keys().copied().collect(), time, unreachable).await?,
            _ => Listed::new(),
        };
        let locate = |(partition, log): (&i32, &Range<Offset>)| {
            let offset = match position {
                Start::Beginning => log.start,
                Start::End => log.end,
                Start::At(offset) => offset,
                Start::Last(count) => log.end.saturating_sub(count),
                Start::Time(_) => Some(by_time.get(partition)?.0).filter(|offset| *offset >= 0).unwrap_or(log.end),
            };
            Some((*partition, offset.clamp(log.start, log.end)))
        };
        Ok(logs.iter().filter_map(locate).collect())
    }
}
