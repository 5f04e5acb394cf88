//! Carries out the effects of the metadata core, which include creating replicas and witnesses (voters without a log).
//!
//! Only this module reads a replica's settings and intended voters from the metadata, both when the replica starts and
//! on every later change. The module runs on a single thread, so a replica never receives metadata updates out of
//! order.
//!
//! A new replica is built on the arbiter of the metadata actor, and then sent to the partition's own arbiter. Later
//! changes for that replica, such as new settings, take the same path, so none can arrive before the replica or out of
//! order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_cluster::calls::RoutedAnswer;
use millrace_cluster::sessions::{SessionsEvent, Subsystem, SubsystemMessage};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_metadata::membership::Feature;
use millrace_raft::Voter;
use millrace_replica::{Core, Replica, ReplicaEvent, ReplicaKind, Witness};
use millrace_storage::Recovery;
use millrace_tier::Outcome;
use millrace_tier::keeper::CallPurpose;
use millrace_types::{Instant, Now, ProducerId, TopicPartition};

use super::apps::{AppInput, HostedApps};
use super::hanging::HostedHanging;
use super::keeper::HostedKeeper;
use super::message::reply;
use super::opened_log::{OpenedLog, configure};
use super::remembered::MaybeForgotten;
use super::seeding::{SeedEvent, Seeding, first_configuration};
use super::unopened::UnopenedLogs;
use super::{
    Address, Host, HostedPartition, JournalWrite, LogToOpen, Message, OpenResult, StoredHardState, SupervisorEvent,
    membership,
};
use crate::call::Answer;
use crate::coordinator::{CoordinatorEvent, CoordinatorId};
use crate::hanging::HangingEvent;
use crate::metadata_core::{MetadataCore, MetadataEffect, MetadataEvent};

/// An input of [`HostedMetadata`].
#[derive(Debug)]
pub enum MetadataInput {
    /// An event for the core.
    Core(MetadataEvent),
    /// Results of [`super::DiskIo::open_logs`].
    Opened(Vec<OpenResult>),
    /// An answer for the search for hanging transactions, which runs beside the core.
    Hanging(RoutedAnswer),
    /// A write has met this producer's transaction, which may have lost its marker.
    ExamineTransaction(TopicPartition, ProducerId),
    /// An input for an application.
    App(AppInput),
    /// The outcome of a call by the keeper of the remote core.
    Keeper(CallPurpose, Outcome),
    /// The end of a step towards the first log of a seeded replica.
    Seed(Box<SeedEvent>),
}

/// Runs the metadata core and carries out its effects.
#[derive(Debug)]
pub struct HostedMetadata {
    core: MetadataCore,
    /// The hard state (vote, epochs) of partitions that are not running. It was read at startup, or kept when a replica
    /// was removed from this broker.
    remembered: BTreeMap<TopicPartition, StoredHardState>,
    maybe_forgotten: MaybeForgotten,
    /// The logs requested since the last `end_turn`. The next `end_turn` opens them together.
    to_open: Vec<LogToOpen>,
    opening: BTreeSet<TopicPartition>,
    /// The partitions in `opening` that were deleted while their logs were being opened. Their files cannot be removed
    /// until the log is open, because log recovery may still write to them.
    deleted: BTreeSet<TopicPartition>,
    /// Journal writes that wait until the previous batch of writes is durable; at most one for each command in
    /// progress.
    to_write: Vec<JournalWrite>,
    /// The number of journal writes in the previous batch that have not completed.
    writing: usize,
    /// Whether a metadata image was published since the last `end_turn`.
    published: bool,
    hanging: HostedHanging,
    keeper: HostedKeeper,
    apps: HostedApps,
    seeding: Seeding,
    unopened: UnopenedLogs,
    /// The deadline of the metadata core. The cores beside it are asked for theirs.
    core_due: Instant,
    /// The time for which the timer of all of them is set.
    timer: Instant,
}

