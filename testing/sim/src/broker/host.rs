//! Implements the traits of `millrace_node::host` on the simulator's event queue, so that a simulated process can host
//! the real cores.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::sessions::{Refusal, SessionsEvent, SocketEffect};
use millrace_metadata::Image;
use millrace_node::Answer;
use millrace_node::connection::ConnectionEvent;
use millrace_node::coordinator::CoordinatorEvent;
use millrace_node::host::{
    Address, Completer, Context, DiskIo, Host, HostedCoordinator, HostedPartition, JournalWrite, LogToOpen, Message,
    Network, Observer, Pool, Supervisor, Threads, Timers, WalWrite,
};
use millrace_raft::ReplicaInstance;
use millrace_replica::{
    Caller, ConnectionId, PartitionAnswer, PartitionOp, PartitionView, ReplicaEvent, ReplicaKind, ReplyTo,
};
use millrace_storage::{Failure, FlushWork, Log, LogConfig, OpenSegments, Recovery, Scrubber, StorageJob, TierSizes};
use millrace_types::{BrokerId, Incarnation, Instant, TopicPartition};

use super::disk_work::{Job, StorageThreads};
use super::echo::Echoes;
use super::port::{Event, Port};
use super::{Notice, Sent};
use crate::invariant::fence;
use crate::invariant::routed::Routed;
use crate::invariant::served::Served;
use crate::observed::Violation;
use crate::options::SecurityOptions;
use crate::queue::Micros;

/// The caller of the broker's own calls. No client connection has this id.
pub(super) const OWN: ConnectionId = ConnectionId(u64::MAX);

/// The state of a process outside of its cores.
pub(super) struct Services {
    pub(super) context: Context,
    pub(super) supervisor: Supervisor,
    pub(super) storage: StorageThreads,
    pub(super) timers: BTreeMap<Address, Instant>,
    /// Output that the network has not taken yet.
    pub(super) sent: Vec<Sent>,
    /// Cores created during the current step. The process takes them over when the step ends.
    pub(super) new_partitions: Vec<HostedPartition>,
    pub(super) new_coordinators: Vec<HostedCoordinator>,
    pub(super) is_registered: bool,
    /// Whether a log could not be opened.
    pub(super) has_offline_log: bool,
    /// Whether a log was closed with records that may not be durable.
    pub(super) has_unflushed_log: bool,
    /// Whether a peer has refused this process as a clone. That happens if the peer has already seen another process
    /// with the same incarnation number, running on a copy of this disk.
    pub(super) is_cloned: bool,
    /// The incarnation by which a peer knows a later state of this disk, if it has refused this process for that.
    pub(super) later_state: Option<Incarnation>,
    /// The current process of each peer broker with which this broker has a session.
    pub(super) reachable: BTreeMap<BrokerId, ReplicaInstance>,
    /// The settings of logins and ACLs; `None` for a listener without SASL.
    pub(super) security: Option<SecurityOptions>,
    /// The images that this process has published, oldest first. Only runs with security keep them.
    pub(super) images: Vec<Arc<Image>>,
    /// The partitions to whose replicas a secured connection has passed records in the current step.
    pub(super) appends: Vec<TopicPartition>,
    /// The checker of this broker's routed calls.
    pub(super) routed: Routed,
    /// The checker of the fetch responses of this broker's leaders.
    pub(super) served: Served,
    echoes: Echoes,
    open_segments: OpenSegments,
    integrity: Scrubber,
    /// The topics' configured segment sizes are divided by this number, so that even short runs roll segments.
    segment_divisor: u64,
    tier_sizes: TierSizes,
}

