//! The state shared by the actors of one arbiter (a thread that runs actors), and the delivery of their messages.
//!
//! Each actor runs one core: a deterministic state machine, such as a replica or a client connection. A message to a
//! core of the same arbiter goes straight into that core's event queue (`Mailbox`), and wakes no other thread. Messages
//! to other threads are collected until all actors that are ready have had their turn, and leave in batches.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_cluster::leaders::MAX_ELECTIONS;
use millrace_cluster::sessions::{OutgoingFrames, PeerMessage, Sent, SessionsEvent};
use millrace_cluster::vitals::is_large_transfer;
use millrace_node::coordinator::{CoordinatorEvent, CoordinatorId};
use millrace_node::host::{Address, Context, Message, MetadataInput, Stage, Supervisor, Undeliverable};
use millrace_raft::ReplicaKey;
use millrace_replica::{ConnectionId, ReplicaEvent};
use millrace_types::{BrokerId, TopicPartition};
use tokio::sync::Notify;

use super::connections::Connections;
use super::forcing::ForceRequests;
use super::journal_thread::JournalThread;
use super::mailbox::Mailbox;
use super::pace::Pace;
use super::run_queue::RunQueue;
use super::sessions_handle::SessionsHandle;
use super::storage_queue::StorageQueue;
use super::timers::Timers;
use crate::inbox::countdown::Countdown;
use crate::inbox::message::ArbiterMessage;
use crate::metrics::ARBITER_LONGEST_TURN;
use crate::state::ServerState;

/// New calls (requests from another core) are refused while a core's event queue holds at least this many events.
pub const CALL_BOUND: usize = 4_096;

/// Followers of a busy partition learn of a commit with its next records, or after this time.
const WATERMARK_DELAY: Duration = Duration::from_millis(200);

/// The state that the actors of one arbiter share. It never leaves the arbiter's thread.
pub(super) struct ArbiterState {
    /// Index of this arbiter, starting at 0.
    pub(super) number: usize,
    pub(super) shared: Arc<ServerState>,
    pub(super) context: Context,
    /// The timers of all actors but the partitions.
    pub(super) timers: Rc<Timers>,
    /// The timers of the partitions. They have a queue of their own, so that no other timer waits behind thousands.
    pub(super) replica_timers: Rc<Timers>,
    /// Keeps bulk work from delaying the other actors of this arbiter.
    pub(super) pace: Rc<Pace>,
    /// Keeps thousands of partitions from doing the same.
    pub(super) run_queue: Rc<RunQueue>,
    pub(super) storage: Rc<StorageQueue>,
    pub(super) connections: Connections,
    /// The event queues of this arbiter's replicas and witnesses (voters that store no records).
    pub(super) replicas: RefCell<HashMap<TopicPartition, Rc<Mailbox<ReplicaEvent>>>>,
    /// The event queues of this arbiter's coordinators of groups and transactions.
    pub(super) coordinators: RefCell<BTreeMap<CoordinatorId, Rc<Mailbox<CoordinatorEvent>>>>,
    /// The event queue of the metadata core. This field and `journal` are set only on the arbiter that runs it.
    pub(super) metadata: OnceCell<Rc<Mailbox<MetadataInput>>>,
    pub(super) journal: OnceCell<JournalThread>,
    /// Handle to the actor of the peer sessions. Set only on the arbiter that runs that actor.
    pub(super) sessions: OnceCell<Rc<SessionsHandle>>,
    pub(super) forcing: ForceRequests,
    supervisor: RefCell<Supervisor>,
    /// Held while the supervisor works on a stage of the shutdown. Dropping it tells the shutdown that this arbiter has
    /// finished the stage.
    stage_countdown: RefCell<Option<Countdown>>,
    /// The messages for other arbiters, indexed by destination arbiter.
    outbox: Vec<RefCell<Vec<ArbiterMessage>>>,
    /// The messages for other brokers that bypass the sessions actor.
    frames: RefCell<OutgoingFrames>,
    /// Wakes the task that sends the outbox and the work for the storage threads.
    has_output: Notify,
}

/// The arbiter of the calling thread as the host of cores. `host.rs` implements the traits.
pub(super) struct ArbiterHost<'a>(pub(super) &'a Rc<ArbiterState>);

impl ArbiterState {
    /// Creates the state of an arbiter that has no actors yet.
    pub(super) fn new(number: usize, shared: Arc<ServerState>) -> Rc<Self> {
        let inbox = Arc::clone(shared.arbiters.inbox(number));
        let parked = shared.meters.storage_parked.clone();
        let context = Context {
            front: Arc::clone(&shared.node),
            me: shared.me(),
            disk: Arc::clone(&shared.storage.disk),
            journal: shared.storage.threads.journal().clone(),
            send_budget: Arc::clone(&shared.peers.send_budget),
            timing: millrace_raft::Settings { watermark_delay: WATERMARK_DELAY, ..Default::default() },
            has_peers: shared.peers.queues.is_some(),
        };
        Rc::new(Self {
            number,
            context,
            timers: Timers::new(),
            replica_timers: Timers::new(),
            pace: Pace::new(shared.clock),
            run_queue: RunQueue::timed(shared.clock),
            storage: StorageQueue::new(shared.storage.threads.clone(), inbox, parked),
            connections: Connections::new(shared.node.settings.connections_max_idle),
            replicas: RefCell::default(),
            coordinators: RefCell::default(),
            metadata: OnceCell::new(),
            journal: OnceCell::new(),
            sessions: OnceCell::new(),
            forcing: ForceRequests::default(),
            supervisor: RefCell::default(),
            stage_countdown: RefCell::default(),
            outbox: (0..shared.arbiters.placement.arbiters()).map(|_| RefCell::default()).collect(),
            frames: RefCell::default(),
            has_output: Notify::new(),
            shared,
        })
    }

