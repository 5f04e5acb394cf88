//! A simulated cluster in which each broker has a replica of the same partition. Disks, links and clock are simulated.
//!
//! Links delay messages. A blocked link drops all messages; other links drop them at the rate that the test sets. A
//! crash ends the process; a power loss also drops unflushed data.

mod clock;
mod links;
mod mirror;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::{BatchHeader, BatchLimits, RecordIter, ValidBatches};
use millrace_raft::{Configuration, Envelope, Message, Position, ReplicaInstance, ReplicaKey, Voter, VoterRole};
use millrace_storage::{CrashKind, LogConfig, SimDisk};
use millrace_support::{Network, Scheduler, SeededRng};
use millrace_types::{BrokerId, DirectoryId, Instant, Now, Offset, TopicId, TopicPartition};

use super::cold::Memory;
use super::storage::{Done, Membership, Storage};
use super::{START_WALL, at_ms};
use crate::apps::{AppAnswer, AppQuestion, UnfinishedJobs};
use crate::call::{Acks, Caller, PartitionAnswer, PartitionOp, ReplyTo};
use crate::core::Core;
use crate::settings::Replication;
use crate::view::PartitionView;
use crate::witness::Witness;
use crate::{
    ForceRefusal, ForceResult, InvariantViolation, Replica, ReplicaEffect, ReplicaEvent, SendBudget, TargetVoters,
};

/// How long a peer may be silent before its session ends.
const SESSION_TIMEOUT: Duration = Duration::from_millis(400);

enum Happening {
    Frame {
        to: usize,
        envelope: Box<Envelope>,
        records: Bytes,
    },
    /// The session timeout has expired after broker `by` lost contact with broker `of`.
    Silence {
        by: usize,
        of: usize,
        last_frame: Instant,
    },
    Refetch(usize),
    Work {
        at: usize,
        incarnation: u64,
    },
}

/// One broker.
pub struct Node {
    /// The broker's disk, write-ahead log and pending storage work.
    pub storage: Storage,
    /// The broker's replica. `None` if the process is down or the broker hosts the witness.
    pub replica: Option<Replica>,
    /// The broker's witness. `None` if the process is down or the broker hosts a data replica.
    pub witness: Option<Witness>,
    /// While set, storage work is queued but not carried out.
    pub hold: bool,
    /// Whether its replica has stopped.
    pub stopped: bool,
    timer: Instant,
    /// The brokers that this broker can reach.
    reaches: BTreeSet<usize>,
    /// Whether the broker's replica has retired and its data has been removed.
    pub retired: bool,
}

impl Node {
    pub(super) fn clear_sessions(&mut self) {
        self.reaches.clear();
        self.timer = Instant::NEVER;
    }
}

/// A simulated cluster in which each broker hosts one replica of the same partition.
pub struct Cluster {
    /// The simulated time.
    pub now: Now,
    /// The brokers.
    pub nodes: Vec<Node>,
    /// Answers that no test has taken yet, by the tokens of their calls.
    pub answers: BTreeMap<u64, PartitionAnswer>,
    /// The percentage of frames that are lost.
    pub loss: u64,
    /// The maximum delay of a frame or a piece of storage work, in milliseconds.
    pub delay: u64,
    /// The source of random choices.
    pub rng: SeededRng,
    /// Messages to drop, as (sender, receiver, prefix of the message variant's name).
    pub lost: Vec<(usize, usize, &'static str)>,
    /// If set, records sent to one broker are corrupted in transit. Holds that broker's index and the number of
    /// corruptions that are still to happen.
    pub corrupt: Option<(usize, u64)>,
    /// The partition.
    pub partition: TopicPartition,
    /// The target voters, once a test has set them.
    pub(super) target: Option<TargetVoters>,
    /// The brokers that the partition is no longer assigned to.
    pub(super) gone: BTreeSet<usize>,
    /// The metadata epochs of the reassignments that leaders have reported as complete, in order.
    pub reached: Vec<u64>,
    /// The answers of the queues. A call to any other queue fails.
    pub jobs: BTreeMap<&'static str, UnfinishedJobs>,
    /// The results of forced configurations, in order.
    pub forced: Vec<Result<ForceResult, ForceRefusal>>,
    /// If set, a second response with the same records is dropped outside a stream, as a broker's sessions do. Holds
    /// the receiver and the position of each such response so far.
    pub answered: Option<BTreeSet<(usize, Position)>>,
    /// If set, collects each violated invariant with its broker. Otherwise a violation fails the test.
    pub violations: Option<Vec<(usize, InvariantViolation)>>,
    config: LogConfig,
    membership: Membership,
    network: Network<usize>,
    queue: Scheduler<Happening>,
    next_token: u64,
}

pub(super) fn key(at: usize) -> ReplicaKey {
    let id = i32::try_from(at).expect("small");
    ReplicaKey { broker: BrokerId(id), directory: DirectoryId::from_u128(0xd0 + at as u128) }
}

impl Cluster {
    /// Creates a cluster in which every broker votes and stores records.
    pub fn new(seed: u64, brokers: usize, config: LogConfig, min_in_sync: usize) -> Self {
        Self::with_witness(seed, brokers, None, config, min_in_sync)
    }

