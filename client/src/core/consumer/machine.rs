//! The consumer's state machine: its state, the methods that the application calls, and the `advance` step that drives
//! it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Instant, Now, Offset};

use super::commits::Commits;
use super::group::Group;
use super::reader::{Reader, Stage};
use super::readers::Readers;
use super::reports::Reports;
use super::seen::TopicsSeen;
use super::session::Session;
use super::trouble::Observations;
use super::{ConsumerEvent, Counts, LookupPurpose, Selection};
use crate::config::ConsumerConfig;
use crate::core::call::{CallId, Calls};
use crate::core::lookup::{LookupId, LookupOperation, Lookups};
use crate::core::{Cluster, Machine, Random};
use crate::error::{ClientError, Result};
use crate::model::{OffsetSpec, TopicPartition};

/// The consumer.
#[derive(Debug)]
pub struct ConsumerCore {
    pub(super) config: ConsumerConfig,
    pub(super) cluster: Cluster,
    pub(super) calls: Calls,
    pub(super) lookups: Lookups,
    pub(super) selection: Selection,
    pub(super) readers: Readers,
    /// Partitions whose start position is not looked up yet, at the application's request. `hold` adds a partition, and
    /// `release` removes it.
    pub(super) held: BTreeSet<TopicPartition>,
    /// Start offsets that the application has passed to `release`. Each applies if the group has no committed offset.
    pub(super) fallbacks: BTreeMap<TopicPartition, Offset>,
    pub(super) topics_seen: TopicsSeen,
    /// The fetch sessions by broker.
    pub(super) sessions: BTreeMap<i32, Session>,
    /// The version of `readers` whose slots the sessions have.
    pub(super) sessions_version: u64,
    pub(super) purposes: BTreeMap<LookupId, LookupPurpose>,
    pub(super) committed_call: Option<(CallId, Vec<TopicPartition>)>,
    pub(super) group: Option<Group>,
    pub(super) errors: VecDeque<ClientError>,
    pub(super) commits: Commits,
    /// Lookups of committed offsets that the application has requested.
    pub(super) committed_lookups: BTreeSet<CallId>,
    pub(super) next_commit: Instant,
    /// Set while the consumer is leaving: the time until which it waits for its pending commits.
    pub(super) leaving: Option<Instant>,
    /// Whether the consumer has stopped reading, and is about to leave.
    pub(super) is_stopping: bool,
    /// Whether the application has dropped the consumer, and may not have processed the records of its last poll.
    pub(super) is_dropped: bool,
    /// The partitions of a membership that has ended with an error, until the application is told.
    pub(super) lost: Vec<TopicPartition>,
    /// How long a partition that is given up waits for its unfinished records.
    pub(crate) drain_timeout: Duration,
    /// The number of records since the last poll began.
    pub(super) returned: usize,
    pub(crate) counts: Counts,
    pub(super) reports: Reports,
    pub(super) observations: Observations,
    /// Whether the application hears of revocations.
    pub(crate) has_listener: bool,
    /// Whether the application has asked for the offsets of a transaction. That ends automatic commits.
    pub(super) is_transactional: bool,
    pub(super) metadata_version: u64,
    pub(super) changed: bool,
    pub(super) closed: bool,
    pub(super) events: VecDeque<ConsumerEvent>,
}