impl HostedMetadata {
    /// Wraps `core`. `remembered` is each partition's state from the write-ahead log. The first event that the host
    /// delivers must be [`MetadataEvent::Start`].
    #[must_use]
    pub fn new(core: MetadataCore, remembered: BTreeMap<TopicPartition, StoredHardState>) -> Self {
        let opening = BTreeSet::new();
        let deleted = BTreeSet::new();
        Self {
            maybe_forgotten: MaybeForgotten::after(core.image()),
            core,
            remembered,
            to_open: Vec::new(),
            opening,
            deleted,
            to_write: Vec::new(),
            writing: 0,
            published: false,
            hanging: HostedHanging::default(),
            keeper: HostedKeeper::default(),
            apps: HostedApps::default(),
            seeding: Seeding::default(),
            unopened: UnopenedLogs::default(),
            core_due: Instant::NEVER,
            timer: Instant::NEVER,
        }
    }

    /// Returns the metadata core.
    #[must_use]
    pub const fn core(&self) -> &MetadataCore {
        &self.core
    }

    /// Returns the partitions whose logs are being opened.
    #[must_use]
    pub const fn opening(&self) -> &BTreeSet<TopicPartition> {
        &self.opening
    }

    /// Passes an event to the core and carries out its effects, or starts the replicas of opened logs.
    pub fn step(&mut self, now: Now, input: MetadataInput, host: &mut impl Host) {
        let (now, doubt) = host.context().front.directory.clock().read(now);
        self.keeper.clock_doubt = doubt;
        match input {
            MetadataInput::Core(event) => {
                self.step_core(now, event, host);
                self.keeper.step(now, None, host);
            }
            MetadataInput::Keeper(duty, outcome) => self.keeper.step(now, Some((duty, outcome)), host),
            MetadataInput::Seed(event) => self.to_open.extend(self.seeding.step(now, *event, self.core.image(), host)),
            MetadataInput::Opened(logs) => {
                for log in logs {
                    self.opened(now, log, host);
                }
            }
            MetadataInput::App(input) => self.apps.step(now, input, host),
            MetadataInput::Hanging(answer) => self.hanging.step(now, HangingEvent::Answer(answer), host),
            MetadataInput::ExamineTransaction(at, id) => self.hanging.step(now, HangingEvent::Examine(at, id), host),
        }
        self.seeding.advance(now, self.core.image(), host);
        while let Some(log) = self.unopened.next(now.instant) {
            self.opening.insert(log.partition);
            self.to_open.push(log);
        }
        let due = self.core_due.min(self.hanging.deadline()).min(self.keeper.deadline()).min(self.seeding.deadline());
        let due = due.min(self.unopened.deadline());
        if std::mem::replace(&mut self.timer, due) != due {
            host.set_timer(Address::Metadata, due);
        }
    }

    fn timer_fired(&mut self, now: Now, host: &mut impl Host) {
        self.timer = Instant::NEVER;
        if self.core_due <= now.instant {
            self.core_due = Instant::NEVER;
        }
        if self.hanging.deadline() <= now.instant {
            self.hanging.step(now, HangingEvent::Timer, host);
        }
    }

    fn step_core(&mut self, now: Now, event: MetadataEvent, host: &mut impl Host) {
        match &event {
            MetadataEvent::Start => self.hanging.start(now, host),
            MetadataEvent::Timer => self.timer_fired(now, host),
            MetadataEvent::Persisted { .. } => self.writing = self.writing.saturating_sub(1),
            MetadataEvent::ReplicaRetired { partition, hard_state } => {
                self.remembered.insert(*partition, StoredHardState::of_retired(hard_state));
            }
            _ => {}
        }
        let vitals = host.context().front.directory.vitals();
        self.core.set_degraded(vitals.drained().into_iter().filter(|id| vitals.is_slow(*id)).collect());
        let mut effects = Vec::new();
        self.core.step(now, event, &mut effects);
        host.context().front.directory.observed().set_halt(self.core.halted());
        if let Some(logs) = self.core.take_unknown_logs() {
            host.context().front.directory.observed().set_unknown_logs(logs);
        }
        for effect in effects {
            self.carry_out(now, effect, host);
        }
    }

