//! Runs the executors of several brokers. The simulated metadata log commits each command at once, and a replica move
//! finishes after a fixed time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_metadata::config::BrokerConfig;
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange, MembershipCommand, OperationKind};
use millrace_metadata::moves::{MAX_MOVES_PER_BROKER, MAX_OPEN_MOVES_PER_BROKER, Traffic, moving};
use millrace_metadata::{
    Assignment, Broker, BrokerRole, Change, Command, CommandResult, Entry, FinishReassignment, Image, LocalState,
    TopicIds, TopicRecord, apply, plan,
};
use millrace_replica::testing::at_ms;
use millrace_replica::{Core, SpaceReport};
use millrace_support::Network;
use millrace_types::{BrokerId, DirectoryId, Instant, TopicId, TopicPartition};
use uuid::Uuid;

use crate::directory::{Directory, Hint, Progress};
use crate::operations::codec::{Message, Size};
use crate::operations::{Operations, OperationsEffect, OperationsEvent};

/// `broker.lost.timeout` in these tests.
pub(super) const LOST_MS: u64 = 10_000;

pub(super) fn tp(number: i32) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(7)), number)
}

/// One broker.
pub(super) struct Side {
    core: Operations,
    pub(super) directory: Arc<Directory>,
    pub(super) limits: BTreeMap<BrokerId, u64>,
    pub(super) transfers: Vec<(TopicPartition, BrokerId)>,
}

pub(super) struct World {
    pub(super) ms: u64,
    pub(super) image: Image,
    pub(super) sides: BTreeMap<i32, Side>,
    network: Network<i32>,
    events: VecDeque<(i32, OperationsEvent)>,
    /// The size that other brokers report for every partition.
    pub(super) partition_bytes: u64,
    /// The part of it that is in the remote store.
    pub(super) skipped: u64,
    /// The disk space that brokers report. A move does not finish while its receiver names it as waiting.
    pub(super) space: BTreeMap<i32, SpaceReport>,
    pub(super) finishes_moves: bool,
    /// The partitions whose moves do not end, for no visible reason.
    pub(super) stalled: BTreeSet<i32>,
    /// The partitions that have no leader, although a replica is up.
    pub(super) leaderless: BTreeSet<i32>,
    /// The partitions of which only the leader is in sync. Their moves do not end.
    pub(super) lagging: BTreeSet<i32>,
    /// Whether an executor has named a stuck move.
    has_stuck: bool,
    /// The time that a move takes.
    pub(super) move_ms: u64,
    /// The time at which each metadata epoch began.
    epochs: BTreeMap<u64, u64>,
    /// If set, this broker leads every partition of which it has a replica.
    pub(super) leader: Option<BrokerId>,
    pub(super) has_majority: bool,
    /// The number of effects of all cores.
    pub(super) effects: usize,
}

