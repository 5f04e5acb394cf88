//! Finds what holds a consumer up, and how far it is behind. The host calls this about once a second.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, Instant, Offset};

use super::group::Phase;
use super::reader::Reader;
use super::{ConsumerCore, LookupPurpose, Selection};
use crate::config::Isolation;
use crate::core::lookup::{LookupOperation, locate};
use crate::error::{ClientError, Result};
use crate::model::{FoundOffset, OffsetSpec, TopicPartition};

/// A rebalance or a transaction that takes longer than this counts as trouble.
const USUAL_WAIT: Duration = Duration::from_secs(5);

/// The time between two lookups of the ends of partitions that are not fetched.
const END_INTERVAL: Duration = Duration::from_secs(3);

/// The time between two comparisons of the lag.
const LAG_INTERVAL: Duration = Duration::from_secs(5);

/// A consumer falls behind if its lag has grown in this many comparisons in a row.
const LAG_RISES: u32 = 3;

/// Partitions reach a new member within two of Kafka's heartbeat intervals and a drain timeout.
const ASSIGNMENT_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(super) struct Observations {
    joining_since: Option<Instant>,
    /// Since when a member has had no partition, and whether that is reported.
    unassigned: Option<(Instant, bool)>,
    next_end_lookup: Instant,
    /// The time and the result of the last comparison, and the number of rises in a row.
    lag: (Instant, Offset, u32),
}

impl ConsumerCore {
    /// Returns what keeps the consumer from reading at present, although no poll returns it.
    pub(crate) fn trouble(&mut self, now: Instant) -> Option<ClientError> {
        if self.selection == Selection::Nothing || self.closed {
            return None;
        }
        let of_group = self.group_trouble(now);
        let subscribed = if let Selection::Topics(topics) = &self.selection { topics.as_slice() } else { &[] };
        let topics = subscribed.iter().chain(self.readers.keys().map(|partition| &partition.topic));
        let mut active = self.readers.iter().filter(|(_, reader)| !reader.paused);
        self.cluster
            .trouble(now, topics)
            .or(of_group)
            .or_else(|| active.find_map(|(partition, reader)| self.partition_trouble(now, partition, reader)))
    }

    fn group_trouble(&mut self, now: Instant) -> Option<ClientError> {
        let group = self.group.as_ref()?;
        let is_joining = matches!(group.phase, Phase::Joining(_) | Phase::Planning(..) | Phase::Syncing(_));
        let since = &mut self.observations.joining_since;
        *since = is_joining.then(|| since.unwrap_or(now));
        let is_late = since.is_some_and(|since| now.since(since) >= USUAL_WAIT);
        let message = Some("the rebalance waits for another member of the group");
        let late = is_late.then(|| ClientError::broker_with("JoinGroup", ErrorCode::RebalanceInProgress, message));
        let needs_coordinator = is_joining || group.needs_heartbeats() || !self.commits.is_empty();
        needs_coordinator.then(|| self.cluster.coordinator_error()).flatten().or(late)
    }

    fn partition_trouble(&self, now: Instant, partition: &TopicPartition, reader: &Reader) -> Option<ClientError> {
        let (stable, since) = reader.last_stable;
        let is_blocked = self.config.isolation == Isolation::ReadCommitted
            && (0..reader.high_watermark).contains(&stable)
            && reader.position >= stable
            && reader.fetching.is_some()
            && now.since(since) >= USUAL_WAIT;
        if is_blocked {
            let message = format!("an open transaction holds back {partition} from offset {stable}");
            return Some(ClientError::Broker {
                api: "Fetch",
                code: ErrorCode::None,
                message: Some(Arc::from(message)),
            });
        }
        let missing = locate(&self.cluster, partition, true).err();
        missing.or_else(|| self.cluster.leader_error(&partition.topic, partition.partition))
    }

    /// Warns of a member that gets no partitions, and of a lag that keeps growing.
    pub(crate) fn report_progress(&mut self, now: Instant) {
        let group = self.config.group_id.as_deref().unwrap_or_default();
        let is_stable = self.group.as_ref().is_some_and(|group| matches!(group.phase, Phase::Stable));
        if !self.readers.is_empty() || self.selection == Selection::Nothing {
            self.observations.unassigned = None;
        } else if is_stable {
            let (since, is_reported) = self.observations.unassigned.get_or_insert((now, false));
            if now.since(*since) >= ASSIGNMENT_WAIT && !std::mem::replace(is_reported, true) {
                tracing::warn!(group, "this member has no partition: its topics are missing, or others have them all");
            }
        }
        let (compared_at, former, rises) = self.observations.lag;
        if now.since(compared_at) < LAG_INTERVAL {
            return;
        }
        let lag: Offset = self.lags().map(|(_, lag)| lag).sum();
        let is_large = usize::try_from(lag).is_ok_and(|lag| lag > self.config.max_poll_records);
        let rises = if is_large && lag > former { rises + 1 } else { 0 };
        // Each repetition waits twice as long as the one before.
        if rises.is_multiple_of(LAG_RISES) && (rises / LAG_RISES).is_power_of_two() {
            tracing::warn!(group, lag, "the consumer falls behind");
        }
        self.observations.lag = (now, lag, rises);
    }

    /// Asks for the high watermarks that no fetch brings, since their partitions are full or paused.
    pub(crate) fn look_up_ends(&mut self, now: Instant) {
        if now < self.observations.next_end_lookup {
            return;
        }
        let unfetched = self.readers.iter().filter(|(_, reader)| reader.has_position() && self.is_unfetched(reader));
        let latest = LookupOperation::Offset(OffsetSpec::Latest.wire());
        let asks: Vec<_> = unfetched.map(|(partition, _)| (partition.clone(), latest)).collect();
        if !asks.is_empty() {
            let next = now.after(END_INTERVAL);
            self.observations.next_end_lookup = next;
            let id = self.lookups.begin(&self.cluster, asks, Isolation::ReadUncommitted, next);
            self.purposes.insert(id, LookupPurpose::End);
        }
    }

    fn is_unfetched(&self, reader: &Reader) -> bool {
        reader.paused || reader.is_full(&self.config) || self.readers.is_full()
    }

    /// Takes a result of [`Self::look_up_ends`]. After an error, the next lookup tries again.
    pub(super) fn end_found(&mut self, partition: &TopicPartition, found: Result<FoundOffset>) {
        if let (Some(entry), Ok(found)) = (self.readers.known(partition), found) {
            entry.reader.high_watermark = entry.reader.high_watermark.max(found.offset);
        }
    }
}