    /// Submits the queued journal writes, and starts opening the requested logs.
    pub fn end_turn(&mut self, host: &mut impl Host) {
        if self.writing == 0 && !self.to_write.is_empty() {
            self.writing = self.to_write.len();
            host.write_journal(std::mem::take(&mut self.to_write));
        }
        if !self.to_open.is_empty() {
            host.open_logs(std::mem::take(&mut self.to_open));
        }
        if std::mem::take(&mut self.published) {
            host.image_published();
            let context = host.context();
            if context.has_peers && context.front.directory.image().membership().supports(Feature::DynamicMembership) {
                host.send(Message::Sessions(SessionsEvent::BrokersChanged));
            }
        }
    }

    fn carry_out(&mut self, now: Now, effect: MetadataEffect, host: &mut impl Host) {
        let front = &host.context().front;
        match effect {
            MetadataEffect::Persist { token, records, snapshot } => {
                self.to_write.push(JournalWrite { token, records, snapshot, needs_snapshot: false });
            }
            MetadataEffect::Replace { token, snapshot } => {
                let records = Vec::new();
                let snapshot = Some(snapshot);
                self.to_write.push(JournalWrite { token, records, snapshot, needs_snapshot: true });
            }
            MetadataEffect::SendPeer { to, bytes } => {
                let message = SubsystemMessage { subsystem: Subsystem::Metadata, body: bytes };
                host.send(Message::Sessions(SessionsEvent::SendToSubsystem { to, message }));
            }
            MetadataEffect::Expect(partitions) => front.directory.expect_leaders(now.instant, partitions),
            MetadataEffect::Publish(image) => {
                self.maybe_forgotten.published(&front.directory.image(), &image, host.context().me);
                front.settings.refresh(&image);
                front.quotas.refresh(&image);
                front.directory.publish_image(image);
                self.published = true;
            }
            MetadataEffect::Registered { start } => front.producer_ids.begin_in(self.core.image().cluster_id(), start),
            MetadataEffect::CreateReplica { partition, .. } | MetadataEffect::CreateWitness { partition, .. }
                if self.opening.contains(&partition) =>
            {
                host.started_twice(partition);
            }
            MetadataEffect::CreateReplica { partition, config, voters } => {
                self.opening.insert(partition);
                let remembered = self.maybe_forgotten.doubt(partition, self.remembered.remove(&partition));
                let log = LogToOpen { partition, config: host.log_config(config), voters, remembered };
                let is_older = self.maybe_forgotten.is_older(partition);
                self.to_open.extend(self.seeding.admit(log, is_older, self.core.image(), host));
            }
            MetadataEffect::CreateWitness { partition, voters } => self.start_witness(partition, voters, host),
            MetadataEffect::RetireReplica { partition, retire } => {
                self.send_events(partition, membership::retire(front, partition, retire), host);
            }
            MetadataEffect::RetargetReplica { partition } => {
                self.send_events(partition, membership::retarget(front, partition), host);
            }
            MetadataEffect::ConfigureReplica { partition, config } => {
                self.send_events(partition, configure(front, partition, Box::new(host.log_config(config))), host);
            }
            MetadataEffect::KeepReplica { partition } => {
                tracing::error!(%partition, "the metadata have lost a topic without deleting it; its replica stops and keeps its log");
                if self.forget_failure(partition, host) {
                    host.log_left_unflushed();
                }
                self.send_events(partition, [ReplicaEvent::Stop], host);
            }
            MetadataEffect::DeleteReplica { partition } => self.delete(partition, host),
            MetadataEffect::ForgetTopics(topics) => forget_offsets(&topics, host),
            MetadataEffect::Answer { to, result } => reply(to, Answer::Metadata(result), host),
            MetadataEffect::Timer(at) => self.core_due = at,
        }
    }

    /// Sends events to a replica or witness. Drops them if the partition's log is still being opened, because the
    /// replica will get the current metadata when it starts.
    fn send_events(
        &self,
        partition: TopicPartition,
        events: impl IntoIterator<Item = ReplicaEvent>,
        host: &mut impl Host,
    ) {
        if !self.opening.contains(&partition) {
            for event in events {
                host.send(Message::Replica(partition, event));
            }
        }
    }

