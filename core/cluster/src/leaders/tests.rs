//! Tests of the leader tables of several brokers: session losses, forwarded elections, and convergence.

mod fleet;
mod racks;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_metadata::membership::{MembershipChange, Operation, OperationKind};
use millrace_metadata::{
    Assignment, Broker, BrokerRole, Change, Command, Entry as Record, Image, LocalState, TopicIds, TopicRecord, apply,
    plan,
};
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_replica::testing::at_ms;
use millrace_replica::{Caller, ConnectionId, Core, Leadership, PartitionView, ReplyTo};
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, LogView, RecoveryInput, SimDisk};
use millrace_support::{Network, SeededRng};
use millrace_types::{BrokerId, DirectoryId, ErrorCode, Instant, LeaderEpoch, TopicId, TopicPartition};
use uuid::Uuid;

use super::{LeaderQuery, Leaders, LeadersEffect, LeadersEvent, LeadersMessage, MAX_ENTRIES};
use crate::directory::Directory;

const BROKERS: i32 = 4;
/// How long a preferred leader is in sync before it requests a transfer.
const REBALANCE_DELAY: Duration = Duration::from_secs(6);

fn tp(number: i32) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(7)), number)
}

fn peer(broker: i32) -> ReplicaInstance {
    let directory = DirectoryId::from_u128(0xd0 + u128::from(broker.unsigned_abs()));
    ReplicaInstance { key: ReplicaKey { broker: BrokerId(broker), directory }, incarnation: 1 }
}

fn log_view() -> LogView {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
    let known = RecoveryInput { clean: true, ..RecoveryInput::default() };
    let (log, _) = Log::open(&disk, Path::new("log"), tp(0), LogConfig::default(), &known, at_ms(0)).expect("opens");
    log.view()
}

fn image(broker: i32) -> Image {
    let mut image = Image::new(LocalState { broker: Some(BrokerId(broker)), ..LocalState::default() });
    apply(
        &mut image,
        &Record::new(vec![Change::Genesis { cluster_id: "test".to_owned(), acceptors: Vec::new(), level: 0 }]),
    )
    .expect("applies");
    for id in 1..=BROKERS {
        let directory = peer(id).key.directory;
        let broker = Broker {
            id: BrokerId(id),
            rack: None,
            endpoints: Vec::new(),
            directory,
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: 0,
            policy: [].into(),
        };
        let planned = plan(&image, &mut TopicIds::new(1), Command::RegisterBroker(broker));
        apply(&mut image, &planned.entry.expect("an entry")).expect("applies");
    }
    // Broker 2 is the preferred leader of 40 partitions, and broker 3 of one.
    let assigned = |first: i32| Assignment::new([first, 1].map(BrokerId).to_vec());
    let partitions = (0..=40).map(|number| assigned(if number == 40 { 3 } else { 2 })).collect();
    let topic = TopicRecord { id: tp(0).topic, name: "topic".to_owned(), partitions, overrides: BTreeMap::new() };
    apply(&mut image, &Record::new(vec![Change::CreateTopic(topic)])).expect("applies");
    image
}

/// A broker's leader table and its recorded effects.
struct Side {
    core: Leaders,
    directory: Arc<Directory>,
    transfers: Vec<(TopicPartition, ReplicaKey)>,
    hints: Vec<(TopicPartition, ReplicaKey, LeaderEpoch)>,
    elected: Vec<(u64, ErrorCode)>,
    timer: Instant,
}

/// The brokers, and the messages in flight between them.
struct Net {
    sides: BTreeMap<i32, Side>,
    /// The links of two brokers are open while they have a session.
    network: Network<i32, Bytes>,
    log: LogView,
}

fn all_links() -> impl Iterator<Item = (i32, i32)> {
    (1..=BROKERS).flat_map(|from| (1..=BROKERS).map(move |to| (from, to)))
}

