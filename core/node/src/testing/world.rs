//! `World`, a test broker: it runs connections and replicas, and delivers their messages and timers.

mod clients;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use millrace_cluster::Directory;
use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::transaction::TransactionRequest;
use millrace_metadata::config::{BrokerConfig, Fidelity};
use millrace_metadata::{
    Broker, BrokerRole, Change, Command, CreateTopics, Endpoint, Entry, Image, LocalState, NewTopic, TopicIds, apply,
    plan,
};
use millrace_protocol::CheckJob;
use millrace_replica::testing::{Done, Storage, Work};
use millrace_replica::{
    Caller, ConnectionId, Core, PartitionAnswer, PartitionOp, Replica, ReplicaEffect, ReplicaEvent, ReplyTo, log_config,
};
use millrace_storage::{CrashKind, SimDisk, WarmJob};
use millrace_tier::MemoryStore;
use millrace_types::{BrokerId, Instant, Now, TopicId, TopicPartition};
use parking_lot::Mutex;

use super::{BROKER, DIRECTORY, LISTENER, at_ms};
use crate::api::BuildJob;
use crate::call::{Answer, Call};
use crate::connection::{Connection, ConnectionEffect, ConnectionEvent};
use crate::front_state::FrontState;
use crate::settings::Settings;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Addressee {
    Connection(ConnectionId),
    Replica(TopicPartition),
}

enum Message {
    Connection(ConnectionId, ConnectionEvent),
    Replica(TopicPartition, ReplicaEvent),
}

/// A job that a connection hands to a storage or worker thread.
enum Job {
    Warm(WarmJob),
    Check(CheckJob),
    Build(BuildJob),
    /// The next step of a request, which a test can hold back like a job.
    Continue,
}

impl Job {
    /// Does the work, and returns its completion under `token`.
    fn run(self, token: u64) -> ConnectionEvent {
        match self {
            Self::Warm(job) => {
                job.run();
                ConnectionEvent::Warmed { token }
            }
            Self::Continue => ConnectionEvent::Continue(token),
            Self::Check(job) => ConnectionEvent::Checked { token, checked: job.run() },
            Self::Build(job) => ConnectionEvent::Built { token, body: job.run() },
        }
    }
}