impl Services {
    pub(super) fn new(
        context: Context,
        storage: StorageThreads,
        segment_divisor: u64,
        tier_sizes: TierSizes,
        security: Option<SecurityOptions>,
    ) -> Self {
        Self {
            integrity: Scrubber::new(context.front.settings.scrub_bytes_per_second),
            context,
            supervisor: Supervisor::default(),
            storage,
            timers: BTreeMap::new(),
            sent: Vec::new(),
            new_partitions: Vec::new(),
            new_coordinators: Vec::new(),
            is_registered: false,
            has_offline_log: false,
            has_unflushed_log: false,
            is_cloned: false,
            later_state: None,
            reachable: BTreeMap::new(),
            security,
            images: Vec::new(),
            appends: Vec::new(),
            routed: Routed::default(),
            served: Served::default(),
            echoes: Echoes::default(),
            open_segments: OpenSegments::default(),
            segment_divisor: segment_divisor.max(1),
            tier_sizes,
        }
    }

    /// Adds the published image to `images`, if it is new.
    pub(super) fn keep_image(&mut self) {
        if self.security.is_some() {
            let image = self.context.front.directory.image();
            if self.images.last().is_none_or(|known| !Arc::ptr_eq(known, &image)) {
                self.images.push(image);
            }
        }
    }

    /// Calls `act` with a `SimHost` that carries out the effects of the core at address `from`.
    ///
    /// The messages that `act` sends to the sessions core are collected and delivered as one event, as in the real
    /// broker.
    pub(super) fn turn(&mut self, port: &mut Port<'_>, from: Address, act: impl FnOnce(&mut SimHost<'_, '_>)) {
        let mut host = SimHost { services: self, port, from, for_sessions: Vec::new() };
        act(&mut host);
        if !host.for_sessions.is_empty() && host.services.context.has_peers {
            host.port.mail(from, Address::Sessions, Event::Sessions(host.for_sessions));
        }
    }
}

/// The host implementation that a core uses while it handles one event.
pub(super) struct SimHost<'a, 'p> {
    services: &'a mut Services,
    port: &'a mut Port<'p>,
    from: Address,
    for_sessions: Vec<SessionsEvent>,
}

impl SimHost<'_, '_> {
    /// Calls `act` with the process's supervisor and this host.
    pub(super) fn supervise(&mut self, act: impl FnOnce(&mut Supervisor, &mut Self)) {
        let mut supervisor = std::mem::take(&mut self.services.supervisor);
        act(&mut supervisor, self);
        self.services.supervisor = supervisor;
    }

    /// Passes `message` to the checkers of the messages between brokers.
    fn audit(&mut self, message: &Message) {
        let Services { routed, served, context, .. } = &mut *self.services;
        let (invariant, result) = match message {
            Message::Sessions(SessionsEvent::Send { partition, to, message, records, .. }) => {
                ("served", served.check((*partition, *to), message, records))
            }
            _ => ("routed", routed.check(&context.front.directory, message)),
        };
        self.port.notices.extend(result.err().map(|text| Notice::Tapped(Err(Violation { invariant, text }))));
    }

    /// Reports `message` to the invariant checkers or the trace, if it is relevant to them.
    fn observe(&mut self, message: &Message) {
        let Context { front, me, .. } = &self.services.context;
        match message {
            Message::Replica(_, ReplicaEvent::Peer { envelope, .. }) => {
                if let Err(what) = fence::check(&envelope.from, me.key.broker, &self.services.reachable) {
                    self.port.notices.push(Notice::Stray { what });
                }
            }
            Message::Replica(partition, ReplicaEvent::Call { op: PartitionOp::Produce { .. }, .. })
                if self.services.security.is_some() && matches!(self.from, Address::Connection(_)) =>
            {
                self.services.appends.push(*partition);
            }
            Message::Sessions(SessionsEvent::Leader(partition))
                if let Some(view) = front.directory.partition(partition) =>
            {
                let leader = view.leader();
                let own = view.leader_epoch();
                let in_sync = view.in_sync();
                self.port.note(format_args!("{partition} is led by {leader:?}, own {own:?}, {in_sync} in sync"));
            }
            // A copy may have no batch, so its answer acknowledges no offset.
            Message::Connection(OWN, ConnectionEvent::Answer { answer: Answer::Partition(_), .. }) => {}
            Message::Connection(_, ConnectionEvent::Answer { answer: Answer::Partition(answer), .. })
            | Message::Coordinator(_, CoordinatorEvent::Answer { answer: Answer::Partition(answer), .. }) => {
                let Address::Replica(partition) = self.from else { return };
                if let PartitionAnswer::Refused { error, .. } = answer {
                    self.port.note(format_args!("{partition} refuses: {error}"));
                }
                if let PartitionAnswer::Produced { base_offset: offset, .. } = *answer {
                    let high_watermark =
                        front.directory.partition(&partition).map_or(-1, |view| view.log.high_watermark());
                    self.port.note(format_args!("{partition} acknowledges {offset}"));
                    self.port.notices.push(Notice::Acknowledged { partition, offset, high_watermark });
                }
            }
            Message::Connection(id, ConnectionEvent::Answer { token, answer: Answer::Metadata(result) }) => {
                let call = ReplyTo { caller: Caller::Connection(*id), token: *token };
                self.port.notices.push(Notice::Answered { call, result: Box::new(result.clone()) });
            }
            _ => {}
        }
    }
}

