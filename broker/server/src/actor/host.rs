//! Implements the traits of `millrace_node::host` for an arbiter thread. The state machines (cores) do no I/O
//! themselves; this module does it for them, with real threads, disk, sockets and timers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::calls::RoutedAnswer;
use millrace_cluster::sessions::{PeerMessage, Refusal, SessionsEvent, ShortcutChange, SocketEffect};
use millrace_node::Answer;
use millrace_node::apps::AppCall;
use millrace_node::audit::AuditEvent;
use millrace_node::command::ServiceCall;
use millrace_node::connection::ConnectionEvent;
use millrace_node::host::{
    Address, Completer, Context, DiskIo, Host, HostedCoordinator, HostedPartition, JournalWrite, LogToOpen, Message,
    Network, Observer, Pool, Threads, Timers, WalWrite,
};
use millrace_node::login::LoginResult;
use millrace_raft::ReplicaInstance;
use millrace_replica::{ConnectionId, ForceRefusal, ForceResult, PartitionView};
use millrace_storage::{Failure, FlushWork, Log, LogConfig, Recovery, StorageJob};
use millrace_types::{BrokerId, ErrorCode, Instant, SaslMechanism, TopicPartition};

use super::arbiter::ArbiterHost;
use super::storage_queue::Work;
use super::timers::{self, TimerOwner};
use super::{coordinator, open_logs, partition};
use crate::state::RemovalReason;

impl Host for ArbiterHost<'_> {
    fn context(&self) -> &Context {
        &self.0.context
    }

    fn seed(&mut self) -> u64 {
        crate::random::seed()
    }
}

impl DiskIo for ArbiterHost<'_> {
    fn flush(&mut self, partition: TopicPartition, work: FlushWork) {
        self.0.storage.flush(partition, work);
    }

    fn write_wal(&mut self, write: WalWrite) {
        self.0.storage.submit(Work::Wal(write));
    }

    fn read_wal(&mut self, partition: TopicPartition) {
        let complete = self.completer();
        self.0.storage.read_wal(partition, move |stored| complete(Message::hard_state_read(partition, stored)));
    }

    fn write_journal(&mut self, batch: Vec<JournalWrite>) {
        if let Some(journal) = self.0.journal.get() {
            journal.write(batch);
        }
    }

    fn open_logs(&mut self, logs: Vec<LogToOpen>) {
        self.0.shared.life.starting.add(logs.len());
        open_logs::open(self.0, logs);
    }

    fn run(&mut self, job: StorageJob) {
        self.0.storage.submit(Work::Run(job));
    }

    fn completer(&self) -> Completer {
        let inbox = Arc::clone(self.0.shared.arbiters.inbox(self.0.number));
        Arc::new(move |message| inbox.complete(message.into()))
    }

    fn log_config(&self, config: LogConfig) -> LogConfig {
        let shared = &self.0.shared;
        let journal = self.0.context.journal.clone();
        LogConfig {
            journal,
            open_segments: shared.storage.open_segments.clone(),
            integrity: shared.storage.integrity.clone(),
            ..config
        }
    }
}

impl Network for ArbiterHost<'_> {
    fn peer_socket(&mut self, effect: SocketEffect) {
        if let Some(sessions) = self.0.sessions.get() {
            sessions.queue_for_sockets(effect);
        }
    }

    fn change_shortcuts(&mut self, change: ShortcutChange) {
        let peers = &self.0.shared.peers;
        if let (Some(sessions), Some((sockets, _))) = (self.0.sessions.get(), &peers.queues) {
            sockets.send(&mut sessions.for_sockets.borrow_mut());
        }
        self.0.send_output();
        peers.shortcuts.apply(change);
    }

    fn call_store(&mut self, call: millrace_tier::Call) {
        self.0.shared.store.call(call);
    }

    fn send_datagram(&mut self, to: BrokerId, payload: Bytes) {
        if let Some((sockets, _)) = &self.0.shared.peers.queues {
            sockets.send_datagram(to, payload);
        }
    }

    fn broker_call_arrived(&mut self, from: BrokerId, message: Bytes) {
        self.0.shared.peers.calls.receive(from, message);
    }

    fn broker_calls_lost(&mut self, broker: BrokerId) {
        self.0.shared.peers.calls.lose(broker);
    }
}

impl Timers for ArbiterHost<'_> {
    fn set_timer(&mut self, core: Address, at: Instant) {
        let local = self.0;
        let timer: Option<Rc<dyn TimerOwner>> = match core {
            Address::Metadata => local.metadata.get().map(|mailbox| Rc::clone(mailbox) as _),
            Address::Replica(partition) => {
                local.replicas.borrow().get(&partition).map(|mailbox| Rc::clone(mailbox) as _)
            }
            Address::Coordinator(id) => local.coordinators.borrow().get(&id).map(|mailbox| Rc::clone(mailbox) as _),
            Address::Connection(id) => local.connections.mailbox(id).map(|mailbox| mailbox as _),
            Address::Sessions => local.sessions.get().map(|sessions| sessions.timer_for(at)),
            Address::Gossip => local.sessions.get().map(|sessions| sessions.gossip_timer()),
            Address::Calls => return local.sessions.get().map_or((), |sessions| sessions.wake_calls_at(at)),
            Address::Leaders => return local.sessions.get().map_or((), |sessions| sessions.wake_leaders_at(at)),
        };
        if let Some(timer) = timer {
            timers::set(&timer, at);
        }
    }

    fn retry_after(&mut self, pause: Duration, write: WalWrite) {
        let storage = Rc::clone(&self.0.storage);
        actix_rt::spawn(async move {
            tokio::time::sleep(pause).await;
            storage.submit(Work::Wal(write));
        });
    }
}