    /// Sends a message to a core on any arbiter.
    pub(super) fn send(self: &Rc<Self>, message: Message) {
        match self.arbiter_of(message.address()) {
            Ok(arbiter) if arbiter == self.number && !self.must_pass_inbox(&message) => self.deliver(message),
            Ok(arbiter) => self.outbox[arbiter].borrow_mut().push(ArbiterMessage::Message(message)),
            Err(why) => message.refuse(why, &mut ArbiterHost(self)),
        }
    }

    /// Frames reach replicas through the inbox. The sessions' notices and frames must not overtake them there.
    fn must_pass_inbox(&self, message: &Message) -> bool {
        matches!(message, Message::Replica(..)) && self.sessions.get().is_some_and(|sessions| sessions.is_in_turn.get())
    }

    /// Sends a replica's message to another broker, past the sessions actor if it has a shortcut.
    pub(super) fn send_to_peer(self: &Rc<Self>, broker: BrokerId, message: PeerMessage, catch_up: bool) {
        let bytes = message.records.len();
        let sent = self.shared.peers.shortcuts.send(broker, message, catch_up, &mut self.frames.borrow_mut());
        let event = match sent {
            Sent::Done if is_large_transfer(bytes) => SessionsEvent::Carried(bytes),
            Sent::Done => return,
            Sent::NoSession => {
                self.context.send_budget.arrive(broker, bytes);
                SessionsEvent::Dropped(broker)
            }
            Sent::ForCore(PeerMessage { partition, to, message, records }) => {
                let to = ReplicaKey { broker, directory: to };
                SessionsEvent::Send { partition, to, message, records: records.to_bytes(), catch_up }
            }
        };
        self.send(Message::Sessions(event));
    }

    fn arbiter_of(&self, core: Address) -> Result<usize, Undeliverable> {
        let placement = self.shared.arbiters.placement;
        Ok(match core {
            Address::Replica(partition) => placement.partition(&partition),
            Address::Connection(id) => placement.connection(id),
            Address::Metadata => placement.metadata(),
            Address::Sessions | Address::Leaders | Address::Gossip | Address::Calls => {
                if self.context.has_peers {
                    placement.sessions()
                } else {
                    self.number
                }
            }
            // Check for a coordinator on this arbiter first. It must still get its messages after its internal topic
            // was removed from the metadata, when the lookup below would fail.
            Address::Coordinator(id) if self.coordinators.borrow().contains_key(&id) => self.number,
            Address::Coordinator(id) => {
                let image = self.shared.node.directory.image();
                placement.partition(&id.partition(&image).ok_or(Undeliverable::NoInternalTopic)?)
            }
        })
    }

    /// Delivers a message to a core of this arbiter. If the core's queue is full, calls (requests that expect an
    /// answer) are refused, but other messages are still accepted.
    ///
    /// Those other messages cannot pile up: their number is bounded by the jobs, calls and fetches in progress.
    pub(super) fn deliver(self: &Rc<Self>, message: Message) {
        if message.caller().is_some() && self.is_busy(message.address()) {
            return self.refuse(message, Undeliverable::Busy);
        }
        match message {
            Message::Replica(partition, event) if let Some(mailbox) = self.replicas.borrow().get(&partition) => {
                mailbox.push(event)
            }
            Message::Connection(id, event) if let Some(mailbox) = self.connections.mailbox(id) => mailbox.push(event),
            Message::Coordinator(id, event) if let Some(mailbox) = self.coordinators.borrow().get(&id) => {
                mailbox.push(event)
            }
            Message::Metadata(input) if let Some(mailbox) = self.metadata.get() => mailbox.push(input),
            Message::Sessions(event) if let Some(sessions) = self.sessions.get() => sessions.push(event),
            Message::Leaders(event) if let Some(sessions) = self.sessions.get() => sessions.push_to_leaders(event),
            Message::Calls(event) if let Some(sessions) = self.sessions.get() => sessions.push_to_calls(event),
            Message::Supervisor(partition, event) => {
                self.supervise(|supervisor, host| supervisor.handle(partition, event, host));
            }
            message => self.refuse(message, Undeliverable::Gone),
        }
    }

