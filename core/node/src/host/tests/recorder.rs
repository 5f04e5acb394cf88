//! A mock host that only records the calls it receives.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::sessions::{Refusal, SocketEffect};
use millrace_raft::{ReplicaInstance, Settings};
use millrace_replica::{ConnectionId, InvariantViolation};
use millrace_storage::{Failure, FlushWork, Log, LogConfig, Recovery, StorageJob};
use millrace_types::{BrokerId, Instant, TopicPartition};
use parking_lot::Mutex;

use crate::connection::ConnectionEvent;
use crate::host::*;
use crate::testing::World;

pub(super) struct Recorder {
    pub(super) context: Context,
    messages: Arc<Mutex<Vec<Message>>>,
    pub(super) writes: Vec<WalWrite>,
    pub(super) retries: Vec<WalWrite>,
    pub(super) jobs: Vec<StorageJob>,
    pub(super) store_requests: Vec<millrace_tier::Request>,
    /// The number of partitions and coordinators that were started.
    pub(super) started: usize,
    pub(super) is_unflushed: bool,
    pub(super) violations: Vec<(TopicPartition, InvariantViolation)>,
}

impl Recorder {
    pub(super) fn new(world: &World) -> Self {
        let context = Context {
            front: Arc::clone(&world.shared),
            me: world.storage.me(),
            disk: Arc::new(world.storage.disk.clone()),
            journal: millrace_storage::SharedJournal::default(),
            send_budget: Arc::clone(&world.storage.send_budget),
            timing: Settings::default(),
            has_peers: true,
        };
        Self {
            context,
            messages: Arc::default(),
            writes: Vec::new(),
            retries: Vec::new(),
            jobs: Vec::new(),
            store_requests: Vec::new(),
            started: 0,
            is_unflushed: false,
            violations: Vec::new(),
        }
    }

    /// Takes the messages since the last call.
    pub(super) fn sent(&self) -> Vec<Message> {
        std::mem::take(&mut self.messages.lock())
    }
}

impl Host for Recorder {
    fn context(&self) -> &Context {
        &self.context
    }
    fn seed(&mut self) -> u64 {
        1
    }
}

impl DiskIo for Recorder {
    fn flush(&mut self, _: TopicPartition, _: FlushWork) {}
    fn write_wal(&mut self, write: WalWrite) {
        self.writes.push(write);
    }
    fn read_wal(&mut self, _: TopicPartition) {}
    fn write_journal(&mut self, _: Vec<JournalWrite>) {}
    fn open_logs(&mut self, _: Vec<LogToOpen>) {}
    fn run(&mut self, job: StorageJob) {
        self.jobs.push(job);
    }
    fn completer(&self) -> Completer {
        let messages = Arc::clone(&self.messages);
        Arc::new(move |message| messages.lock().push(message))
    }
    fn log_config(&self, config: LogConfig) -> LogConfig {
        config
    }
}

impl Network for Recorder {
    fn peer_socket(&mut self, _: SocketEffect) {}
    fn call_store(&mut self, call: millrace_tier::Call) {
        self.store_requests.push(call.request);
    }
}

impl Timers for Recorder {
    fn set_timer(&mut self, _: Address, _: Instant) {}
    fn retry_after(&mut self, _: Duration, write: WalWrite) {
        self.retries.push(write);
    }
}

impl Threads for Recorder {
    fn send(&mut self, message: Message) {
        self.messages.lock().push(message);
    }
    fn start_partition(&mut self, _: HostedPartition) {
        self.started += 1;
    }
    fn start_coordinator(&mut self, _: HostedCoordinator) {
        self.started += 1;
    }
    fn compute(&mut self, _: Pool, _: ConnectionId, _: impl FnOnce() -> ConnectionEvent + Send + 'static) {}
}

impl Observer for Recorder {
    fn image_published(&mut self) {}
    fn log_opened(&mut self, _: TopicPartition, _: Result<(&Log, &Recovery), &Failure>) {}
    fn log_left_unflushed(&mut self) {
        self.is_unflushed = true;
    }
    fn started_twice(&mut self, partition: TopicPartition) {
        panic!("{partition} runs already");
    }
    fn invariant_violated(&mut self, partition: TopicPartition, violation: InvariantViolation) {
        self.violations.push((partition, violation));
    }
    fn session_changed(&mut self, _: BrokerId, _: Option<ReplicaInstance>) {}
    fn session_refused(&mut self, _: BrokerId, _: bool, _: Refusal) {}
}