impl Threads for ArbiterHost<'_> {
    fn send(&mut self, message: Message) {
        match message {
            Message::Sessions(SessionsEvent::Send { partition, to, message, records, catch_up }) => {
                let message = PeerMessage { partition, to: to.directory, message, records: records.into() };
                self.0.send_to_peer(to.broker, message, catch_up);
            }
            message => self.0.send(message),
        }
    }

    fn start_partition(&mut self, partition: HostedPartition) {
        partition::start(self.0, partition);
    }

    fn start_coordinator(&mut self, hosted: HostedCoordinator) {
        coordinator::start(self.0, hosted);
    }

    fn run_command(&mut self, id: ConnectionId, token: u64, call: ServiceCall) {
        let local = Rc::clone(self.0);
        let clients = &self.0.shared.clients;
        let owner = local.connections.owner(id);
        let (result, place) = match call {
            ServiceCall::Command(command) => clients.commands.submit(&owner, command),
            ServiceCall::App(AppCall::Validate(uses)) => clients.validations.submit(&owner, uses),
        };
        actix_rt::spawn(async move {
            // Clients retry after this error, so a command survives a full queue and a broker that stops.
            let answer = Answer::Routed(
                result.await.map_or(RoutedAnswer::Failed(ErrorCode::RequestTimedOut), RoutedAnswer::Data),
            );
            drop(place);
            local.send(Message::Connection(id, ConnectionEvent::Answer { token, answer }));
        });
    }

    fn compute(&mut self, pool: Pool, id: ConnectionId, job: impl FnOnce() -> ConnectionEvent + Send + 'static) {
        let workers = match pool {
            Pool::Checks => &self.0.shared.workers.checks,
            Pool::Responses => &self.0.shared.workers.builds,
            Pool::Logins => return self.0.connections.check_login(id, &self.0.shared.workers.logins, job),
        };
        self.0.connections.compute(id, workers, self.0.shared.node.quotas.exist(), job);
    }
}

impl Observer for ArbiterHost<'_> {
    fn image_published(&mut self) {
        // An image is a snapshot of the cluster metadata. Even the first one that is published contains this broker's
        // registration, so the broker counts as registered from now on.
        self.0.shared.life.starting.set_registered();
        self.0.shared.image_published.send_replace(());
    }

    fn log_opened(&mut self, _partition: TopicPartition, result: Result<(&Log, &Recovery), &Failure>) {
        let meters = &self.0.shared.meters;
        let recovery = match result {
            Ok((_, recovery)) => recovery,
            Err(failure) => return meters.replicas_failed.increment((!failure.is_passing()).into()),
        };
        meters.recovery_cuts.increment(recovery.truncated.is_some().into());
        meters.recovery_losses.increment(recovery.suffix_lost.into());
        meters.logs_damaged.increment((recovery.corruption.is_some() || !recovery.corrupt_segments.is_empty()).into());
    }

    fn reopened(&mut self, _: Option<&PartitionView>, suffix_lost: bool) {
        crate::metrics::reopenings::count(1);
        self.0.shared.meters.recovery_losses.increment(suffix_lost.into());
    }

    fn log_left_unflushed(&mut self) {
        self.0.shared.life.set_unflushed();
    }

    fn replica_start_ended(&mut self) {
        self.0.shared.life.starting.sub();
    }

    fn started_twice(&mut self, partition: TopicPartition) {
        tracing::error!(%partition, "ignoring a request to start a partition that is already running");
    }

    fn invariant_violated(&mut self, _: TopicPartition, _: millrace_replica::InvariantViolation) {
        self.0.shared.meters.replicas_failed.increment(1);
    }

    fn session_changed(&mut self, broker: BrokerId, process: Option<ReplicaInstance>) {
        match process {
            Some(process) => tracing::info!(%broker, incarnation = process.incarnation, "a broker is reachable"),
            None if self.0.shared.life.has_left() => {}
            None => tracing::warn!(%broker, "a broker is unreachable"),
        }
        if let Some(sessions) = self.0.sessions.get() {
            sessions.report_now();
        }
    }

    fn session_refused(&mut self, broker: BrokerId, by_remote: bool, reason: Refusal) {
        self.0.shared.meters.peers.hellos_refused(reason).increment(1);
        let shared = &self.0.shared;
        match reason.later_state(shared.me().incarnation) {
            _ if !by_remote => {}
            Some(known) => shared.life.expel(RemovalReason::Outdated { known }),
            None if reason == Refusal::Removed => return shared.life.expel(RemovalReason::Removed),
            None => {}
        }
        if let Some(sessions) = self.0.sessions.get() {
            sessions.log_refusal(broker, by_remote, reason);
            sessions.report_now();
        }
    }

    fn audit(&mut self, event: AuditEvent) {
        self.0.shared.audit.record(event);
    }

    fn login_ended(&mut self, mechanism: Option<SaslMechanism>, result: LoginResult) {
        crate::metrics::logins::count(mechanism, result);
    }

    fn hanging_transaction_aborted(&mut self) {
        self.0.shared.meters.hanging_transactions.increment(1);
    }

    fn forced(&mut self, token: u64, result: Result<ForceResult, ForceRefusal>) {
        self.0.forcing.answer(token, result);
    }
}
