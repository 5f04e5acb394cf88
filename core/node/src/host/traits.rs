//! The services that a host provides. No method blocks, and none refuses work: a host with a full queue keeps the work,
//! in order, until there is room. Each core has only a few jobs in progress, which bounds the backlog.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::sessions::{Refusal, ShortcutChange, SocketEffect};
use millrace_raft::{ReplicaInstance, Settings};
use millrace_replica::{
    ConnectionId, ForceRefusal, ForceResult, InvariantViolation, PartitionView, ReplicaKind, SendBudget,
};
use millrace_storage::{Disk, Failure, FlushWork, Log, LogConfig, Recovery, SharedJournal, StorageJob};
use millrace_types::{BrokerId, ErrorCode, Instant, SaslMechanism, TopicPartition};

use super::{Address, HostedCoordinator, HostedPartition, JournalWrite, LogToOpen, Message, WalWrite};
use crate::audit::AuditEvent;
use crate::call::Answer;
use crate::command::ServiceCall;
use crate::connection::ConnectionEvent;
use crate::front_state::FrontState;
use crate::login::LoginResult;
use crate::wire::Frame;

/// The environment in which cores run: an actor thread in the real broker, or a simulated process in the simulator.
pub trait Host: DiskIo + Network + Timers + Threads + Observer {
    /// Returns the state that all cores of the process share.
    fn context(&self) -> &Context;

    /// Returns a seed for the random numbers of a new core.
    fn seed(&mut self) -> u64;
}

/// The state that all cores of one process share.
#[derive(Debug)]
pub struct Context {
    /// The state shared with client connections, including the cluster metadata and the broker's settings.
    pub front: Arc<FrontState>,
    /// The identity of this process in the partitions' Raft groups.
    pub me: ReplicaInstance,
    /// The data directory. Only jobs on storage threads use it.
    pub disk: Arc<dyn Disk>,
    /// The shared journal of the data directory.
    pub journal: SharedJournal,
    /// Tracks how many bytes are queued for sending to other brokers.
    pub send_budget: Arc<SendBudget>,
    /// The Raft timeouts.
    pub timing: Settings,
    /// Whether the cluster has other brokers.
    pub has_peers: bool,
}

/// Sends the result of a job from a storage thread to a core.
pub type Completer = Arc<dyn Fn(Message) + Send + Sync>;

/// Runs disk operations on behalf of the cores, which must not block.
pub trait DiskIo {
    /// Makes the records of a log durable, then delivers [`Message::flushed`].
    fn flush(&mut self, partition: TopicPartition, work: FlushWork);

    /// Makes records durable in the write-ahead log, in the order of the calls, then calls [`WalWrite::done`].
    fn write_wal(&mut self, write: WalWrite);

    /// Delivers the state of `partition` in the write-ahead log, as [`Message::hard_state_read`].
    fn read_wal(&mut self, partition: TopicPartition);

    /// Runs [`super::write_journal`] on `batch`. The caller submits no new batch until it has all results of this
    /// batch.
    fn write_journal(&mut self, batch: Vec<JournalWrite>);

    /// Opens the logs, and delivers the results as [`super::MetadataInput::Opened`], in any order and grouping.
    fn open_logs(&mut self, logs: Vec<LogToOpen>);

    /// Runs any other job on a storage thread. A job with a result sends it through [`DiskIo::completer`].
    fn run(&mut self, job: StorageJob);

    /// Returns the function by which a job sends its result.
    fn completer(&self) -> Completer;

    /// Returns a topic's log `config` with the process-wide log settings filled in.
    fn log_config(&self, config: LogConfig) -> LogConfig;
}

/// The sockets to other brokers, and to the store.
pub trait Network {
    /// Opens, writes to or closes a connection to another broker. Effects must be carried out in the order in which
    /// they are passed.
    fn peer_socket(&mut self, effect: SocketEffect);

    /// Applies `change`, once all earlier messages and socket effects have reached the queues of their receivers. A host
    /// that passes all messages and frames to the sessions needs no shortcuts.
    fn change_shortcuts(&mut self, _change: ShortcutChange) {}

    /// Makes a call to the store of tiered storage, once and with a deadline.
    fn call_store(&mut self, call: millrace_tier::Call);

    /// Sends a gossip datagram, which reaches the other broker as [`super::GossipInput::Datagram`].
    ///
    /// Unlike all other work, a datagram may be dropped. The default implementation drops every datagram.
    fn send_datagram(&mut self, _to: BrokerId, _payload: Bytes) {}

    /// Takes a [`BrokerMessage`](millrace_cluster::calls::BrokerMessage). A host that makes no such calls gets none.
    fn broker_call_arrived(&mut self, _from: BrokerId, _message: Bytes) {}

    /// Fails the host's calls to and from `broker`, since their messages may be lost.
    fn broker_calls_lost(&mut self, _broker: BrokerId) {}
}