impl ConsumerCore {
    /// Creates a consumer with this configuration.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ConsumerConfig, random: Random) -> Result<Self> {
        config.validate()?;
        let group = config.group_id.as_deref().map(|id| Group::new(Arc::from(id)));
        let mut cluster = Cluster::new(config.client.clone(), random, 100, config.allow_auto_create_topics);
        cluster.metadata.keep_idle = true;
        Ok(Self {
            cluster,
            calls: Calls::default(),
            lookups: Lookups::default(),
            selection: Selection::Nothing,
            readers: Readers::new(config.prefetch_max_bytes),
            held: BTreeSet::new(),
            fallbacks: BTreeMap::new(),
            topics_seen: TopicsSeen::default(),
            sessions: BTreeMap::new(),
            sessions_version: 0,
            purposes: BTreeMap::new(),
            committed_call: None,
            group,
            errors: VecDeque::new(),
            commits: Commits::default(),
            committed_lookups: BTreeSet::new(),
            next_commit: Instant::NEVER,
            leaving: None,
            is_stopping: false,
            is_dropped: false,
            lost: Vec::new(),
            drain_timeout: crate::config::DRAIN_TIMEOUT.min(config.max_poll_interval / 3),
            returned: 0,
            counts: Counts::default(),
            reports: Reports::default(),
            observations: Observations::default(),
            has_listener: true,
            is_transactional: false,
            metadata_version: 0,
            changed: false,
            closed: false,
            events: VecDeque::new(),
            config,
        })
    }

    /// Assigns these partitions manually, without a group rebalance.
    ///
    /// # Errors
    /// The consumer is subscribed.
    pub fn assign(&mut self, now: Now, partitions: &[TopicPartition]) -> Result<()> {
        if self.is_leaving() {
            // Finish leaving now. If leaving completed later, it would remove the newly assigned partitions too.
            self.leave_at_once(now.instant);
        }
        if matches!(self.selection, Selection::Topics(_)) {
            return Err(ClientError::State { reason: "unsubscribe before partitions are assigned" });
        }
        self.selection = Selection::Partitions;
        let kept: BTreeSet<&TopicPartition> = partitions.iter().collect();
        self.readers.retain(|entry| kept.contains(&entry.partition));
        self.readers.add(partitions.to_vec());
        self.changed = true;
        self.next_commit = now.instant.after(self.config.auto_commit_interval);
        let topics: Vec<Arc<str>> = partitions.iter().map(|partition| Arc::clone(&partition.topic)).collect();
        self.topics_seen.keep(&topics);
        self.cluster.metadata.want_only(now.instant, topics);
        Ok(())
    }

    /// Subscribes to `topics`. The consumer joins the group at the next poll.
    ///
    /// # Errors
    /// The consumer has no group id, or has manually assigned partitions.
    pub fn subscribe(&mut self, now: Now, topics: &[&str]) -> Result<()> {
        if self.group.is_none() {
            return Err(ClientError::State { reason: "subscribing needs a group_id" });
        }
        if self.is_stopping {
            self.leave_at_once(now.instant);
        }
        if self.selection == Selection::Partitions && !self.readers.is_empty() {
            return Err(ClientError::State { reason: "give up the assigned partitions before subscribing" });
        }
        let mut topics: Vec<Arc<str>> = topics.iter().map(|topic| Arc::from(*topic)).collect();
        topics.sort();
        topics.dedup();
        self.cancel_leaving();
        if let Some(group) = &mut self.group {
            group.subscribed(now.instant);
        }
        self.next_commit = now.instant.after(self.config.auto_commit_interval);
        self.topics_seen.keep(&topics);
        self.cluster.metadata.want_only(now.instant, topics.iter().cloned());
        self.selection = Selection::Topics(topics);
        self.set_pattern(now.instant, None);
        self.changed = true;
        Ok(())
    }

    pub(crate) fn assigned_count(&self) -> usize {
        self.readers.len()
    }

    /// The partitions that this consumer reads, sorted.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.readers.keys().cloned().collect()
    }

    /// Seeks the partition to `offset`.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn seek(&mut self, partition: &TopicPartition, offset: Offset) -> Result<()> {
        self.reader(partition)?.start_at(offset.max(0), -1);
        self.forget_abandoned(partition);
        Ok(())
    }

    /// Seeks the partition to the offset that `spec` resolves to.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn seek_to(&mut self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        self.reader(partition)?.find(Stage::Reset(spec, None));
        self.forget_abandoned(partition);
        Ok(())
    }

    /// Stops or resumes the fetching of a partition.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn pause(&mut self, partition: &TopicPartition, paused: bool) -> Result<()> {
        match self.readers.parked.get_mut(partition).filter(|entry| entry.reader.paused) {
            Some(entry) => entry.reader.paused = paused,
            None => self.reader(partition)?.paused = paused,
        }
        self.changed = true;
        Ok(())
    }

    /// The offset of the next record that a poll returns. `None` while it is unknown.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer, or it has no valid position and `offset_reset` is `None`.
    pub fn position(&mut self, partition: &TopicPartition) -> Result<Option<Offset>> {
        let reader = self.reader(partition)?;
        match &reader.stage {
            Stage::Reading | Stage::Validating(_) => Ok(Some(reader.position)),
            Stage::Failed(error) => Err(error.clone()),
            Stage::Committed | Stage::Reset(..) => self.barrier(partition).map_or(Ok(None), Err),
        }
    }

    /// The high watermarks from the last fetch responses.
    #[must_use]
    pub fn high_watermarks(&self) -> BTreeMap<TopicPartition, Offset> {
        let known = self.readers.iter().filter(|(_, reader)| reader.high_watermark >= 0);
        known.map(|(partition, reader)| (partition.clone(), reader.high_watermark)).collect()
    }

    /// The number of records of each partition from the first that is not returned or not done.
    pub(crate) fn lags(&self) -> impl Iterator<Item = (&TopicPartition, Offset)> {
        let known = self.readers.iter().filter(|(_, reader)| reader.high_watermark >= 0 && reader.has_position());
        known.map(|(partition, reader)| {
            let (offset, _) = reader.receipts.limit((reader.position, reader.leader_epoch));
            (partition, reader.high_watermark.saturating_sub(offset).max(0))
        })
    }

    /// Begins to look up offsets for the application.
    pub fn look_up_offsets(&mut self, now: Now, specs: &BTreeMap<TopicPartition, OffsetSpec>) -> LookupId {
        let asks = specs.iter().map(|(partition, spec)| (partition.clone(), LookupOperation::Offset(spec.wire())));
        let deadline = now.instant.after(self.config.client.api_timeout);
        self.lookups.begin(&self.cluster, asks, self.config.isolation, deadline)
    }

    /// Closes the connections.
    pub fn close(&mut self, now: Now) {
        self.closed = true;
        self.changed = true;
        self.readers.clear();
        self.cluster.stop(now.instant);
        self.end_commits(&ClientError::Closed);
    }

    /// Records how many partitions each of this consumer's topics has when the consumer first sees it. That way the
    /// consumer can recognise partitions that are added later.
    fn count_partitions(&mut self) {
        let metadata = &self.cluster.metadata;
        if let Selection::Topics(topics) = &self.selection {
            self.topics_seen.look(topics.iter().cloned(), metadata);
        }
        self.topics_seen.look(self.readers.keys().map(|partition| Arc::clone(&partition.topic)), metadata);
    }

    /// Why a partition cannot be read, if known: no broker is reachable, or the partition has no usable leader.
    pub(crate) fn obstacle(&self, partition: &TopicPartition) -> Option<ClientError> {
        let leader_error = self.cluster.leader_error(&partition.topic, partition.partition);
        self.cluster.problem().or(leader_error)
    }

    fn reader(&mut self, partition: &TopicPartition) -> Result<&mut Reader> {
        let entry = match self.readers.slot(partition) {
            Some(slot) => self.readers.at_mut(slot),
            None => self.readers.parked.get_mut(partition).filter(|entry| entry.may_return),
        };
        entry.map(|entry| &mut entry.reader).ok_or_else(|| ClientError::NotAssigned {
            topic: Arc::clone(&partition.topic),
            partition: partition.partition,
        })
    }
}