impl Net {
    fn new() -> Self {
        let side = |broker: i32| {
            let directory = Arc::new(Directory::new(image(broker)));
            let core = Leaders::new(BrokerId(broker), Arc::clone(&directory), Some(REBALANCE_DELAY));
            (
                broker,
                Side {
                    core,
                    directory,
                    transfers: Vec::new(),
                    hints: Vec::new(),
                    elected: Vec::new(),
                    timer: Instant::NEVER,
                },
            )
        };
        let mut network = Network::default();
        for link in all_links() {
            network.block(link);
        }
        Self { sides: (1..=BROKERS).map(side).collect(), network, log: log_view() }
    }

    fn joined() -> Self {
        let mut net = Self::new();
        for a in 1..=BROKERS {
            for b in a + 1..=BROKERS {
                net.join(a, b);
            }
        }
        net.settle();
        net
    }

    fn step_at(&mut self, ms: u64, at: i32, event: LeadersEvent) {
        let side = self.sides.get_mut(&at).expect("a broker");
        let mut out = Vec::new();
        side.core.step(at_ms(ms), event, &mut out);
        for effect in out {
            match effect {
                LeadersEffect::Send { to, message } => self.network.send((at, to.0), message.body),
                LeadersEffect::Hint { partition, leader, epoch } => side.hints.push((partition, leader, epoch)),
                LeadersEffect::Transfer { partition, to } => side.transfers.push((partition, to)),
                LeadersEffect::Elected { to, error } => side.elected.push((to.token, error)),
                LeadersEffect::Timer(due) => side.timer = due,
            }
        }
    }

    fn step(&mut self, at: i32, event: LeadersEvent) {
        self.step_at(0, at, event);
    }

    fn join(&mut self, a: i32, b: i32) {
        self.network.set_connected(a, b, true);
        for (by, of) in [(a, b), (b, a)] {
            self.step(by, LeadersEvent::Reachable(peer(of)));
        }
    }

    /// Ends the session of two brokers, and drops its messages in flight.
    fn part(&mut self, a: i32, b: i32) {
        for (by, of) in [(a, b), (b, a)] {
            if !self.network.is_blocked((by, of)) {
                self.network.block((by, of));
                self.step(by, LeadersEvent::Unreachable(BrokerId(of)));
            }
        }
    }

    fn deliver(&mut self, from: i32, to: i32) -> bool {
        let Some(body) = self.network.receive((from, to)) else { return false };
        self.step(to, LeadersEvent::Subsystem { from: peer(from), body });
        true
    }

    fn settle(&mut self) {
        let mut has_delivered = true;
        while has_delivered {
            has_delivered = false;
            for (from, to) in all_links() {
                has_delivered |= self.deliver(from, to);
            }
        }
    }

    fn view(&mut self, at: i32, number: i32, epoch: LeaderEpoch, leader: Option<i32>, in_sync: &[i32]) {
        self.view_of(at, tp(number), epoch, leader, in_sync);
    }

    /// Sets the leader and the in-sync replicas in the view of the replica on broker `at`.
    fn view_of(
        &mut self,
        at: i32,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        leader: Option<i32>,
        in_sync: &[i32],
    ) {
        let directory = Arc::clone(&self.sides[&at].directory);
        let view = directory.partition(&partition).unwrap_or_else(|| {
            let view = Arc::new(PartitionView::new(partition, self.log.clone()));
            directory.publish(Arc::clone(&view));
            view
        });
        let before = view.changes();
        let is_own = leader == Some(at);
        let leader = leader.map(BrokerId);
        view.set_leadership(Leadership { epoch, leader, is_own });
        view.set_in_sync(in_sync.iter().copied().map(BrokerId).collect());
        if view.changes() != before {
            self.step(at, LeadersEvent::View(partition));
        }
    }

    fn leader(&self, at: i32, number: i32) -> Option<(i32, LeaderEpoch, Vec<i32>)> {
        let leader = self.sides[&at].directory.leader(&tp(number))?;
        Some((leader.broker.0, leader.epoch, leader.in_sync.iter().map(|broker| broker.0).collect()))
    }
}

