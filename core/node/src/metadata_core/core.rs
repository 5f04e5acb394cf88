//! The metadata core: it drives the metadata log, and keeps this broker's replicas in line with it.
//!
//! A change is published and answered only once its entry is durable on this broker. The answer also waits, for a
//! limited time, until the other reachable brokers have the entry and any new partitions have leaders. The client can
//! then use its change immediately, through any broker.

mod found;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::config::BrokerConfig;
use millrace_metadata::log::{Effect, Event, Log, LogOptions, Members, Message, Settings};
use millrace_metadata::security::InitialUsers;
use millrace_metadata::{
    Broker, Command, CommandResult, Entry, FinishReassignment, Image, LocalState, Proposer, Replay, ReplayError,
};
use millrace_mutation::mutation;
use millrace_replica::{Core, ReplicaKind, ReplyTo};
use millrace_storage::DiskError;
use millrace_types::{BrokerId, Instant, Now, TopicPartition};

use super::event::{MetadataEffect, MetadataEvent};
use super::initial_users::PendingUsers;
use super::leaders::AwaitingLeaders;
use super::retiring::RetiringReplicas;
use super::spread::{AwaitingPropagation, Requester};
use super::unknown::UnknownLogs;
use super::{news, replicas};

/// The maximum number of commands that wait to be decided; further ones are answered `REQUEST_TIMED_OUT`, which clients
/// retry.
pub const MAX_QUEUED: usize = 4_096;

/// The options for creating a metadata core.
#[derive(Debug)]
pub struct MetadataOptions {
    /// Id of the cluster to create if the journal is empty.
    pub cluster_id: String,
    /// This broker's registration.
    pub broker: Broker,
    /// The brokers of the cluster.
    pub members: Members,
    /// The configuration that this broker's process started with.
    pub config: BrokerConfig,
    /// Timeouts and limits of the metadata log. The queue limit is always [`MAX_QUEUED`].
    pub log: Settings,
    /// 128 random bits, drawn at each start, for topic ids.
    pub seed: u128,
}

/// One broker's copy of the metadata log, and the commands that wait for their results.
#[derive(Debug)]
pub struct MetadataCore {
    log: Log,
    broker: BrokerId,
    /// Whether the journal had chosen another broker's registration at the start.
    has_others: bool,
    /// Whether the cluster has no other broker.
    alone: bool,
    /// The published metadata image. It reflects only durable entries.
    image: Arc<Image>,
    /// The calls that wait for an answer, keyed by ticket: the number under which the metadata log knows the command.
    asked: BTreeMap<u64, Requester>,
    next_ticket: u64,
    /// Whether [`MetadataEffect::Registered`] was sent.
    registered: bool,
    /// Whether the core has published its first image and started this broker's replicas.
    serving: bool,
    /// The answers that are held back until the other reachable brokers have applied their change.
    spread: AwaitingPropagation,
    /// The answers that are then held back until the partitions that their command created have leaders.
    awaited: AwaitingLeaders,
    /// Newly created local replicas that have no leader yet. When the core holds back the answer to the command that
    /// created a partition, it moves the partition from here to `awaited`.
    fresh: BTreeSet<TopicPartition>,
    /// Replicas and witnesses that the metadata no longer assign to this broker.
    retiring: RetiringReplicas,
    /// The local logs whose partition the metadata neither list nor have deleted. They stay on the disk.
    unknown: UnknownLogs,
    /// The partition of each pending `FinishReassignment` command, by the command's ticket.
    finishing: BTreeMap<u64, TopicPartition>,
    initial_users: PendingUsers,
    /// The time of the latest `Timer` effect.
    timer: Instant,
}