impl Host for SimHost<'_, '_> {
    fn context(&self) -> &Context {
        &self.services.context
    }

    fn seed(&mut self) -> u64 {
        self.port.rng.number()
    }
}

impl DiskIo for SimHost<'_, '_> {
    fn flush(&mut self, partition: TopicPartition, work: FlushWork) {
        self.services.storage.flush(partition, work);
    }

    fn write_wal(&mut self, write: WalWrite) {
        self.services.storage.write_wal(write);
    }

    fn read_wal(&mut self, partition: TopicPartition) {
        self.services.storage.run(Job::ReadWal(partition));
    }

    fn write_journal(&mut self, batch: Vec<JournalWrite>) {
        self.services.storage.write_journal(batch);
    }

    fn open_logs(&mut self, logs: Vec<LogToOpen>) {
        logs.into_iter().for_each(|log| self.services.storage.run(Job::Open(Box::new(log))));
    }

    fn run(&mut self, job: StorageJob) {
        self.services.storage.run(Job::Other(job));
    }

    fn completer(&self) -> Completer {
        self.services.storage.completer()
    }

    fn log_config(&self, config: LogConfig) -> LogConfig {
        LogConfig {
            journal: self.services.context.journal.clone(),
            open_segments: self.services.open_segments.clone(),
            integrity: self.services.integrity.clone(),
            segment_bytes: config.segment_bytes / self.services.segment_divisor,
            initial_segment_bytes: config.initial_segment_bytes / self.services.segment_divisor,
            recovery_point_bytes: match self.services.segment_divisor {
                1 => config.recovery_point_bytes,
                divisor => config.segment_bytes.min(1 << 16) / divisor / 2,
            },
            tier_sizes: self.services.tier_sizes,
            ..config
        }
    }
}

impl Network for SimHost<'_, '_> {
    fn peer_socket(&mut self, effect: SocketEffect) {
        if let SocketEffect::Close { connection, why } = &effect {
            self.port.note(format_args!("closes {connection}: {why}"));
        }
        self.services.sent.push(Sent::Peer(effect));
    }

    fn call_store(&mut self, call: millrace_tier::Call) {
        self.services.sent.push(Sent::Store(call));
    }

    fn send_datagram(&mut self, to: BrokerId, payload: Bytes) {
        self.services.sent.push(Sent::Datagram(to, payload));
    }
}

impl Timers for SimHost<'_, '_> {
    fn set_timer(&mut self, core: Address, at: Instant) {
        self.services.timers.insert(core, at);
        if at != Instant::NEVER {
            self.port.at(at, Event::Timer(core, at));
        }
    }

    fn retry_after(&mut self, pause: Duration, write: WalWrite) {
        self.port.after(Micros::try_from(pause.as_micros()).unwrap_or(Micros::MAX), Event::Retry(write));
    }
}