fn caller(number: u64) -> ReplyTo {
    ReplyTo { caller: Caller::Connection(ConnectionId(3)), token: number }
}

#[test]
fn leaders_are_announced_to_all_reachable_brokers() {
    let mut net = Net::new();
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.join(1, 2);
    net.join(1, 3);
    net.settle();
    for at in 1..=3 {
        assert_eq!(net.leader(at, 0), Some((1, 5, vec![1, 2])), "at {at}");
    }
    assert_eq!(net.leader(4, 0), None, "broker 4 has no session");
    net.view(1, 0, 5, Some(1), &[1, 2, 3]);
    net.settle();
    assert_eq!(net.leader(3, 0), Some((1, 5, vec![1, 2, 3])), "changes are announced");
    net.part(1, 3);
    assert_eq!(net.leader(3, 0), None, "an unreachable leader is not reported");
    assert_eq!(net.leader(2, 0), Some((1, 5, vec![1, 2, 3])));
}

#[test]
fn the_greater_epoch_wins_whatever_comes_first() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    net.view(2, 0, 6, Some(2), &[2]);
    net.settle();
    assert_eq!(net.leader(3, 0), Some((2, 6, vec![2])));
    // Broker 1, the previous leader, announces epoch 5 late, as after a pause. Epoch 6 of broker 2 still wins.
    net.view(1, 0, 5, Some(1), &[1, 4]);
    net.settle();
    assert_eq!(net.leader(3, 0), Some((2, 6, vec![2])));
    net.part(2, 3);
    assert_eq!(net.leader(3, 0), None, "an older epoch does not replace an unreachable leader");
}

/// A topic that is recreated with the same name restarts its leader epochs. A late hint for the deleted topic has a
/// greater epoch, but must not override the new topic's leader (pitfall 23).
#[test]
fn hole_23_hints_of_a_deleted_topic_do_not_apply_to_a_recreated_one() {
    let mut net = Net::joined();
    let again = TopicPartition::new(TopicId(Uuid::from_u128(8)), 0);
    net.view_of(3, again, 1, Some(3), &[3, 4]);
    net.settle();
    // Broker 2 does not know of the deletion yet, and announces that it leads the old topic in epoch 9.
    net.view(2, 0, 9, Some(2), &[2]);
    net.settle();
    for at in 1..=BROKERS {
        let leader = net.sides[&at].directory.leader(&again).expect("a leader");
        assert_eq!((leader.broker.0, leader.epoch), (3, 1), "as broker {at} knows");
    }
    net.view_of(3, again, 1, None, &[]);
    net.settle();
    assert!((1..=BROKERS).all(|at| net.sides[&at].directory.leader(&again).is_none()), "the old hint is no fallback");
}

#[test]
fn a_replica_gets_a_hint_about_an_unknown_leader() {
    let mut net = Net::joined();
    net.view(2, 0, 4, None, &[]);
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    assert_eq!(net.sides[&2].hints, [(tp(0), peer(1).key, 5)]);
    assert!(net.sides[&3].hints.is_empty(), "nothing is hosted there");
    assert_eq!(net.leader(2, 0), Some((1, 5, vec![1])));
    net.view(2, 0, 7, None, &[]);
    assert_eq!(net.leader(2, 0), None, "the replica knows that the epoch is over");
}

#[test]
fn a_former_leader_is_not_reported() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    net.view(1, 0, 6, None, &[]);
    net.settle();
    assert_eq!(net.leader(3, 0), None);
    assert!(net.sides[&3].directory.hints().is_empty());
}

#[test]
fn left_entries_are_dropped_once_all_peers_acknowledge_them() {
    let mut net = Net::joined();
    for number in 0..3_000 {
        net.view(1, number, 1, Some(1), &[1]);
    }
    net.settle();
    for number in 0..3_000 {
        net.view(1, number, 2, None, &[]);
    }
    assert_eq!(net.sides[&1].core.owned(), 3_000, "others do not know yet");
    net.settle();
    assert_eq!(net.sides[&1].core.owned(), 0);
    assert!((2..=4).all(|at| net.sides[&at].directory.hints().is_empty()));
    // With no reachable peer to notify, the entry of a lost leadership is dropped at once.
    let mut alone = Net::new();
    alone.view(1, 0, 1, Some(1), &[1]);
    alone.view(1, 0, 2, None, &[]);
    assert_eq!(alone.sides[&1].core.owned(), 0);
}