impl MetadataCore {
    /// Creates the core by replaying the journal's `records`, which begin with the snapshot.
    ///
    /// # Errors
    /// When the journal cannot be replayed; the broker must not start then.
    pub fn new(options: MetadataOptions, records: &[Bytes]) -> Result<Self, ReplayError> {
        let MetadataOptions { cluster_id, broker, members, config, log, seed } = options;
        let mut replay =
            Replay::new(LocalState { broker: Some(broker.id), config, release_level: broker.feature_level });
        for record in records {
            replay.feed(record)?;
        }
        let restored = replay.restore_for(&cluster_id, &broker)?;
        let settings = Settings { max_queued: MAX_QUEUED, ..log };
        let has_others = restored.chosen().brokers().keys().any(|id| *id != broker.id);
        Ok(Self {
            broker: broker.id,
            has_others,
            alone: members.is_alone() && !has_others,
            image: Arc::new(restored.image.clone()),
            log: Log::new(LogOptions { cluster_id, broker, members, settings, seed }, restored),
            asked: BTreeMap::new(),
            next_ticket: 0,
            registered: false,
            serving: false,
            spread: AwaitingPropagation::default(),
            awaited: AwaitingLeaders::default(),
            fresh: BTreeSet::new(),
            retiring: RetiringReplicas::default(),
            unknown: UnknownLogs::default(),
            finishing: BTreeMap::new(),
            initial_users: PendingUsers::default(),
            timer: Instant::NEVER,
        })
    }

    /// Adds replicas and witnesses that have state in the write-ahead log, but that the metadata no longer assigns to
    /// this broker. They run until they have left their Raft groups.
    #[must_use]
    pub fn with_left_behind(mut self, left: impl IntoIterator<Item = (TopicPartition, ReplicaKind)>) -> Self {
        self.retiring = RetiringReplicas::left_behind(left);
        self
    }

    /// Adds the users that the core creates if the cluster has none.
    #[must_use]
    pub fn with_initial_users(mut self, users: Option<InitialUsers>) -> Self {
        self.initial_users = PendingUsers::new(users);
        self
    }

    /// Names the brokers with a degraded disk or link. Answers do not wait until these have applied a change.
    pub fn set_degraded(&mut self, brokers: Vec<BrokerId>) {
        self.log.set_degraded(brokers);
    }

    /// Returns the latest durable metadata image.
    #[must_use]
    pub const fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// Whether the journal had chosen another broker's registration at the start. The image may not have it yet.
    #[must_use]
    pub const fn started_with_others(&self) -> bool {
        self.has_others
    }

    /// Whether the metadata log has failed and accepts no changes until the process restarts.
    #[must_use]
    pub const fn is_poisoned(&self) -> bool {
        self.log.halted().is_some()
    }