/// A broker's data path without threads, sockets and clocks.
pub(crate) struct World {
    pub(crate) now: Now,
    pub(crate) shared: Arc<FrontState>,
    pub(crate) storage: Storage,
    /// While set, jobs for storage and worker threads (flushes, reads, response builds) are queued but not run.
    pub(crate) hold: bool,
    /// The replicas' answers to calls made with [`World::call`], by token.
    pub(crate) answers: BTreeMap<u64, PartitionAnswer>,
    /// The `Call::Elect` calls that the test has yet to answer: caller, partition, and the broker that should lead.
    pub(crate) elections: VecDeque<(ReplyTo, TopicPartition, BrokerId)>,
    /// The routed calls that the test has yet to answer, with their callers.
    pub(crate) routed: VecDeque<(ReplyTo, RoutedCall)>,
    /// The calls to transaction coordinators that the test has yet to deliver.
    pub(crate) transaction_calls: VecDeque<(ReplyTo, TransactionRequest)>,
    /// The metadata commands that the test has yet to answer.
    pub(crate) commands: VecDeque<(ReplyTo, Command)>,
    /// The calls to the services, which a test answers.
    pub(crate) service_calls: VecDeque<(ReplyTo, crate::command::ServiceCall)>,
    /// While set, calls to replicas fail as if their queues were full.
    pub(crate) refuse_calls: bool,
    pub(crate) stopped: BTreeSet<TopicPartition>,
    /// The calls to replicas since the last [`World::take_log`], as kind and partition number, such as `watch 0`.
    log: Vec<String>,
    ids: TopicIds,
    replicas: BTreeMap<TopicPartition, Replica>,
    connections: BTreeMap<ConnectionId, Connection>,
    timers: BTreeMap<Addressee, Instant>,
    messages: VecDeque<Message>,
    sent: BTreeMap<ConnectionId, VecDeque<Bytes>>,
    closed: BTreeMap<ConnectionId, &'static str>,
    /// The events of the audit log.
    pub(crate) audits: Vec<crate::audit::AuditEvent>,
    next_connection: u64,
    /// The connections' pending jobs, keyed by their number in the storage queue.
    jobs: BTreeMap<u64, (ConnectionId, u64, Job)>,
    next_job: u64,
    /// The store of tiered storage.
    pub(crate) store: MemoryStore,
    /// The reader's calls that are not made yet. They stay here while `store_hangs`.
    pub(crate) store_calls: VecDeque<millrace_tier::Call>,
    pub(crate) store_hangs: bool,
    /// The connections whose downloads have ended.
    woken: Arc<Mutex<Vec<ConnectionId>>>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self::with_config(seed, &[])
    }

    pub(crate) fn with_config(seed: u64, config: &[(&str, &str)]) -> Self {
        Self::with_fidelity(seed, config, Fidelity::default())
    }

    pub(crate) fn with_fidelity(seed: u64, config: &[(&str, &str)], fidelity: Fidelity) -> Self {
        let config = [("node.id", "1")].iter().chain(config);
        let config = BrokerConfig::new(config.map(|(key, value)| (*key, *value))).expect("valid configuration");
        let config = config.with_fidelity(fidelity);
        let settings = Settings::new(&config, 1, "/data".to_owned());
        let mut image = Image::new(LocalState { broker: Some(BROKER), config, ..LocalState::default() });
        let genesis = Change::Genesis { cluster_id: "test-cluster".to_owned(), acceptors: Vec::new(), level: 0 };
        apply(&mut image, &Entry::new(vec![genesis])).expect("the first entry");
        let endpoint = Endpoint { listener: LISTENER.to_owned(), host: "broker.test".to_owned(), port: 9092 };
        let broker = Broker {
            id: BROKER,
            rack: None,
            endpoints: vec![endpoint],
            directory: DIRECTORY,
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: 0,
            policy: [].into(),
        };
        command(&mut image, &mut TopicIds::new(1), Command::RegisterBroker(broker));
        let directory = Arc::new(Directory::new(image));
        let shared = FrontState::new(directory, Arc::new(settings), seed);
        shared.producer_ids.begin(1);
        Self::over(Storage::new(seed), Arc::new(shared), at_ms(0))
    }

    fn over(storage: Storage, shared: Arc<FrontState>, now: Now) -> Self {
        Self {
            now,
            shared,
            storage,
            hold: false,
            refuse_calls: false,
            elections: VecDeque::new(),
            transaction_calls: VecDeque::new(),
            routed: VecDeque::new(),
            commands: VecDeque::new(),
            service_calls: VecDeque::new(),
            answers: BTreeMap::new(),
            stopped: BTreeSet::new(),
            log: Vec::new(),
            ids: TopicIds::new(2),
            replicas: BTreeMap::new(),
            connections: BTreeMap::new(),
            timers: BTreeMap::new(),
            messages: VecDeque::new(),
            sent: BTreeMap::new(),
            closed: BTreeMap::new(),
            audits: Vec::new(),
            next_connection: 0,
            jobs: BTreeMap::new(),
            next_job: 0,
            store: MemoryStore::default(),
            store_calls: VecDeque::new(),
            store_hangs: false,
            woken: Arc::default(),
        }
    }

    /// Simulates a crash and returns the restarted broker, with the disk as the crash left it. The metadata are kept
    /// unchanged.
    pub(crate) fn crash(&self, kind: CrashKind) -> Self {
        self.crash_after(kind, |_| {})
    }

    /// Like [`World::crash`], but `damage` changes the disk before the next start.
    pub(crate) fn crash_after(&self, kind: CrashKind, damage: impl FnOnce(&SimDisk)) -> Self {
        let mut next = self.reopen(kind, damage);
        next.run();
        next
    }

    /// Like [`World::crash_after`], but the replicas have not handled their start yet.
    pub(crate) fn reopen(&self, kind: CrashKind, damage: impl FnOnce(&SimDisk)) -> Self {
        let image = self.shared.directory.image();
        let directory = Arc::new(Directory::new(Image::clone(&image)));
        let config = &image.local().config;
        let settings = Settings::new(config, self.shared.settings.incarnation + 1, "/data".to_owned());
        let start = settings.incarnation;
        let shared = FrontState::new(directory, Arc::new(settings), self.now.instant.as_micros());
        shared.producer_ids.begin(start);
        let mut next = Self::over(self.storage.crash(kind, damage), Arc::new(shared), self.now);
        next.ids = self.ids.clone();
        let partitions: Vec<_> = image.topics().flat_map(|topic| topic.partitions_on(BROKER)).collect();
        for partition in partitions {
            next.start_replica(partition);
        }
        next
    }

    /// Creates a topic and starts its replicas.
    pub(crate) fn topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> TopicId {
        let mut topic = NewTopic::with_defaults(name);
        topic.partitions = partitions;
        topic.configs = configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
        let create = Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
        self.change(create);
        let id = self.shared.directory.image().topic(name).expect("the topic is created").id;
        for partition in 0..partitions {
            self.start_replica(TopicPartition::new(id, partition));
        }
        self.run();
        id
    }

    /// Applies a command to the metadata and publishes the image.
    pub(crate) fn change(&mut self, change: Command) {
        let mut image = Image::clone(&self.shared.directory.image());
        command(&mut image, &mut self.ids, change);
        self.shared.directory.publish_image(Arc::new(image));
    }

    /// The core of a replica.
    pub(crate) fn replica(&self, partition: TopicPartition) -> &Replica {
        &self.replicas[&partition]
    }

    pub(crate) fn start_replica(&mut self, partition: TopicPartition) {
        let image = self.shared.directory.image();
        let topic = image.topic_by_id(partition.topic).expect("the topic exists");
        let replica = self.storage.replica(partition, log_config(&topic.settings, &image), self.now);
        self.shared.directory.publish(replica.view());
        self.replicas.insert(partition, replica);
        self.messages.push_back(Message::Replica(partition, ReplicaEvent::Start));
    }

    /// Calls a replica as another core would; the answer is stored in `answers` under the token.
    pub(crate) fn call(&mut self, partition: TopicPartition, token: u64, op: PartitionOp) {
        let from = ReplyTo { caller: Caller::Metadata, token };
        self.event(partition, ReplicaEvent::Call { from, op });
    }

    /// Delivers an event to a replica and runs until no work is left.
    pub(crate) fn event(&mut self, partition: TopicPartition, event: ReplicaEvent) {
        self.messages.push_back(Message::Replica(partition, event));
        self.run();
    }

    /// Advances the clock by `ms` milliseconds, firing each timer at its deadline.
    pub(crate) fn advance(&mut self, ms: u64) {
        let end = Now {
            instant: self.now.instant.after(std::time::Duration::from_millis(ms)),
            wall: self.now.wall + i64::try_from(ms).expect("small"),
        };
        while let Some((to, due)) = self.timers.iter().map(|(to, due)| (*to, *due)).min_by_key(|timer| timer.1) {
            if due > end.instant {
                break;
            }
            let passed = i64::try_from(due.since(self.now.instant).as_millis()).expect("small");
            self.now = Now { instant: due.max(self.now.instant), wall: self.now.wall + passed };
            self.timers.remove(&to);
            self.messages.push_back(match to {
                Addressee::Connection(id) => Message::Connection(id, ConnectionEvent::Timer),
                Addressee::Replica(partition) => Message::Replica(partition, ReplicaEvent::Timer),
            });
            self.run();
        }
        self.now = end;
    }

    /// Takes the log of calls made to replicas, one line per call.
    pub(crate) fn take_log(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log)
    }

    /// Does the oldest piece of waiting storage work; returns `false` when there is none.
    pub(crate) fn work_once(&mut self) -> bool {
        let Some(work) = self.storage.work.pop_front() else { return false };
        match self.storage.finish(work) {
            Done::Replica(partition, event) => self.messages.push_back(Message::Replica(partition, event)),
            Done::Elsewhere(number) => {
                let (id, token, job) = self.jobs.remove(&number).expect("a connection has requested it");
                self.messages.push_back(Message::Connection(id, job.run(token)));
            }
            Done::Nothing => {}
        }
        self.run();
        true
    }

    /// Runs until no work is left.
    pub(crate) fn run(&mut self) {
        loop {
            while let Some(message) = self.messages.pop_front() {
                match message {
                    Message::Connection(id, event) => self.step_connection(id, event),
                    Message::Replica(partition, event) => self.step_replica(partition, event),
                }
            }
            if let Some(call) = self.store_calls.pop_front_if(|_| !self.store_hangs) {
                self.store_calls.extend((call.done)(self.now.instant, self.store.call(&call.request)));
                let woken = |id| Message::Connection(id, ConnectionEvent::Downloaded);
                self.messages.extend(self.woken.lock().drain(..).map(woken));
            } else if self.hold || !self.work_once() {
                return;
            }
        }
    }

    fn step_connection(&mut self, id: ConnectionId, event: ConnectionEvent) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut effects = Vec::new();
        connection.step(self.now, event, &mut effects);
        for effect in effects {
            match effect {
                ConnectionEffect::Send(frame) => self.sent.entry(id).or_default().push_back(frame.to_bytes()),
                ConnectionEffect::Call { token, call } => {
                    self.deliver(ReplyTo { caller: Caller::Connection(id), token }, call)
                }
                ConnectionEffect::CancelWatch { token, partition } => {
                    self.log.push(format!("cancel {}", partition.partition));
                    let from = ReplyTo { caller: Caller::Connection(id), token };
                    self.messages.push_back(Message::Replica(partition, ReplicaEvent::Cancel { from }));
                }
                ConnectionEffect::Continue(number) => self.ask(id, number, Job::Continue),
                ConnectionEffect::Warm { token, job } => self.ask(id, token, Job::Warm(job)),
                ConnectionEffect::Download(awaited) => {
                    let woken = Arc::clone(&self.woken);
                    assert!(self.shared.remote.wait(id.0, &awaited, move || woken.lock().push(id)));
                    self.store_calls.extend(self.shared.remote.calls(self.now.instant));
                }
                ConnectionEffect::Check { token, job } => self.ask(id, token, Job::Check(job)),
                ConnectionEffect::Build { token, job } => self.ask(id, token, Job::Build(job)),
                ConnectionEffect::Timer(at) => drop(self.timers.insert(Addressee::Connection(id), at)),
                ConnectionEffect::Verify(job) => {
                    self.messages.push_back(Message::Connection(id, ConnectionEvent::Verified(job.run())));
                }
                ConnectionEffect::Command { token, command } => {
                    self.service_calls.push_back((ReplyTo { caller: Caller::Connection(id), token }, *command));
                }
                ConnectionEffect::LoginEnded(..) => {}
                ConnectionEffect::Audit(event) => self.audits.push(*event),
                ConnectionEffect::Close(why) => drop(self.closed.insert(id, why)),
            }
        }
    }

    fn ask(&mut self, id: ConnectionId, token: u64, job: Job) {
        self.next_job += 1;
        self.jobs.insert(self.next_job, (id, token, job));
        self.storage.work.push_back(Work::Elsewhere(self.next_job));
    }

    fn deliver(&mut self, from: ReplyTo, call: Call) {
        let (partition, op) = match call {
            Call::Partition(partition, op) => (partition, op),
            Call::Elect { partition, to, .. } => return self.elections.push_back((from, partition, to)),
            Call::Routed(call) => return self.routed.push_back((from, call)),
            Call::Transaction(_, request) => return self.transaction_calls.push_back((from, request)),
            Call::Metadata(command) => return self.commands.push_back((from, command)),
            Call::Group(..) => panic!("no group coordinator is hosted"),
        };
        let kind = match &op {
            PartitionOp::Produce { .. } => "produce",
            PartitionOp::WriteMarker { .. } => "marker",
            PartitionOp::Watch { .. } => "watch",
            PartitionOp::DeleteRecords { .. } => "delete",
            PartitionOp::ReadKeys { .. } => "read keys",
            PartitionOp::Copy(_) => "copy",
            PartitionOp::Measure
            | PartitionOp::Confirm
            | PartitionOp::Hold { .. }
            | PartitionOp::Cut(_)
            | PartitionOp::Anchor(_) => "point",
            PartitionOp::Describe | PartitionOp::DescribeProducers => "describe",
        };
        self.log.push(format!("{kind} {}", partition.partition));
        if self.replicas.contains_key(&partition) && !self.refuse_calls {
            self.messages.push_back(Message::Replica(partition, ReplicaEvent::Call { from, op }));
        } else {
            self.answer(from, Answer::Gone(millrace_types::ErrorCode::NotLeaderOrFollower));
        }
    }

    pub(crate) fn answer(&mut self, to: ReplyTo, answer: Answer) {
        match (to.caller, answer) {
            (Caller::Connection(id), answer) => {
                let event = ConnectionEvent::Answer { token: to.token, answer };
                self.messages.push_back(Message::Connection(id, event));
            }
            (_, Answer::Partition(answer)) => drop(self.answers.insert(to.token, answer)),
            (_, answer) => panic!("{answer:?} has no receiver"),
        }
    }

    fn step_replica(&mut self, partition: TopicPartition, event: ReplicaEvent) {
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let mut effects = Vec::new();
        replica.step(self.now, event, &mut effects);
        for effect in effects {
            match self.storage.take_of_one(partition, effect) {
                None => {}
                Some(ReplicaEffect::Answer { to, answer }) => self.answer(to, Answer::Partition(answer)),
                Some(ReplicaEffect::Timer(at)) => drop(self.timers.insert(Addressee::Replica(partition), at)),
                Some(ReplicaEffect::Store { ticket, request, .. }) => {
                    let stored = ReplicaEvent::Stored(ticket, self.store.call(&request));
                    self.messages.push_back(Message::Replica(partition, stored));
                }
                Some(ReplicaEffect::Stopped) => drop(self.stopped.insert(partition)),
                Some(effect) => panic!("a single replica has no others: {effect:?}"),
            }
        }
    }
}

fn command(image: &mut Image, ids: &mut TopicIds, command: Command) {
    let planned = plan(image, ids, command);
    let entry = planned.entry.unwrap_or_else(|| panic!("refused: {:?}", planned.result));
    apply(image, &entry).expect("a planned entry applies");
}