#[test]
fn a_new_session_removes_outdated_entries() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    net.part(1, 3);
    // Broker 1 starts again and leads nothing.
    let directory = Arc::new(Directory::new(image(1)));
    let side = net.sides.get_mut(&1).expect("broker 1");
    side.core = Leaders::new(BrokerId(1), Arc::clone(&directory), Some(REBALANCE_DELAY));
    side.directory = directory;
    net.join(1, 3);
    net.settle();
    assert_eq!(net.leader(3, 0), None);
    assert!(net.sides[&3].directory.hints().is_empty());
}

#[test]
fn many_entries_go_a_few_messages_at_a_time() {
    let mut net = Net::new();
    let count = 6 * i32::try_from(MAX_ENTRIES).expect("small");
    for number in 0..count {
        net.view(1, number, 1, Some(1), &[1]);
    }
    net.join(1, 2);
    let on_the_way: Vec<&Bytes> = net.network.in_flight((1, 2)).collect();
    assert_eq!(on_the_way.len(), 4, "the window");
    assert!(on_the_way.iter().all(|body| body.len() < 64 << 10));
    net.settle();
    assert_eq!(net.sides[&2].directory.hints().len(), usize::try_from(count).expect("small"));
}

#[test]
fn an_election_is_carried_to_the_leader_and_answered_when_it_is_done() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.settle();
    let deadline = at_ms(500).instant;
    for (at, number) in [(1, 10), (4, 40)] {
        net.step(at, LeadersEvent::Elect { from: caller(number), partition: tp(0), to: BrokerId(2), deadline });
    }
    net.settle();
    assert_eq!(net.sides[&1].transfers, [(tp(0), peer(2).key); 2], "one local and one forwarded request");
    assert!(net.sides[&4].elected.is_empty());
    net.view(2, 0, 6, Some(2), &[2, 1]);
    net.view(1, 0, 6, Some(2), &[]);
    net.settle();
    assert_eq!(net.sides[&1].elected, [(10, ErrorCode::None)]);
    assert_eq!(net.sides[&4].elected, [(40, ErrorCode::None)]);
}

#[test]
fn an_election_that_does_not_come_times_out() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    let deadline = at_ms(500).instant;
    net.step(4, LeadersEvent::Elect { from: caller(1), partition: tp(0), to: BrokerId(2), deadline });
    net.step(4, LeadersEvent::Elect { from: caller(2), partition: tp(9), to: BrokerId(2), deadline });
    net.step(4, LeadersEvent::Elect { from: caller(3), partition: tp(0), to: BrokerId(1), deadline });
    net.settle();
    assert!(net.sides[&1].transfers.is_empty(), "broker 2 is not in sync");
    assert_eq!(net.sides[&4].elected, [(2, ErrorCode::LeaderNotAvailable), (3, ErrorCode::None)]);
    assert_eq!(net.sides[&4].timer, deadline);
    net.step_at(500, 4, LeadersEvent::Timer);
    assert_eq!(net.sides[&4].elected.last(), Some(&(1, ErrorCode::RequestTimedOut)));
}

#[test]
fn malformed_and_stale_messages_are_ignored() {
    let mut net = Net::joined();
    net.step(1, LeadersEvent::Subsystem { from: peer(2), body: Bytes::from_static(&[9, 9]) });
    let stale = LeadersMessage::Ack { stream: 77, number: 3 };
    net.step(1, LeadersEvent::Subsystem { from: peer(2), body: stale.encode().body });
    net.view(1, 0, 1, Some(1), &[1]);
    net.settle();
    assert_eq!(net.leader(2, 0), Some((1, 1, vec![1])));
}