    fn is_busy(&self, core: Address) -> bool {
        match core {
            Address::Replica(partition) => {
                self.replicas.borrow().get(&partition).is_some_and(|mailbox| mailbox.len() >= CALL_BOUND)
            }
            Address::Coordinator(id) => {
                self.coordinators.borrow().get(&id).is_some_and(|mailbox| mailbox.len() >= CALL_BOUND)
            }
            Address::Metadata => self.metadata.get().is_some_and(|mailbox| mailbox.len() >= CALL_BOUND),
            Address::Leaders => {
                self.sessions.get().is_some_and(|sessions| sessions.waiting_for_leaders() >= MAX_ELECTIONS)
            }
            Address::Calls => self.sessions.get().is_some_and(|sessions| sessions.waiting_for_calls() >= CALL_BOUND),
            Address::Connection(_) | Address::Sessions | Address::Gossip => false,
        }
    }

    fn refuse(self: &Rc<Self>, message: Message, why: Undeliverable) {
        if message.caller().is_some() {
            self.shared.meters.calls_refused.increment(1);
        }
        message.refuse(why, &mut ArbiterHost(self));
    }

    /// Has the output for other threads sent after the turns of the actors that are ready now. Those threads then wake
    /// once for a whole request or frame, and its flushes make one group.
    pub(super) fn send_later(&self) {
        let has_messages = || self.outbox.iter().any(|batch| !batch.borrow().is_empty());
        if self.storage.has_work() || !self.frames.borrow().is_empty() || has_messages() {
            self.has_output.notify_one();
        }
    }

    /// Does the sending for [`ArbiterState::send_later`]; never returns.
    pub(super) async fn keep_sending(self: Rc<Self>) {
        loop {
            self.has_output.notified().await;
            self.send_output();
            self.send_later();
        }
    }

    /// Sends the frames for other brokers, the messages for other arbiters and the work for the storage threads. If a
    /// destination's inbox is full, the calls (requests that expect an answer) are refused with `ThreadBusy`.
    pub(super) fn send_output(self: &Rc<Self>) {
        for (broker, connection, frame) in self.frames.borrow_mut().take() {
            self.shared.peers.outlets.send(broker, connection, frame);
        }
        for (arbiter, batch) in self.outbox.iter().enumerate().filter(|(_, batch)| !batch.borrow().is_empty()) {
            let refused = self.shared.arbiters.inbox(arbiter).send_batch(&mut batch.borrow_mut());
            refused.into_iter().for_each(|call| self.refuse(call, Undeliverable::ThreadBusy));
        }
        self.storage.send();
    }

    /// Runs `act` on the supervisor, which starts and stops this arbiter's partitions and coordinators.
    ///
    /// If the supervisor has then finished the current shutdown stage, drops `stage_countdown` so that the shutdown
    /// continues.
    pub(super) fn supervise(self: &Rc<Self>, act: impl FnOnce(&mut Supervisor, &mut ArbiterHost<'_>)) {
        let mut supervisor = self.supervisor.borrow_mut();
        act(&mut supervisor, &mut ArbiterHost(self));
        let is_done = supervisor.is_stage_done();
        drop(supervisor);
        if is_done && let Some(countdown) = self.stage_countdown.take() {
            // The next stage relies on the messages of this one.
            self.send_output();
            drop(countdown);
        }
        self.send_later();
    }

    /// Begins a shutdown stage, and drops `countdown` when the stage is complete.
    pub(super) fn begin_stage(self: &Rc<Self>, stage: Stage, countdown: Countdown) {
        self.stage_countdown.replace(Some(countdown));
        self.supervise(|supervisor, host| supervisor.begin(stage, host));
    }

    /// Publishes the lengths of the queues and the longest turn, for `/metrics`.
    pub(super) fn count(&self) {
        let replicas: usize = self.replicas.borrow().values().map(|mailbox| mailbox.len()).sum();
        let coordinators: usize = self.coordinators.borrow().values().map(|mailbox| mailbox.len()).sum();
        let metadata = self.metadata.get().map_or(0, |mailbox| mailbox.len());
        let counted = self.shared.arbiters.counted(self.number);
        let sessions = self.sessions.get().map_or(0, |sessions| sessions.waiting());
        let waiting = replicas + coordinators + metadata + sessions + self.connections.waiting();
        counted.events.store(waiting, Ordering::Relaxed);
        counted.timers.store(self.timers.len() + self.replica_timers.len(), Ordering::Relaxed);
        let load = self.connections.load();
        counted.requests.store(load.requests, Ordering::Relaxed);
        counted.request_bytes.store(load.bytes, Ordering::Relaxed);
        counted.produces.store(load.produces, Ordering::Relaxed);
        counted.produce_bytes.store(load.produce_bytes, Ordering::Relaxed);
        counted.fetches.store(load.fetches, Ordering::Relaxed);
        let longest = self.pace.longest_turn(self.shared.clock.instant());
        metrics::gauge!(ARBITER_LONGEST_TURN, "arbiter" => self.number.to_string()).set(longest.as_secs_f64());
    }

    /// Returns the id for a new connection of this arbiter.
    pub(super) fn next_connection(&self) -> ConnectionId {
        self.shared.arbiters.placement.connection_id(self.number, self.connections.next_sequence())
    }
}