    fn delete(&mut self, partition: TopicPartition, host: &mut impl Host) {
        self.remembered.remove(&partition);
        if self.opening.contains(&partition) {
            self.deleted.insert(partition);
        } else {
            self.forget_failure(partition, host);
            host.send(Message::Supervisor(partition, SupervisorEvent::Delete));
        }
    }

    /// Returns whether the log of `partition` had failed to open.
    fn forget_failure(&mut self, partition: TopicPartition, host: &impl Host) -> bool {
        let had_failed = self.unopened.remove(partition);
        if had_failed {
            host.context().front.directory.observed().set_failure(partition, None);
        }
        had_failed
    }

    fn opened(&mut self, now: Now, OpenResult { partition, result }: OpenResult, host: &mut impl Host) {
        self.opening.remove(&partition);
        host.log_opened(
            partition,
            result.as_ref().map(|opened| (&opened.log, &opened.recovery)).map_err(|failed| &failed.1),
        );
        if self.deleted.remove(&partition) {
            drop(result);
            host.replica_start_ended();
            return self.delete(partition, host);
        }
        match result {
            Ok(opened) => {
                if self.forget_failure(partition, host) {
                    tracing::info!(%partition, "the replica has opened again");
                    host.reopened(None, false);
                }
                self.start_replica(opened, host);
            }
            Err(failed) => {
                let (log, failure) = *failed;
                self.unopened.fail(now.instant, log, &failure);
                host.context().front.directory.observed().set_failure(partition, Some(failure));
                host.replica_start_ended();
            }
        }
    }

    fn start_replica(&self, opened: OpenedLog, host: &mut impl Host) {
        let partition = opened.partition;
        let context = host.context();
        let front = Arc::clone(&context.front);
        let Some(mut parts) = opened.into_parts(&front, context.me, context.timing, Arc::clone(&context.send_budget))
        else {
            return host.replica_start_ended();
        };
        log_recovery(partition, &parts.recovery);
        parts.log.set_config(host.log_config(parts.log.config().clone()));
        let hosted = HostedPartition::replica(Replica::new(parts), &front.directory.image());
        host.send(Message::Supervisor(partition, SupervisorEvent::Start(Box::new(hosted))));
        self.send_events(partition, membership::retarget(&front, partition), host);
        self.send_events(partition, membership::retire_unless(&front, partition, ReplicaKind::Replica), host);
    }

    fn start_witness(&mut self, partition: TopicPartition, voters: Vec<Voter>, host: &mut impl Host) {
        let context = host.context();
        if !context.has_peers {
            return tracing::error!(%partition, "cannot start a witness: `peer.listener` is off");
        }
        let hard_state = self.maybe_forgotten.doubt(partition, self.remembered.remove(&partition)).hard_state;
        let timeout = context.front.settings.peer_session_timeout;
        let first = first_configuration(self.core.image(), partition, voters);
        let core = Witness::new(partition, context.me, &hard_state, first, timeout);
        host.send(Message::Supervisor(partition, SupervisorEvent::Start(Box::new(HostedPartition::witness(core)))));
        self.send_events(
            partition,
            membership::retire_unless(&host.context().front, partition, ReplicaKind::Witness),
            host,
        );
    }
}

/// Asks every group coordinator of this broker to delete the committed offsets of deleted topics.
fn forget_offsets(topics: &Arc<BTreeSet<Arc<str>>>, host: &mut impl Host) {
    let image = host.context().front.directory.image();
    let partitions = image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len());
    for number in (0..).take(partitions) {
        host.send(Message::Coordinator(CoordinatorId::Group(number), CoordinatorEvent::Forget(Arc::clone(topics))));
    }
}

fn log_recovery(partition: TopicPartition, recovery: &Recovery) {
    if let Some(tail) = &recovery.truncated {
        tracing::info!(%partition, to = tail.to, bytes = tail.bytes, reason = tail.reason, "truncated an incomplete end of the log");
    }
    if recovery.suffix_lost {
        tracing::warn!(%partition, "acknowledged records may be lost from the end of the recovered log");
    }
    if let Some(corruption) = &recovery.corruption {
        tracing::error!(%partition, "{corruption}");
    }
}