/// The socket of one client.
pub trait ClientSocket {
    /// Writes a response after the previous ones.
    fn respond(&mut self, frame: Frame);

    /// Closes the socket once all queued responses are written. `why` is the reason to log.
    fn close(&mut self, why: &'static str);
}

/// Schedules timer events and delayed retries.
pub trait Timers {
    /// Schedules the timer event of `core` for `at`, replacing any previous timer. [`Instant::NEVER`] cancels the
    /// timer.
    fn set_timer(&mut self, core: Address, at: Instant);

    /// Calls [`DiskIo::write_wal`] after `pause`.
    fn retry_after(&mut self, pause: Duration, write: WalWrite);
}

/// The worker threads for one kind of computation. The pools are separate, so that large responses do not delay
/// produces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// Validates records that must be decompressed or compressed.
    Checks,
    /// Builds large responses.
    Responses,
    /// Checks passwords and tokens. Unauthenticated clients can fill this pool, so it may refuse a job. The host then
    /// delivers [`Verdict::Undecided`](crate::login::LoginDecision::Undecided) in place of the job's result.
    Logins,
}

/// The threads on which cores run, and the messages between them.
pub trait Threads {
    /// Delivers a message, or calls [`Message::refuse`] if it cannot be delivered.
    ///
    /// Messages from one sender to one [`Address`] stay in order. A message to the calling thread's own supervisor is
    /// handled before this method returns.
    fn send(&mut self, message: Message);

    /// Runs a partition on the calling thread. It receives all messages that are sent after this call.
    fn start_partition(&mut self, partition: HostedPartition);

    /// Runs a coordinator on the calling thread. It receives all messages that are sent after this call.
    fn start_coordinator(&mut self, coordinator: HostedCoordinator);

    /// Runs a long computation on a worker thread, and delivers its result. The host may drop the job if the connection
    /// ends.
    fn compute(&mut self, pool: Pool, id: ConnectionId, job: impl FnOnce() -> ConnectionEvent + Send + 'static);

    /// Calls a service, and answers the connection `id` under `token`. By default every call is refused.
    fn run_command(&mut self, id: ConnectionId, token: u64, _command: ServiceCall) {
        let answer = Answer::Gone(ErrorCode::UnsupportedVersion);
        self.send(Message::Connection(id, ConnectionEvent::Answer { token, answer }));
    }
}

/// Callbacks that notify the host of events. The broker uses them for readiness and metrics, the simulator for checking
/// invariants.
pub trait Observer {
    /// A metadata image was published, and [`DiskIo::open_logs`] was called for its new replicas.
    fn image_published(&mut self);

    /// A log was opened, or could not be opened.
    fn log_opened(&mut self, partition: TopicPartition, result: Result<(&Log, &Recovery), &Failure>);

    /// A replica or witness has opened again after a passing failure. `view` is `None` for a witness, and for a log
    /// that had never been open: [`Observer::log_opened`] reports that one too.
    fn reopened(&mut self, _view: Option<&PartitionView>, _suffix_lost: bool) {}

    /// A log was closed with records that may not be durable, so the process must not mark its stop as clean.
    fn log_left_unflushed(&mut self);

    /// The startup of a replica from [`DiskIo::open_logs`] is over: the replica has learned of its first leader, or has
    /// failed or stopped before that. Called once per replica.
    fn replica_start_ended(&mut self) {}

    /// A partition was started while it was running already, which is a bug of the metadata core.
    fn started_twice(&mut self, partition: TopicPartition);

    /// A replica or witness has stopped because an invariant is violated, which is a bug.
    fn invariant_violated(&mut self, partition: TopicPartition, violation: InvariantViolation);

    /// The removal of a partition from this broker begins. If the partition was moved away, `retired` is the role that
    /// this broker had: replica or witness. It is `None` if the topic was deleted.
    fn removing(&mut self, _partition: TopicPartition, _retired: Option<ReplicaKind>) {}

    /// The session with `broker` has started or ended. `process` identifies the peer's process, or is `None` if the
    /// session has ended.
    fn session_changed(&mut self, broker: BrokerId, process: Option<ReplicaInstance>);

    /// A session with `broker` was refused: by the peer if `by_remote` is true, otherwise by this broker.
    fn session_refused(&mut self, broker: BrokerId, by_remote: bool, reason: Refusal);

    /// A login or a request was refused, or an administrative request was allowed.
    fn audit(&mut self, _event: AuditEvent) {}

    /// A SASL login or its session has ended. `mechanism` is `None` if the client has named no enabled one.
    fn login_ended(&mut self, _mechanism: Option<SaslMechanism>, _result: LoginResult) {}

    /// A transaction that no coordinator would have ended was aborted.
    fn hanging_transaction_aborted(&mut self) {}

    /// A replica has answered an operator's request to give up lost voters by force. `token` identifies the request.
    fn forced(&mut self, _token: u64, _result: Result<ForceResult, ForceRefusal>) {}
}