impl World {
    /// Creates one broker for each entry of `racks`; an empty name means no rack.
    ///
    /// All partitions are on brokers 1, 2 and 3, which take turns as the leader. Broker 1 is the only voter (acceptor)
    /// of the metadata log.
    pub(super) fn new(racks: &[&str], partitions: i32) -> Self {
        let broker = |(id, rack): (i32, &&str)| {
            Change::RegisterBroker(Broker {
                id: BrokerId(id),
                rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
                endpoints: Vec::new(),
                directory: DirectoryId::from_u128(id.unsigned_abs().into()),
                incarnation: 1,
                role: BrokerRole::Data,
                peer: None,
                feature_level: FEATURE_LEVEL,
                policy: BTreeMap::new(),
            })
        };
        let assigned = |number: i32| Assignment::new((0..3).map(|rank| BrokerId((number + rank) % 3 + 1)).collect());
        let partitions = (0..partitions).map(assigned).collect();
        let mut changes = vec![Change::Genesis { cluster_id: "test".to_owned(), acceptors: Vec::new(), level: 0 }];
        changes.extend((1..).zip(racks).map(broker));
        changes.push(Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL)));
        changes.push(Change::CreateTopic(TopicRecord {
            id: tp(0).topic,
            name: "t".to_owned(),
            partitions,
            overrides: BTreeMap::new(),
        }));
        let config = BrokerConfig::new([("broker.lost.timeout", LOST_MS.to_string())]).unwrap();
        let mut image = Image::new(LocalState { config, ..LocalState::default() });
        apply(&mut image, &Entry::new(changes)).unwrap();
        let side = |id: &BrokerId| {
            let directory = Arc::new(Directory::new(image.clone()));
            let core = Operations::new(*id, Arc::clone(&directory));
            (id.0, Side { core, directory, limits: BTreeMap::new(), transfers: Vec::new() })
        };
        let sides = image.brokers().keys().map(side).collect();
        let mut world = Self {
            ms: 0,
            image,
            sides,
            network: Network::default(),
            events: VecDeque::new(),
            skipped: 0,
            partition_bytes: 0,
            space: BTreeMap::new(),
            finishes_moves: true,
            stalled: BTreeSet::new(),
            leaderless: BTreeSet::new(),
            lagging: BTreeSet::new(),
            has_stuck: false,
            move_ms: 100,
            epochs: BTreeMap::new(),
            leader: None,
            has_majority: true,
            effects: 0,
        };
        world.publish();
        world
    }

    fn reaches(&self, one: i32, other: i32) -> bool {
        self.network.is_connected(one, other)
    }

    /// Ends or begins the sessions between `broker` and `others`.
    pub(super) fn set_cut(&mut self, broker: i32, others: impl IntoIterator<Item = i32>, is_cut: bool) {
        for other in others.into_iter().filter(|id| *id != broker) {
            self.network.set_connected(broker, other, !is_cut);
        }
        self.publish();
    }

    /// Ends or begins all sessions of `broker`. The proposals of a broker without sessions are dropped.
    pub(super) fn set_down(&mut self, broker: i32, is_down: bool) {
        self.set_cut(broker, self.sides.keys().copied().collect::<Vec<_>>(), is_down);
    }

    fn is_up(&self, broker: i32) -> bool {
        self.sides.keys().any(|other| *other != broker && self.reaches(broker, *other))
    }

    /// Publishes the metadata, the reachable peers and the leaders to every broker. Each partition is led by its first
    /// replica that is up, unless `self.leader` overrides that.
    pub(super) fn publish(&mut self) {
        let image = Arc::new(self.image.clone());
        for (id, side) in &self.sides {
            side.directory.publish_image(Arc::clone(&image));
            let hints = side.directory.hints();
            self.sides.keys().for_each(|other| hints.set_reachable(BrokerId(*other), self.reaches(*id, *other)));
            for (number, known) in (0..).zip(&image.topic("t").unwrap().partitions) {
                let chosen = self.leader.filter(|id| known.replicas.contains(id));
                let leader = chosen.into_iter().chain(known.replicas.iter().copied()).find(|id| self.is_up(id.0));
                let leader = leader.filter(|_| !self.leaderless.contains(&number));
                let in_sync =
                    if self.lagging.contains(&number) { Vec::from_iter(leader) } else { known.replicas.clone() };
                hints.put(tp(number), leader.map(|leader| Hint { leader, epoch: 1, in_sync: in_sync.into() }));
            }
            self.events.push_back((*id, OperationsEvent::Changed));
        }
    }

    pub(super) fn command(&mut self, by: i32, command: Command) -> CommandResult {
        self.has_stuck |=
            matches!(&command, Command::Membership(MembershipCommand::Move { stuck, .. }) if !stuck.is_empty());
        let unreachable = self.image.brokers().keys().copied().filter(|id| !self.reaches(by, id.0)).collect();
        let planned = plan(&self.image.with_unreachable(unreachable), &mut TopicIds::new(1), command);
        if let Some(entry) = planned.entry {
            apply(&mut self.image, &entry).unwrap();
            self.epochs.insert(self.image.epoch(), self.ms);
            let limit = if self.has_stuck { MAX_OPEN_MOVES_PER_BROKER } else { MAX_MOVES_PER_BROKER };
            assert!(Traffic::of(&self.image).busiest() <= limit);
            self.publish();
        }
        planned.result
    }

    pub(super) fn begin(&mut self, kind: OperationKind, bytes_per_second: Option<u64>) {
        let result = self.command(1, Command::Membership(MembershipCommand::Begin { kind, bytes_per_second }));
        assert!(matches!(result, CommandResult::Membership(_)), "{result:?}");
    }

    pub(super) fn send(&mut self, to: i32, event: OperationsEvent) {
        self.events.push_back((to, event));
        while let Some((at, event)) = self.events.pop_front() {
            let mut out = Vec::new();
            self.sides.get_mut(&at).unwrap().core.step(at_ms(self.ms), event, &mut out);
            out.into_iter().for_each(|effect| self.carry_out(at, effect));
        }
    }

    fn carry_out(&mut self, at: i32, effect: OperationsEffect) {
        self.effects += 1;
        match effect {
            OperationsEffect::Send { to, message } if self.reaches(at, to.0) => {
                let body = match Message::decode(message.body.clone()).unwrap() {
                    Message::Ask { token, partitions } => return self.answer(to, at, token, partitions),
                    _ => message.body,
                };
                self.events.push_back((to.0, OperationsEvent::Subsystem { from: BrokerId(at), body }));
            }
            OperationsEffect::Propose(command) if self.has_majority && self.is_up(at) => {
                self.command(at, Command::Membership(command));
            }
            OperationsEffect::Transfer { partition, to } => self.side(at).transfers.push((partition, to.broker)),
            OperationsEffect::LimitCatchUp(limits) => self.side(at).limits = limits,
            _ => {}
        }
    }

    /// Answers an `Ask` for log sizes on behalf of broker `from`, since the test brokers have no logs. Replicas that
    /// are still being added are left out, and so count as empty.
    fn answer(&mut self, from: BrokerId, to: i32, token: u64, mut partitions: Vec<TopicPartition>) {
        let topic = self.image.topic("t").unwrap();
        partitions.retain(|partition| topic.assignment(partition.partition).unwrap().replicas.contains(&from));
        let size = |partition| Size { partition, bytes: self.partition_bytes, skipped: self.skipped, start: 0, end: 1 };
        let sizes = partitions.into_iter().map(size).collect();
        let space = self.space.get(&from.0).cloned();
        let body = Message::Sizes { token, sizes, space }.encode().body;
        self.events.push_back((to, OperationsEvent::Subsystem { from, body }));
    }

    pub(super) fn side(&mut self, id: i32) -> &mut Side {
        self.sides.get_mut(&id).unwrap()
    }

    /// Lets time pass. Timers fire every 100 ms. A move ends only if its new brokers are up.
    pub(super) fn run(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.ms += 100;
            for (side, (id, report)) in
                self.sides.values().flat_map(|side| self.space.iter().map(move |one| (side, one)))
            {
                side.directory.observed().set_space(BrokerId(*id), Some(report.clone()));
            }
            let image = self.image.clone();
            for (TopicPartition { topic, partition }, _, known) in moving(&image) {
                let epoch = known.reassignment.as_ref().unwrap().epoch;
                let is_copied = self.epochs[&epoch] + self.move_ms <= self.ms
                    && !self.stalled.contains(&partition)
                    && !self.lagging.contains(&partition)
                    && !self.leaderless.contains(&partition);
                let waits =
                    |id| self.space.get(&id).is_some_and(|one| one.named.iter().any(|it| it.0 == tp(partition)));
                if self.finishes_moves && is_copied && known.adding().iter().all(|id| self.is_up(id.0) && !waits(id.0))
                {
                    let voters = known.target_hosts().map(|id| (id, image.broker(id).unwrap().directory)).collect();
                    self.command(
                        1,
                        Command::FinishReassignment(FinishReassignment { topic, partition, epoch, voters }),
                    );
                }
            }
            let due = self.sides.iter().filter(|(_, side)| side.core.deadline() <= at_ms(self.ms).instant);
            self.events.extend(due.map(|(id, _)| (*id, OperationsEvent::Timer)));
            if let Some((to, event)) = self.events.pop_back() {
                self.send(to, event);
            }
        }
    }

    pub(super) fn progress(&self, at: i32, number: u64) -> Progress {
        self.sides[&at].directory.observed().progress(number).unwrap()
    }

    pub(super) fn has_timer(&self) -> bool {
        self.sides.values().any(|side| side.core.deadline() != Instant::NEVER)
    }

    /// The number of replicas on a broker.
    pub(super) fn held_by(&self, id: i32) -> usize {
        self.image.topic("t").unwrap().partitions_on(BrokerId(id)).count()
    }
}