    /// Like `new`, but the broker at index `witness`, if given, votes without storing records.
    pub fn with_witness(
        seed: u64,
        brokers: usize,
        witness: Option<usize>,
        config: LogConfig,
        min_in_sync: usize,
    ) -> Self {
        Self::with_spares(seed, brokers, 0, witness, config, min_in_sync)
    }

    /// Like `with_witness`, but adds spare brokers that have no replica and are not running yet.
    pub fn with_spares(
        seed: u64,
        brokers: usize,
        spares: usize,
        witness: Option<usize>,
        config: LogConfig,
        min_in_sync: usize,
    ) -> Self {
        let role = |at| if witness == Some(at) { VoterRole::Witness } else { VoterRole::Data };
        let voters = (0..brokers).map(|at| Voter { key: key(at), role: role(at) });
        let replication = Replication { min_in_sync, ..Replication::default() };
        let membership = Membership { first: Configuration::first(voters.collect()), replication };
        let node = |at: usize| Node {
            storage: Storage::of(key(at), seed.wrapping_mul(31).wrapping_add(at as u64)),
            replica: None,
            witness: None,
            hold: false,
            stopped: false,
            timer: Instant::NEVER,
            reaches: BTreeSet::new(),
            retired: false,
        };
        let mut cluster = Self {
            now: at_ms(0),
            nodes: (0..brokers + spares).map(node).collect(),
            answers: BTreeMap::new(),
            loss: 0,
            delay: 1,
            rng: SeededRng::congruential(seed),
            lost: Vec::new(),
            corrupt: None,
            partition: TopicPartition::new(TopicId::from_u128(7), 0),
            target: None,
            gone: BTreeSet::new(),
            reached: Vec::new(),
            jobs: BTreeMap::new(),
            forced: Vec::new(),
            answered: None,
            violations: None,
            config,
            membership,
            network: Network::default(),
            queue: Scheduler::default(),
            next_token: 0,
        };
        for at in 0..brokers {
            cluster.start(at);
        }
        cluster
    }

    /// Creates a cluster and runs it until a leader is ready to report its latest offset.
    pub fn led(seed: u64, brokers: usize, config: LogConfig, min_in_sync: usize) -> Self {
        let mut cluster = Self::new(seed, brokers, config, min_in_sync);
        cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
        cluster
    }

    /// Changes the replication settings of every replica, including those that start later.
    pub fn configure(&mut self, replication: Replication) {
        self.membership.replication = replication;
        for at in 0..self.nodes.len() {
            let log = Box::new(self.config.clone());
            self.step(at, ReplicaEvent::Configure { log, replication });
        }
    }

    /// Ends a process, and replaces its disk by an empty one.
    pub fn wipe(&mut self, at: usize) {
        self.crash(at, CrashKind::Power);
        let directory = DirectoryId::from_u128(self.nodes[at].storage.me().key.directory.0.as_u128() + 0x100);
        let seed = self.rng.below(u64::MAX);
        self.nodes[at].storage = Storage::of(ReplicaKey { broker: key(at).broker, directory }, seed);
    }

    /// Sets the target voters to the brokers with their current directory ids.
    pub fn retarget(&mut self) {
        let role =
            |at: usize| if self.membership.first.is_witness(key(at)) { VoterRole::Witness } else { VoterRole::Data };
        let voter = |at: usize| Voter { key: self.nodes[at].storage.me().key, role: role(at) };
        let target: Vec<Voter> = (0..self.nodes.len()).map(voter).collect();
        for at in 0..self.nodes.len() {
            self.step(at, ReplicaEvent::Target(target.clone().into()));
        }
    }

    /// Starts the process of a broker.
    pub fn start(&mut self, at: usize) {
        let partition = self.partition;
        let config = self.config.clone();
        let now = self.now;
        assert!(!self.runs(at), "it runs");
        let node = &mut self.nodes[at];
        let mut membership = self.membership.clone();
        if membership.first.voters.iter().all(|voter| voter.key.broker != key(at).broker) {
            membership.first = Configuration::first(Vec::new());
        }
        if membership.first.is_witness(key(at)) {
            node.witness = Some(node.storage.witness(partition, membership));
        } else {
            node.replica = Some(node.storage.member(partition, config, membership, now));
        }
        node.timer = Instant::NEVER;
        node.stopped = false;
        node.retired = false;
        self.step(at, ReplicaEvent::Start);
        self.update_sessions();
        self.deliver_target(at);
    }