impl Machine for ConsumerCore {
    type Event = ConsumerEvent;

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn advance(&mut self, now: Now) {
        let instant = now.instant;
        self.report_refusals();
        loop {
            self.cluster.advance(instant);
            self.lookups.advance(instant, &mut self.cluster);
            self.calls.advance(instant, &mut self.cluster);
            let Some(answer) = self.cluster.poll_answer() else { break };
            let id = answer.id;
            let Some(result) = self.calls.answered(instant, &mut self.cluster, id, answer.result) else { continue };
            let Some(result) = self.lookups.answered(instant, &mut self.cluster, id, result) else { continue };
            let Some(result) = self.group_answered(instant, id, result) else { continue };
            self.fetch_answered(instant, id, result);
        }
        while let Some((id, result)) = self.calls.poll() {
            if let Some(result) = self.own_call(instant, id, result) {
                self.committed_lookup_answered(id, result);
            }
        }
        while let Some((id, told)) = self.lookups.poll() {
            match self.purposes.remove(&id) {
                Some(purpose) => self.looked_up(instant, id, purpose, told),
                None => self.events.push_back(ConsumerEvent::Found(id, told)),
            }
        }
        if self.cluster.metadata.version != self.metadata_version {
            self.metadata_version = self.cluster.metadata.version;
            self.count_partitions();
            self.check_topics();
            self.report_denied_topics();
            self.readers.for_each(|_| ());
        }
        self.abandon_moved();
        self.report_stalls(instant);
        self.group_advance(instant);
        self.locate(instant);
        self.fetch(instant);
        if self.is_all_processed() {
            self.auto_commit(instant);
        }
        self.send_commit(instant);
        self.leave_when_committed(instant);
        self.calls.advance(instant, &mut self.cluster);
        self.lookups.advance(instant, &mut self.cluster);
        self.cluster.advance(instant);
        if std::mem::take(&mut self.changed) {
            self.events.push_back(ConsumerEvent::Changed);
        }
    }

    fn deadline(&self, now: Now) -> Instant {
        let calls = self.calls.deadline().min(self.commits.deadline()).min(self.auto_commit_deadline());
        let leaving = self.leaving.unwrap_or(Instant::NEVER);
        let own = [leaving, calls, self.lookups.deadline(now.instant), self.group_deadline(now.instant)];
        own.into_iter().fold(self.cluster.deadline(now.instant).min(self.readers.deadline()), Instant::min)
    }

    fn poll_event(&mut self) -> Option<ConsumerEvent> {
        self.events.pop_front()
    }
}