    /// Whether the data directory is restored, and the cluster has not registered it since.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.log.is_restored()
    }

    /// The reason why the metadata log has stopped, if it has.
    #[must_use]
    pub const fn halted(&self) -> Option<&millrace_metadata::log::HaltReason> {
        self.log.halted()
    }

    /// Returns the number of commands that wait to be decided; [`MAX_QUEUED`] bounds it.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.log.queued()
    }

    /// Passes one event to the metadata log and handles the resulting effects.
    fn run(&mut self, now: Now, event: Event, out: &mut Vec<MetadataEffect>) {
        let mut effects = Vec::new();
        self.log.step(now.instant, event, &mut effects);
        // Always empty, except in the mutation test that reports writes as durable before they are.
        let mut premature_tokens = Vec::new();
        for effect in effects {
            match effect {
                Effect::Persist { token, records, snapshot } => {
                    premature_tokens.extend(counts_at_once().then_some(token));
                    out.push(MetadataEffect::Persist { token, records: bytes(records), snapshot: snapshot.map(bytes) });
                }
                Effect::Replace { token, snapshot } => {
                    out.push(MetadataEffect::Replace { token, snapshot: bytes(snapshot) });
                }
                Effect::Send { to, message } => {
                    out.push(MetadataEffect::SendPeer { to, bytes: Bytes::from(message.encode()) });
                }
                Effect::Applied { image, entries } => self.applied(image, Some(&entries), out),
                Effect::Replaced { image } => self.applied(image, None, out),
                Effect::Answer { ticket, epoch, result } => self.answered(now, ticket, epoch, result, out),
                Effect::Halted(reason) => {
                    tracing::error!(%reason, "the metadata log has stopped and accepts no further change")
                }
            }
        }
        for token in premature_tokens {
            self.run(now, Event::Persisted { token }, out);
        }
    }

    /// Publishes the durable metadata image. The first call also creates all local replicas.
    fn serve(&mut self, out: &mut Vec<MetadataEffect>) {
        out.push(MetadataEffect::Publish(Arc::clone(&self.image)));
        if !std::mem::replace(&mut self.serving, true) {
            news::log_imposed_switches(&self.image);
            let mut created = Vec::new();
            replicas::create_all(&self.image, self.broker, &mut created);
            self.retiring.add(self.unknown.resolve(&self.image, out).into_iter());
            self.retiring.start(&self.image, self.broker, out);
            self.retiring.filter(&self.image, created, self.broker, out);
        }
    }

    /// Starts the metadata log.
    ///
    /// Every start of a broker process is registered in the metadata. In a cluster, that needs a majority, which may be
    /// unavailable. So if the metadata already lists this broker's data directory, the broker starts its replicas
    /// without waiting for the registration. A standalone broker does wait, because its registration takes only one
    /// local write. So does a restored broker, whose replicas may have moved away since the copy was taken.
    fn start(&mut self, now: Now, out: &mut Vec<MetadataEffect>) {
        let known = !self.alone && !self.image.cluster_id().is_empty() && self.is_known_directory();
        if self.is_restored() {
            self.retiring.add(replicas::parts(&self.image, self.broker));
        } else if self.log.is_member() || known {
            self.serve(out);
        }
        self.run(now, Event::Start, out);
    }

    /// Whether this broker is registered with this data directory. If it is registered with a different directory, its
    /// replicas are not on this disk.
    fn is_known_directory(&self) -> bool {
        self.log.is_registered_directory()
    }

    /// Publishes a newer metadata image, and starts, reconfigures or stops local replicas to match. `entries` are the
    /// newly applied log entries, or `None` if the image came from a snapshot.
    fn applied(&mut self, image: Image, entries: Option<&[Entry]>, out: &mut Vec<MetadataEffect>) {
        let before = std::mem::replace(&mut self.image, Arc::new(image));
        if !self.serving {
            if self.log.is_member() {
                self.serve(out);
            }
            return;
        }
        news::log(&before, &self.image);
        let created = replicas::created(&before, &self.image, entries.unwrap_or_default());
        if !created.is_empty() {
            out.push(MetadataEffect::Expect(created));
        }
        out.push(MetadataEffect::Publish(Arc::clone(&self.image)));
        let deleted = replicas::deleted(&before, &self.image, entries);
        if !deleted.is_empty() {
            out.push(MetadataEffect::ForgetTopics(Arc::new(deleted)));
        }
        let mut changes = Vec::new();
        match entries {
            Some(entries) => replicas::follow(&before, &self.image, entries, self.broker, &mut changes),
            None => replicas::follow_snapshot(&before, &self.image, self.broker, &mut changes),
        }
        let found = self.unknown.resolve(&self.image, out);
        self.retiring.start_found(found, &self.image, self.broker, out);
        let mut allowed = Vec::new();
        self.retiring.filter(&before, changes, self.broker, &mut allowed);
        self.retiring.forget_deleted(&self.image, &mut allowed);
        self.emit_replica_changes(allowed, out);
    }

    /// Passes `changes` of local replicas on to `out`, and notes which new replicas still need their first leader.
    fn emit_replica_changes(&mut self, changes: Vec<MetadataEffect>, out: &mut Vec<MetadataEffect>) {
        for change in changes {
            let gone = match &change {
                MetadataEffect::CreateReplica { partition, .. } => {
                    self.fresh.insert(*partition);
                    None
                }
                MetadataEffect::DeleteReplica { partition }
                | MetadataEffect::RetireReplica { partition, retire: true } => Some(*partition),
                _ => None,
            };
            out.push(change);
            // The local replica is being deleted or retired, so stop holding back any answer that waits for its first
            // leader.
            if let Some(partition) = gone {
                self.stop_awaiting_leader(partition, out);
            }
        }
    }

    /// Called when an unassigned replica or witness has stopped and its data is removed. If the image has meanwhile
    /// given this broker a new replica or witness of `partition`, starts it now.
    fn retired(&mut self, partition: TopicPartition, out: &mut Vec<MetadataEffect>) {
        self.retiring.done(partition);
        if self.serving
            && let Some(part) = replicas::part(&self.image, partition, self.broker)
        {
            let mut created = Vec::new();
            replicas::create_one(&self.image, partition, part, &mut created);
            self.emit_replica_changes(created, out);
        }
    }

    /// Proposes `FinishReassignment` after a local leader has reported that its partition has the intended voters. Does
    /// nothing if such a command is already pending for the partition.
    fn reached(&mut self, now: Now, request: FinishReassignment, out: &mut Vec<MetadataEffect>) {
        let partition = TopicPartition::new(request.topic, request.partition);
        if self.finishing.values().any(|known| *known == partition) {
            return;
        }
        self.next_ticket += 1;
        self.finishing.insert(self.next_ticket, partition);
        let command = Command::FinishReassignment(request);
        self.run(now, Event::Commit { ticket: self.next_ticket, command }, out);
    }

    fn note_registration(&mut self, out: &mut Vec<MetadataEffect>) {
        if !self.registered
            && self.log.is_member()
            && let Some(start) = self.image.start_of(self.broker)
        {
            self.registered = true;
            out.push(MetadataEffect::Registered { start });
        }
    }

    fn propose_initial_users(&mut self, now: Now, out: &mut Vec<MetadataEffect>) {
        if self.registered
            && let Some(command) = self.initial_users.due(now.instant, &self.image, self.next_ticket + 1)
        {
            self.next_ticket += 1;
            self.run(now, Event::Commit { ticket: self.next_ticket, command }, out);
        }
    }

    /// Called when `partition` has a leader, or its local replica goes away. Sends an answer that waited only for it.
    fn stop_awaiting_leader(&mut self, partition: TopicPartition, out: &mut Vec<MetadataEffect>) {
        self.fresh.remove(&partition);
        self.awaited.led(partition, out);
    }

    fn command(&mut self, now: Now, from: ReplyTo, command: Command, out: &mut Vec<MetadataEffect>) {
        self.next_ticket += 1;
        self.asked.insert(self.next_ticket, Requester::new(from, &command));
        self.run(now, Event::Commit { ticket: self.next_ticket, command }, out);
    }

    fn answered(&mut self, now: Now, ticket: u64, epoch: u64, result: CommandResult, out: &mut Vec<MetadataEffect>) {
        if let Some(partition) = self.finishing.remove(&ticket) {
            // A failure needs no retry here: the partition's leader reports the completed reassignment again.
            tracing::debug!(%partition, ?result, "FinishReassignment command returned");
        }
        self.initial_users.answered(now.instant, ticket, &result);
        let Some(to) = self.asked.remove(&ticket) else { return };
        if matches!(result, CommandResult::Failed(_)) || to.is_spread(&self.log, &self.image, epoch, &result) {
            let (to, result) = to.answer(&self.log, &self.image, epoch, result);
            self.await_leaders(now, to, result, out);
        } else {
            self.spread.hold(now, epoch, to, result);
        }
    }

    /// Sends a command's answer. If the command created local replicas that have no leader yet, holds the answer until
    /// they do or the wait times out.
    fn await_leaders(&mut self, now: Now, to: ReplyTo, result: CommandResult, out: &mut Vec<MetadataEffect>) {
        let grown = result.grown_topics(|name| self.image.topic(name).map(|topic| topic.id));
        let created: Vec<TopicPartition> = grown
            .into_iter()
            .flat_map(|topic| self.fresh.range(TopicPartition::new(topic, 0)..=TopicPartition::new(topic, i32::MAX)))
            .copied()
            .collect();
        if created.is_empty() {
            out.push(MetadataEffect::Answer { to, result });
        } else {
            for partition in &created {
                self.fresh.remove(partition);
            }
            self.awaited.hold(now, to, result, created);
        }
    }

    fn persisted(&mut self, now: Now, token: u64, result: Result<(), DiskError>, out: &mut Vec<MetadataEffect>) {
        let Err(error) = result else { return self.run(now, Event::Persisted { token }, out) };
        // A full disk or a lack of descriptors rejects the records before any is written, so the metadata log can
        // continue. After any other failure, the entry may or may not be on the disk, although it was never published.
        // Later entries must not be appended after it, so the log stops until the process restarts.
        tracing::error!(%error, full = error.is_full(), "metadata entries could not be made durable");
        let is_temporary = error.is_full() || matches!(error, DiskError::NoDescriptor { .. });
        let event = if is_temporary { Event::Refused { token } } else { Event::Poisoned };
        self.run(now, event, out);
        // A broker that is not serving yet waits for its registration, which the journal may not take for a long time.
        // Reads need no registration, so the broker starts its replicas now. But without a cluster there is nothing to
        // serve, and a restored broker must still wait (see `start`).
        if !self.serving && !self.image.cluster_id().is_empty() && !self.is_restored() {
            self.serve(out);
        }
    }

    fn peer_message(&mut self, now: Now, from: Proposer, bytes: &[u8], out: &mut Vec<MetadataEffect>) {
        match Message::decode(bytes) {
            Ok(message) => self.run(now, Event::Receive { from, message }, out),
            Err(error) => tracing::warn!(%from, %error, "ignoring a peer's malformed metadata log message"),
        }
    }

    fn timer(&mut self, now: Now, out: &mut Vec<MetadataEffect>) {
        // The timer has fired, so no timer is set any more.
        self.timer = Instant::NEVER;
        self.awaited.expire(now, out);
        self.run(now, Event::Timer, out);
    }
}