    /// Ends the process of a broker.
    pub fn crash(&mut self, at: usize, kind: CrashKind) {
        self.crash_after(at, kind, |_| {});
    }

    /// Like `crash`, but applies `corrupt` to the disk while the process is down.
    pub fn crash_after(&mut self, at: usize, kind: CrashKind, corrupt: impl FnOnce(&SimDisk)) {
        let node = &mut self.nodes[at];
        node.replica = None;
        node.witness = None;
        node.storage = node.storage.crash(kind, corrupt);
        node.reaches.clear();
        node.hold = false;
        self.update_sessions();
    }

    fn after(&mut self, delay: Duration, happening: Happening) {
        self.queue.push(self.now.instant.after(delay).as_micros(), happening);
    }

    fn some_delay(&mut self) -> Duration {
        Duration::from_micros(100 + self.rng.below(self.delay * 1000))
    }

    /// The handle that controls whether a broker's files count as being in the page cache.
    pub fn memory(&self, at: usize) -> Arc<Memory> {
        Arc::clone(&self.nodes[at].storage.memory)
    }

    /// The broker's counts of the bytes queued for other brokers.
    pub fn send_budget(&self, at: usize) -> Arc<SendBudget> {
        Arc::clone(&self.nodes[at].storage.send_budget)
    }

    /// The published view of a broker's replica.
    pub fn view(&self, at: usize) -> Arc<PartitionView> {
        self.replica(at).view()
    }

    /// The replica of a broker.
    pub fn replica(&self, at: usize) -> &Replica {
        self.nodes[at].replica.as_ref().expect("it runs")
    }

    /// Whether the process of a broker runs.
    pub fn runs(&self, at: usize) -> bool {
        self.nodes[at].replica.is_some() || self.nodes[at].witness.is_some()
    }

    /// The broker that leads the greatest epoch.
    pub fn leader(&self) -> Option<usize> {
        let epoch = |at: &usize| Some((self.nodes[*at].replica.as_ref()?.view().leader_epoch()?, *at));
        (0..self.nodes.len()).filter_map(|at| epoch(&at)).max().map(|(_, at)| at)
    }

    /// Sends a produce to broker `at`. Returns the token of the call.
    pub fn produce(&mut self, at: usize, records: Bytes, acks: Acks, deadline: Instant) -> u64 {
        let batches = ValidBatches::check(records, &BatchLimits::default(), START_WALL).expect("valid");
        self.call(at, PartitionOp::Produce { batches, token: None, at: None, acks, deadline })
    }

    /// Calls the replica on broker `at`. Returns the token of the call.
    pub fn call(&mut self, at: usize, op: PartitionOp) -> u64 {
        self.next_token += 1;
        let from = ReplyTo { caller: Caller::Metadata, token: self.next_token };
        self.step(at, ReplicaEvent::Call { from, op });
        self.next_token
    }

    /// Delivers an event.
    pub fn step(&mut self, at: usize, event: ReplicaEvent) {
        let now = self.now;
        let mut effects = Vec::new();
        let node = &mut self.nodes[at];
        match (&mut node.replica, &mut node.witness) {
            (Some(replica), _) => replica.step(now, event, &mut effects),
            (None, Some(witness)) => witness.step(now, event, &mut effects),
            (None, None) => return,
        }
        let partition = self.partition;
        let mut questions = Vec::new();
        for effect in effects {
            let Some(effect) = self.nodes[at].storage.take(partition, effect) else {
                self.work_soon(at);
                continue;
            };
            match effect {
                ReplicaEffect::Answer { to, answer } => {
                    assert!(self.answers.insert(to.token, answer).is_none(), "a call is answered once");
                }
                ReplicaEffect::Send { to, message, records, .. } => self.send(at, to, message, records),
                ReplicaEffect::Ask(AppQuestion::Queue(question)) => questions.push(question),
                ReplicaEffect::TargetReached { epoch, .. } => self.reached.push(epoch),
                ReplicaEffect::Forced { result, .. } => self.forced.push(result),
                ReplicaEffect::Store { ticket, request, .. } => self.nodes[at].storage.calls.push((ticket, request)),
                ReplicaEffect::Timer(due) => self.nodes[at].timer = due,
                ReplicaEffect::Violated(violation) => match &mut self.violations {
                    Some(violations) => violations.push((at, violation)),
                    None => panic!("broker {at} violates an invariant: {violation}"),
                },
                ReplicaEffect::Stopped => self.nodes[at].stopped = true,
                effect => panic!("storage work: {effect:?}"),
            }
        }
        self.remove_retired(at);
        for question in questions {
            let jobs = self.jobs.get(&*question.queue).copied();
            self.step(at, ReplicaEvent::Answered(AppAnswer::Queue(question, jobs)));
        }
    }

