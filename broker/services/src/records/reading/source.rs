//! Asks the leaders of a topic for offsets, and turns the positions of a query into ranges.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use millrace_host::{EARLIEST, Failure, LATEST, LeaderClient, RetryBudget};
use millrace_types::{ErrorCode, Offset, Timestamp};

use super::cursor::Cursor;
use super::report::Reasons;
use crate::caller_client::CallerClient;
use crate::error::ServiceError;
use crate::records::form::Start;
use crate::records::topic::Topic;

/// How long a leader may take for an answer. A broker that hangs must leave time for the others.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// How long a partition is tried again. That covers an election, and the move of a leader.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The offset and the timestamp of a record, by partition. Both are -1 if there is no such record.
pub(crate) type ListedOffsets = BTreeMap<i32, (Offset, Timestamp)>;

/// A topic to read from.
pub(crate) struct Source {
    pub(crate) topic: Topic,
    /// Whether records of open and aborted transactions are hidden.
    pub(crate) is_committed: bool,
    /// How long a partition is tried again before it counts as unreachable.
    pub(crate) retry_budget: Duration,
}

impl Source {
    pub(crate) const fn new(topic: Topic, is_committed: bool) -> Self {
        Self { topic, is_committed, retry_budget: TIMEOUT }
    }

    pub(super) const fn client(&self) -> CallerClient<'_> {
        CallerClient { caller: &self.topic.caller, timeout: Some(ANSWER_WAIT) }
    }

    /// Words the failure of a partition. The whole request fails if the permission or the topic is gone.
    pub(super) fn reason(&self, failure: &Failure) -> Result<String, ServiceError> {
        if failure.code() == ErrorCode::TopicAuthorizationFailed {
            ServiceError::check(failure.code().code(), None)?;
        }
        self.topic.partitions().map(|_| failure.reason())
    }

    /// Looks up `timestamp`, which may be a special one. Each partition ends up in the result or in `unreachable`.
    pub(crate) async fn list(
        &self,
        partitions: Vec<i32>,
        timestamp: Timestamp,
        unreachable: &mut Reasons,
    ) -> Result<ListedOffsets, ServiceError> {
        let topic = &self.topic;
        let mut listed = ListedOffsets::new();
        let leaders = &|_: &str, partition| Some(topic.at(topic.leader(partition)?));
        let ask = LeaderClient {
            brokers: &self.client(),
            leaders,
            retry_budget: RetryBudget::new(&topic.caller, self.retry_budget),
        };
        let places = Vec::from_iter(partitions.iter().map(|partition| (&*topic.name, *partition)));
        for (partition, answer) in
            partitions.into_iter().zip(ask.list_offsets(&places, timestamp, self.is_committed).await)
        {
            match answer {
                Ok(found) => _ = listed.insert(partition, found),
                Err(failure) => _ = unreachable.insert(partition, self.reason(&failure)?),
            }
        }
        Ok(listed)
    }

    /// Fills in the unknown ranges of `unread` with the offsets from `from` up to `to`, within the log as it is now.
    /// Returns the greatest end offset among these partitions.
    pub(crate) async fn resolve(
        &self,
        unread: &mut BTreeMap<i32, Option<Range<Offset>>>,
        from: Start,
        to: Start,
        unreachable: &mut Reasons,
    ) -> Result<Option<Offset>, ServiceError> {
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
        from: Start,
        to: Start,
    ) -> Result<Reasons, ServiceError> {
        let mut unreachable = Reasons::new();
        let end = self.resolve(&mut cursor.unread, from, to, &mut unreachable).await?;
        if cursor.order.is_some() {
            cursor.unread.retain(|_, range| range.as_ref().is_none_or(|range| !range.is_empty()));
        }
        if !is_new {
            return Ok(unreachable);
        }
        if let (Start::At(offset), Some(end)) = (from, end)
            && offset > end
            && unreachable.is_empty()
        {
            let message = format!("from: offset {offset} is beyond the end, which is {end}; write a time as @{offset}");
            return Err(ServiceError::bad(&message));
        }
        cursor.check_length().map(|()| unreachable).map_err(|reason| ServiceError::bad(&reason))
    }

    /// Returns the offset of `position` in each log, or the nearest one that the log has.
    async fn locate(
        &self,
        logs: &BTreeMap<i32, Range<Offset>>,
        position: Start,
        unreachable: &mut Reasons,
    ) -> Result<BTreeMap<i32, Offset>, ServiceError> {
        let by_time = match position {
            Start::Time(time) => self.list(logs.keys().copied().collect(), time, unreachable).await?,
            _ => ListedOffsets::new(),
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