/// Leaders move, and sessions break and lose messages. Once all sessions are up again, all tables agree.
#[test]
fn tables_agree_when_sessions_hold() {
    for seed in 0..200 {
        let mut rng = SeededRng::congruential(seed);
        let mut net = Net::joined();
        // The actual epoch and leader of each partition, to compare the tables against.
        let mut truth: BTreeMap<i32, (LeaderEpoch, i32)> = BTreeMap::new();
        let broker = |rng: &mut SeededRng| 1 + i32::try_from(rng.below(4)).expect("small");
        for _ in 0..300 {
            let a = broker(&mut rng);
            let b = broker(&mut rng);
            let number = i32::try_from(rng.below(6)).expect("small");
            match rng.below(10) {
                0..=2 => {
                    let (epoch, leader) = truth.get(&number).copied().unwrap_or((0, 0));
                    if leader != a {
                        truth.insert(number, (epoch + 1, a));
                        net.view(a, number, epoch + 1, Some(a), &[a]);
                    }
                }
                3 => {
                    // Broker `a` learns that another broker leads. If `a` still acted as the leader, it stops now.
                    if let Some((epoch, leader)) = truth.get(&number).copied().filter(|(_, leader)| *leader != a) {
                        net.view(a, number, epoch, Some(leader), &[]);
                    }
                }
                4 if a != b => net.part(a, b),
                5 if a != b => {
                    net.part(a, b);
                    net.join(a, b);
                }
                _ => drop(net.deliver(a, b)),
            }
        }
        for a in 1..=BROKERS {
            for b in a + 1..=BROKERS {
                if !net.network.is_connected(a, b) {
                    net.join(a, b);
                }
            }
        }
        net.settle();
        for (number, (epoch, leader)) in &truth {
            for at in 1..=BROKERS {
                assert_eq!(net.leader(at, *number), Some((*leader, *epoch, vec![*leader])), "at {at}, seed {seed}");
            }
        }
    }
}

/// Fires the timer of broker `at` at each of `moments` (in milliseconds), and delivers the resulting messages.
fn rebalance(net: &mut Net, at: i32, moments: impl IntoIterator<Item = u64>) {
    for ms in moments {
        net.step_at(ms, at, LeadersEvent::Timer);
        net.settle();
    }
}

#[test]
fn a_preferred_leader_asks_once_it_has_been_in_sync_for_a_while() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    rebalance(&mut net, 2, (1..=10).map(|seconds| seconds * 1_000));
    assert!(net.sides[&1].transfers.is_empty(), "broker 2 has not caught up");
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.settle();
    rebalance(&mut net, 2, (11..=16).map(|seconds| seconds * 1_000));
    assert!(net.sides[&1].transfers.is_empty(), "in sync for five seconds");
    rebalance(&mut net, 2, [17_000]);
    assert_eq!(net.sides[&1].transfers, [(tp(0), peer(2).key)]);
    net.view(2, 0, 6, Some(2), &[1, 2]);
    net.view(1, 0, 6, Some(2), &[]);
    net.settle();
    rebalance(&mut net, 2, (18..=30).map(|seconds| seconds * 1_000));
    assert_eq!(net.sides[&1].transfers.len(), 1, "broker 2 already leads");
}

#[test]
fn a_drained_preferred_leader_does_not_ask() {
    let mut net = Net::joined();
    let kind = OperationKind::Drain { broker: BrokerId(2) };
    let drain = MembershipChange::BeginOperation(Operation { number: 1, kind, bytes_per_second: None, moved: 0 });
    let mut drained = image(2);
    apply(&mut drained, &Record::new(vec![Change::Membership(drain)])).expect("applies");
    net.sides[&2].directory.publish_image(Arc::new(drained));
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.settle();
    rebalance(&mut net, 2, (1..=20).map(|seconds| seconds * 1_000));
    assert!(net.sides[&1].transfers.is_empty());
}