    fn work_soon(&mut self, at: usize) {
        let delay = self.some_delay();
        let incarnation = self.nodes[at].storage.me().incarnation;
        self.after(delay, Happening::Work { at, incarnation });
    }

    fn send(&mut self, at: usize, to: ReplicaKey, message: Message, records: Bytes) {
        let from: ReplicaInstance = self.nodes[at].storage.me();
        let receiver = usize::try_from(to.broker.0).expect("an index");
        let kind = format!("{message:?}");
        let is_lost = self.lost.iter().any(|(a, b, name)| (*a, *b) == (at, receiver) && kind.starts_with(name));
        if let Message::FetchResponse(response) = &message
            && response.stream == 0
            && !records.is_empty()
            && self.answered.as_mut().is_some_and(|answered| !answered.insert((receiver, response.position)))
        {
            return;
        }
        let envelope = Box::new(Envelope { from, to, message });
        let records = self.maybe_corrupt(receiver, records);
        let delay = self.some_delay();
        if is_lost || self.rng.below(100) < self.loss {
            // A real session would detect the lost frame and reconnect, so both sides refetch after a delay.
            self.after(Duration::from_millis(300), Happening::Refetch(at));
            self.after(Duration::from_millis(300), Happening::Refetch(receiver));
            return;
        }
        self.after(delay, Happening::Frame { to: receiver, envelope, records });
    }

    fn maybe_corrupt(&mut self, receiver: usize, records: Bytes) -> Bytes {
        match &mut self.corrupt {
            Some((at, left)) if *at == receiver && *left > 0 && !records.is_empty() => {
                *left -= 1;
                let mut bytes = records.to_vec();
                if let Some(last) = bytes.last_mut() {
                    *last ^= 1;
                }
                bytes.into()
            }
            _ => records,
        }
    }

    /// Runs the oldest queued storage work of broker `at`. Returns `false` if there is none.
    pub fn work_once(&mut self, at: usize) -> bool {
        let Some(work) = self.nodes[at].storage.work.pop_front() else { return false };
        if let Done::Replica(_, event) = self.nodes[at].storage.finish(work) {
            self.step(at, event);
        }
        true
    }

    /// Does all storage work of a broker.
    pub fn work(&mut self, at: usize) {
        while self.work_once(at) {}
    }

    /// The status of each replica, for the message of a failure.
    pub fn describe(&self) -> String {
        let one = |at: usize| {
            let replica = self.nodes[at].replica.as_ref().map(|replica| replica.consensus().status());
            format!("{at}: {replica:?}, {} pieces of work wait\n", self.nodes[at].storage.work.len())
        };
        (0..self.nodes.len()).map(one).collect()
    }

    /// Whether all running replicas have the same log end offset and last epoch, with all records committed. Log start
    /// offsets may differ, since a leader may not know of an earlier leader's deletions.
    pub fn agree(&self) -> bool {
        let ends: BTreeSet<_> = (0..self.nodes.len())
            .filter(|at| self.nodes[*at].replica.is_some())
            .map(|at| self.view(at).log.clone())
            .map(|log| (log.log_end(), log.high_watermark(), log.epochs().latest()))
            .collect();
        ends.len() == 1 && ends.iter().all(|(end, high_watermark, _)| end == high_watermark)
    }
}

/// The values of all records of a log below `upto`, by offset.
pub fn records(view: &PartitionView, upto: Offset) -> BTreeMap<Offset, String> {
    let mut at = view.log.log_start();
    let start = at;
    let mut records = BTreeMap::new();
    while at < upto {
        let slice = view.log.read(at, upto, 1 << 20, true).expect("readable");
        if let Some(job) = slice.cold {
            job.run();
            continue;
        }
        assert!(slice.next > at, "progress at {at} of {upto}");
        at = slice.next;
        let mut rest = slice.bytes;
        while !rest.is_empty() {
            let header = BatchHeader::parse(&rest).expect("a batch");
            let bytes = rest.split_to(header.size());
            for record in RecordIter::new(&bytes).expect("records") {
                let record = record.expect("a record");
                let value = String::from_utf8(record.value.expect("a value").to_vec()).expect("text");
                if record.offset >= start {
                    assert_eq!(records.insert(record.offset, value), None, "offset {} twice", record.offset);
                }
            }
        }
    }
    records
}