impl Threads for SimHost<'_, '_> {
    fn send(&mut self, message: Message) {
        self.observe(&message);
        self.audit(&message);
        self.services.echoes.disturb(self.port, self.from, &message, &self.services.context.front.directory);
        match message {
            Message::Sessions(event) => self.for_sessions.push(event),
            Message::Supervisor(partition, event) => {
                self.supervise(|supervisor, host| supervisor.handle(partition, event, host))
            }
            message => self.port.mail(self.from, message.address(), Event::Message(message)),
        }
    }

    fn start_partition(&mut self, partition: HostedPartition) {
        self.services.new_partitions.push(partition);
    }

    fn start_coordinator(&mut self, coordinator: HostedCoordinator) {
        self.services.new_coordinators.push(coordinator);
    }

    fn compute(&mut self, _pool: Pool, id: ConnectionId, job: impl FnOnce() -> ConnectionEvent + Send + 'static) {
        let complete = self.completer();
        self.run(StorageJob::new("compute", move || complete(Message::Connection(id, job()))));
    }
}

impl Observer for SimHost<'_, '_> {
    fn image_published(&mut self) {
        self.services.is_registered = true;
        self.services.keep_image();
    }

    fn log_opened(&mut self, partition: TopicPartition, result: Result<(&Log, &Recovery), &Failure>) {
        match result {
            Ok((log, recovery)) => {
                self.port.note(format_args!("{partition} opened {}..{} {recovery:?}", log.log_start(), log.log_end()));
                let damaged = recovery.corruption.is_some() || !recovery.corrupt_segments.is_empty();
                let end = log.log_end();
                let suffix_lost = recovery.suffix_lost;
                self.port.notices.push(Notice::Opened { partition, end, suffix_lost, damaged });
            }
            Err(failure) => {
                self.port.note(format_args!("{partition}: {failure}"));
                self.port.notices.push(Notice::Offline { partition, is_passing: failure.is_passing() });
                self.services.has_offline_log |= !failure.is_passing();
            }
        }
    }

    fn reopened(&mut self, view: Option<&PartitionView>, suffix_lost: bool) {
        let Some(PartitionView { partition, log, .. }) = view else { return };
        let partition = *partition;
        let end = log.log_end();
        self.port.note(format_args!("{partition} opened again, end {end}, suffix_lost={suffix_lost}"));
        self.port.notices.push(Notice::Opened { partition, end, suffix_lost, damaged: log.is_corrupt() });
    }

    fn log_left_unflushed(&mut self) {
        self.services.has_unflushed_log = true;
    }

    fn started_twice(&mut self, partition: TopicPartition) {
        let what = format!("{partition} starts on {}, where it runs already", self.context().me.key.broker);
        self.port.notices.push(Notice::Stray { what });
    }

    fn invariant_violated(&mut self, partition: TopicPartition, violation: millrace_replica::InvariantViolation) {
        self.port.notices.push(Notice::Violated { what: format!("{partition} violates {violation}") });
    }

    fn removing(&mut self, partition: TopicPartition, retired: Option<ReplicaKind>) {
        self.port.note(format_args!("{partition} is removed, retired {retired:?}"));
        self.port.notices.push(Notice::Removed { partition, retired });
    }

    fn session_changed(&mut self, broker: BrokerId, process: Option<ReplicaInstance>) {
        if let Some(process) = process {
            self.port.note(format_args!("{broker} is reachable, incarnation {}", process.incarnation));
            self.port.notices.push(Notice::Reachable { peer: broker, by: self.services.context.me.key.broker });
            self.services.reachable.insert(broker, process);
        } else {
            self.port.note(format_args!("{broker} is unreachable"));
            self.services.reachable.remove(&broker);
            self.services.routed.session_ended(broker);
        }
    }

    fn session_refused(&mut self, broker: BrokerId, by_remote: bool, reason: Refusal) {
        self.port.note(format_args!("{broker}: refused, {reason:?} by_remote={by_remote}"));
        self.services.is_cloned |= by_remote && reason == Refusal::Cloned;
        let known = reason.later_state(self.services.context.me.incarnation).filter(|_| by_remote);
        self.services.later_state = self.services.later_state.max(known);
    }
}