#[test]
fn the_delay_restarts_when_the_preferred_leader_falls_behind() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.settle();
    rebalance(&mut net, 2, (1..=5).map(|seconds| seconds * 1_000));
    net.view(1, 0, 5, Some(1), &[1]);
    net.settle();
    rebalance(&mut net, 2, [6_000]);
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.settle();
    rebalance(&mut net, 2, (7..=12).map(|seconds| seconds * 1_000));
    assert!(net.sides[&1].transfers.is_empty());
    rebalance(&mut net, 2, [13_000]);
    assert_eq!(net.sides[&1].transfers.len(), 1);
}

#[test]
fn a_few_partitions_are_asked_for_at_once_and_none_while_others_catch_up() {
    let mut net = Net::joined();
    for number in 0..40 {
        net.view(1, number, 5, Some(1), if number == 39 { &[1] } else { &[1, 2] });
    }
    net.settle();
    rebalance(&mut net, 2, (1..=20).map(|seconds| seconds * 1_000));
    assert!(net.sides[&1].transfers.is_empty(), "one of the forty catches up");
    net.view(1, 39, 5, Some(1), &[1, 2]);
    net.settle();
    rebalance(&mut net, 2, [21_000]);
    assert_eq!(net.sides[&1].transfers.len(), 16);
    rebalance(&mut net, 2, [21_100, 21_200]);
    assert_eq!(net.sides[&1].transfers.len(), 39, "the rest follows at once, but for the one that was behind");
    assert!(net.sides[&3].transfers.is_empty() && net.sides[&4].transfers.is_empty());
}

#[test]
fn only_the_preferred_leader_requests_a_transfer() {
    let mut net = Net::joined();
    net.view(4, 40, 5, Some(4), &[1, 2, 4]);
    net.settle();
    for at in 1..=4 {
        rebalance(&mut net, at, (1..=20).map(|seconds| seconds * 1_000));
    }
    assert!(net.sides[&4].transfers.is_empty(), "broker 1 has a replica too, and broker 3 is not in sync");
}

#[test]
fn a_waiting_request_is_answered_when_a_leader_is_known() {
    let mut net = Net::joined();
    net.view(1, 0, 5, Some(1), &[1, 2]);
    net.settle();
    let wait = |net: &Net, at: i32, token| {
        let asked = LeaderQuery::Partitions(vec![tp(0)]);
        net.sides[&at].directory.leaderless().wait(at_ms(0).instant, &asked, caller(token))
    };
    assert_eq!(wait(&net, 3, 1), None, "the partition has a leader");
    net.part(1, 3);
    net.part(1, 4);
    assert!(wait(&net, 3, 2).is_some() && wait(&net, 4, 3).is_some());
    // The request on broker 4 is answered when broker 4 reconnects to the old leader, broker 1. The request on broker 3
    // keeps waiting until broker 2 announces that it is the new leader.
    net.join(1, 4);
    assert_eq!(net.sides[&4].elected, [(3, ErrorCode::None)]);
    net.view(2, 0, 6, Some(2), &[2]);
    assert!(net.sides[&3].elected.is_empty());
    net.settle();
    assert_eq!(net.sides[&3].elected, [(2, ErrorCode::None)]);
}

#[test]
fn an_unreachable_broker_stays_listed_for_five_seconds() {
    let mut net = Net::joined();
    let is_listed = |net: &Net| net.sides[&3].directory.hints().has_just_lost(BrokerId(1));
    net.part(1, 3);
    assert!(is_listed(&net));
    let due = net.sides[&3].timer;
    assert!(due <= at_ms(5_000).instant, "{due:?}");
    net.step_at(4_999, 3, LeadersEvent::Timer);
    assert!(is_listed(&net));
    net.step_at(5_000, 3, LeadersEvent::Timer);
    assert!(!is_listed(&net));
    net.join(1, 3);
    net.part(1, 3);
    net.join(1, 3);
    assert!(!is_listed(&net), "broker 1 is reachable again");
}