fn bytes(records: Vec<Vec<u8>>) -> Vec<Bytes> {
    records.into_iter().map(Bytes::from).collect()
}

impl Core for MetadataCore {
    type Event = MetadataEvent;
    type Effect = MetadataEffect;

    fn step(&mut self, now: Now, event: MetadataEvent, out: &mut Vec<MetadataEffect>) {
        let earlier = out.len();
        match event {
            MetadataEvent::Start => self.start(now, out),
            MetadataEvent::Command { from, command } => self.command(now, from, command, out),
            MetadataEvent::Propose(command) => {
                self.next_ticket += 1;
                self.run(now, Event::Commit { ticket: self.next_ticket, command }, out);
            }
            MetadataEvent::Persisted { token, result } => self.persisted(now, token, result, out),
            MetadataEvent::PeerMessage { from, bytes } => self.peer_message(now, from, &bytes, out),
            MetadataEvent::BrokerUp(peer) => self.run(now, Event::SessionUp(peer), out),
            MetadataEvent::BrokerDown(broker) => self.run(now, Event::SessionDown(broker), out),
            MetadataEvent::ReplicaLed { partition } => self.stop_awaiting_leader(partition, out),
            MetadataEvent::TargetReached { partition: TopicPartition { topic, partition }, epoch, voters } => {
                self.reached(now, FinishReassignment { topic, partition, epoch, voters }, out);
            }
            MetadataEvent::ReplicaRetired { partition, .. } => self.retired(partition, out),
            MetadataEvent::HoldRegistration(is_held) => {
                self.log.hold_registration(is_held);
                self.run(now, Event::Timer, out);
            }
            MetadataEvent::Timer => self.timer(now, out),
        }
        self.unknown.guard(&self.image, &mut out[earlier..]);
        self.note_registration(out);
        self.propose_initial_users(now, out);
        for (to, result) in self.spread.release(now, &self.log, &self.image) {
            self.await_leaders(now, to, result, out);
        }
        if self.serving {
            self.retiring.remind(now.instant, &self.image, self.broker, out);
        }
        let waits = self.awaited.deadline().min(self.spread.deadline()).min(self.retiring.deadline());
        let timer = waits.min(self.log.deadline()).min(self.initial_users.deadline());
        if timer != self.timer {
            self.timer = timer;
            out.push(MetadataEffect::Timer(timer));
        }
    }
}

/// Whether an entry takes effect before it is durable. Always false, except in a mutation test.
#[mutation(AnswerMetadataBeforeDurable => true)]
fn counts_at_once() -> bool {
    false
}
