//! Tests of the commands that begin, advance, cancel and finish operations.

use super::*;
use crate::command::{AlterReassignments, FinishReassignment, ReassignPartition};
use crate::entry::{Change, Entry};
use crate::image::tests::broker;
use crate::membership::OperationKind::{Drain, Heal, Rebalance, Replace};
use crate::membership::{
    Ended, FEATURE_LEVEL, MembershipChange, MembershipCommand, MembershipResult, Move, OperationKind, StuckMove,
};
use crate::moves::{
    Load, MAX_MOVES_PER_BROKER, MAX_OPEN_MOVES_PER_BROKER, Planner, Shortage, Traffic, UnreachableBrokers, moving,
    shortage,
};
use crate::mutation::{Mutation, assert_noticed};
use crate::{Assignment, Broker, BrokerRole, CONSUMER_OFFSETS};

fn decommission(id: i32, reduce_replicas: bool) -> OperationKind {
    OperationKind::Decommission { broker: BrokerId(id), reduce_replicas }
}

/// Creates a cluster whose upgrade is finalized, so that it accepts operations. Broker 1 is its acceptor. Topic `t` is
/// on the first `replicas` brokers.
fn cluster(brokers: i32, partitions: i32, replicas: i16) -> Cluster {
    let mut cluster = Cluster::new(replicas.into(), &[("offsets.topic.num.partitions", "3")]);
    cluster.create_one(topic("t", partitions, replicas)).unwrap();
    let changes = (1..=brokers).map(|id| Change::RegisterBroker(broker(id)));
    let changes = changes.chain([Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))]);
    apply(&mut cluster.image, &Entry::new(changes.collect())).unwrap();
    cluster
}

impl Cluster {
    pub(super) fn operate(&mut self, command: MembershipCommand) -> Outcome<MembershipResult> {
        match self.run(Command::Membership(command)) {
            CommandResult::Membership(result) => Ok(result),
            CommandResult::Failed(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn begin(&mut self, kind: OperationKind) -> Outcome<u64> {
        match self.operate(MembershipCommand::Begin { kind, bytes_per_second: None })? {
            MembershipResult::Begun(number) => Ok(number),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn assignments(&self, name: &str) -> Vec<Assignment> {
        self.image.topic(name).unwrap().partitions.clone()
    }

    pub(super) fn planned(&self, number: u64, absent: UnreachableBrokers) -> Vec<Move> {
        let operation = self.image.membership().operations[&number].clone();
        let levels = operation.kind.leaving().is_none();
        let mut planner = Planner::new(self.image.clone().into(), operation, absent, levels);
        let plan = planner.advance(usize::MAX, &|_| Load::default()).unwrap();
        plan.moves.into_iter().map(|planned| planned.step).collect()
    }

    /// Plans the operation's moves and submits them all. Only those within the per-broker limit begin.
    fn offer(&mut self, operation: u64) {
        let moves = self.planned(operation, UnreachableBrokers::default());
        self.operate(MembershipCommand::Move { operation, moves, stuck: Vec::new() }).unwrap();
    }

    /// Ends all reassignments, as the leaders of the partitions would.
    pub(super) fn reach_targets(&mut self) {
        let image = self.image.clone();
        for (partition, _, known) in moving(&image) {
            let voters = known.target_hosts().map(|id| (id, image.broker(id).unwrap().directory)).collect();
            let topic = partition.topic;
            let partition = partition.partition;
            let epoch = known.reassignment.as_ref().unwrap().epoch;
            self.run(Command::FinishReassignment(FinishReassignment { topic, partition, epoch, voters }));
        }
    }

    /// Executes all operations side by side, until they have ended.
    pub(super) fn execute(&mut self) {
        for _ in 0..50 {
            for number in self.image.membership().operations.keys().copied().collect::<Vec<_>>() {
                self.offer(number);
                let _ = self.operate(MembershipCommand::Finish(number));
            }
            assert!(Traffic::of(&self.image).busiest() <= MAX_MOVES_PER_BROKER);
            self.reach_targets();
        }
        assert_eq!(self.image.membership().operations.len(), 0, "{:?}", self.assignments("t"));
    }
}

#[test]
fn a_repeated_request_gets_the_same_number_also_after_the_end() {
    let mut cluster = cluster(4, 12, 3);
    assert_eq!(cluster.begin(decommission(2, false)), Ok(1));
    let epoch = cluster.image.epoch();
    assert_eq!((cluster.begin(decommission(2, false)), cluster.image.epoch()), (Ok(1), epoch));
    assert_eq!(refused(cluster.operate(MembershipCommand::Finish(1))).0, ErrorCode::InvalidRequest);
    cluster.execute();
    assert!(cluster.image.broker(BrokerId(2)).is_none());
    assert_eq!(cluster.image.membership().ended[0].operation.moved, 12);
    assert_eq!(cluster.begin(decommission(2, false)), Ok(1));
    assert_eq!(
        refused(cluster.begin(Drain { broker: BrokerId(2) })).1,
        "Broker 2 was already removed from the cluster."
    );
    assert_eq!(refused(cluster.operate(MembershipCommand::Cancel(1))).1, "Operation 1 has already finished.");
    assert_eq!(refused(cluster.operate(MembershipCommand::Cancel(2))).1, "There is no operation 2.");
}

#[test]
fn a_broker_has_one_operation_and_a_decommission_supersedes_a_drain() {
    let mut cluster = cluster(4, 3, 3);
    assert_eq!(cluster.begin(Drain { broker: BrokerId(2) }), Ok(1));
    assert_eq!(cluster.begin(decommission(2, false)), Ok(2));
    assert_eq!(cluster.image.membership().ended[0].ended, Ended::Cancelled);
    for kind in [Drain { broker: BrokerId(2) }, Replace { old: BrokerId(2), new: BrokerId(4) }] {
        let text = "Operation 2, a decommission of broker 2, is in progress. Wait for it, or cancel it.";
        assert_eq!(refused(cluster.begin(kind)).1, text);
    }
}

#[test]
fn an_operation_that_could_never_end_is_refused_with_its_partitions_and_the_remedy() {
    assert_eq!(
        refused(cluster(3, 7, 3).begin(decommission(3, false))).1,
        "Without broker 3, 2 broker(s) remain: too few for the replicas of t-0, t-1, t-2, t-3, t-4 and 2 more. Add a \
         broker first, or decommission with --reduce-replicas."
    );
    assert!(refused(cluster(1, 1, 1).begin(decommission(1, true))).1.contains("no other broker would hold data"));
    let mut cluster = cluster(2, 2, 1);
    assert_eq!(refused(cluster.begin(Rebalance { replicas: Some(3) })).0, ErrorCode::InvalidReplicationFactor);
    assert_eq!(
        refused(cluster.begin(Replace { old: BrokerId(1), new: BrokerId(9) })).0,
        ErrorCode::BrokerIdNotRegistered
    );
    assert!(cluster.image.membership().operations.is_empty());
}

#[test]
fn a_cluster_grows_from_one_broker_to_five_and_shrinks_back() {
    let mut cluster = cluster(1, 10, 1);
    cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    for id in 2..=5 {
        drop(cluster.run(Command::RegisterBroker(broker(id))));
    }
    let counts = |cluster: &Cluster, name| cluster.assignments(name).iter().map(|one| one.replicas.len()).max();
    cluster.begin(Rebalance { replicas: None }).unwrap();
    cluster.execute();
    assert_eq!((counts(&cluster, "t"), counts(&cluster, CONSUMER_OFFSETS)), (Some(1), Some(3)));
    cluster.begin(Rebalance { replicas: Some(3) }).unwrap();
    cluster.execute();
    assert!(cluster.assignments("t").iter().all(|one| one.replicas.len() == 3));
    for (id, reduce) in [(5, false), (4, false), (3, true), (2, true)] {
        cluster.begin(decommission(id, reduce)).unwrap();
    }
    cluster.execute();
    assert_eq!(cluster.image.brokers().len(), 1);
    assert_eq!((counts(&cluster, "t"), counts(&cluster, CONSUMER_OFFSETS)), (Some(1), Some(1)));
}

#[test]
fn the_offsets_topic_shrinks_without_being_asked() {
    let mut cluster = cluster(3, 2, 1);
    cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    cluster.begin(decommission(3, false)).unwrap();
    cluster.execute();
    assert!(cluster.assignments(CONSUMER_OFFSETS).iter().all(|one| one.replicas.len() == 2));
}

#[test]
fn two_executors_stay_within_the_limit_of_a_broker() {
    let mut cluster = cluster(4, 20, 3);
    cluster.begin(decommission(2, true)).unwrap();
    cluster.begin(decommission(3, true)).unwrap();
    for number in [1, 2, 1] {
        cluster.offer(number);
    }
    assert_eq!(moving(&cluster.image).count(), MAX_MOVES_PER_BROKER);
}

#[test]
fn a_late_move_does_not_undo_a_reassignment() {
    let mut cluster = cluster(5, 1, 3);
    let operation = cluster.begin(decommission(2, false)).unwrap();
    let moves = cluster.planned(operation, UnreachableBrokers::default());
    let wanted = ReassignPartition { topic: "t".to_owned(), partition: 0, replicas: Some(ids(&[5, 4, 1])) };
    cluster
        .run(Command::AlterReassignments(AlterReassignments { partitions: vec![wanted], allow_factor_change: true }));
    cluster.operate(MembershipCommand::Move { operation, moves, stuck: Vec::new() }).unwrap();
    assert_eq!(cluster.assignments("t")[0].target_replicas(), ids(&[5, 4, 1]));
}

#[test]
fn an_invalid_target_is_skipped() {
    let mut cluster = cluster(4, 1, 3);
    let operation = cluster.begin(decommission(2, false)).unwrap();
    let step = cluster.planned(operation, UnreachableBrokers::default()).remove(0);
    let epoch = cluster.image.epoch();
    for to in [&[][..], &[1, 3], &[1, 3, 3], &[1, 3, 9], &[1, 2, 4]] {
        cluster
            .operate(MembershipCommand::Move {
                operation,
                moves: vec![Move { to: ids(to), ..step.clone() }],
                stuck: Vec::new(),
            })
            .unwrap();
        assert_eq!(cluster.image.epoch(), epoch, "{to:?}");
    }
}

#[test]
fn a_cancel_sends_unfinished_moves_back() {
    let mut cluster = cluster(4, 8, 3);
    let before = cluster.assignments("t");
    let number = cluster.begin(decommission(2, false)).unwrap();
    cluster.offer(number);
    for _ in 0..2 {
        assert_eq!(cluster.operate(MembershipCommand::Cancel(number)), Ok(MembershipResult::Done));
    }
    assert_eq!(moving(&cluster.image).count(), MAX_MOVES_PER_BROKER);
    cluster.reach_targets();
    assert_eq!(cluster.assignments("t"), before);
}

#[test]
fn a_dead_receiver_is_replaced() {
    let mut cluster = cluster(4, 4, 3);
    let operation = cluster.begin(decommission(2, false)).unwrap();
    cluster.offer(operation);
    cluster.run(Command::RegisterBroker(broker(5)));
    let moves = cluster
        .planned(operation, UnreachableBrokers { avoided: [BrokerId(4)].into(), given_up: [BrokerId(4)].into() });
    cluster.operate(MembershipCommand::Move { operation, moves, stuck: Vec::new() }).unwrap();
    cluster.execute();
    assert!(cluster.assignments("t").iter().all(|one| one.replicas.contains(&BrokerId(5))));
}

#[test]
fn witnesses_leave_with_their_broker() {
    let mut cluster = cluster(2, 1, 1);
    let witness = |id| Command::RegisterBroker(Broker { role: BrokerRole::Witness, ..broker(id) });
    cluster.run(witness(3));
    cluster.create_one(topic("pairs", 9, 2)).unwrap();
    assert!(refused(cluster.begin(decommission(3, false))).1.contains("no broker can hold the witness of pairs-0"));
    for id in 4..=5 {
        drop(cluster.run(witness(id)));
    }
    cluster.begin(Replace { old: BrokerId(3), new: BrokerId(5) }).unwrap();
    cluster.execute();
    assert!(cluster.assignments("pairs").iter().all(|one| one.witness == Some(BrokerId(5))));
    cluster.begin(decommission(5, false)).unwrap();
    cluster.execute();
    assert!(cluster.assignments("pairs").iter().all(|one| one.witness == Some(BrokerId(4))));
}

#[test]
fn a_heal_neither_begins_nor_ends_for_a_broker_that_lives() {
    let mut cluster = cluster(4, 1, 3);
    let heal = Heal { broker: BrokerId(4), start: cluster.image.start_of(BrokerId(4)).unwrap() };
    assert!(refused(cluster.begin(heal)).1.contains("is not lost"));
    cluster.image = cluster.image.with_unreachable([BrokerId(4)].into());
    let number = cluster.begin(heal).unwrap();
    cluster.run(Command::RegisterBroker(Broker { incarnation: 2, ..broker(4) }));
    assert!(refused(cluster.operate(MembershipCommand::Finish(number))).1.contains("has returned"));
}

fn begin_heal(cluster: &mut Cluster, id: i32) -> u64 {
    cluster.image = cluster.image.with_unreachable([BrokerId(id)].into());
    cluster.begin(Heal { broker: BrokerId(id), start: cluster.image.start_of(BrokerId(id)).unwrap() }).unwrap()
}

fn first_shortage(cluster: &Cluster, name: &str) -> Option<Shortage> {
    let topic = cluster.image.topic(name).unwrap();
    shortage(&cluster.image, topic, &topic.partitions[0])
}

#[test]
fn a_heal_begins_although_too_few_brokers_remain_for_a_partition() {
    let mut wide = cluster(4, 3, 3);
    wide.create_one(topic("wide", 1, 4)).unwrap();
    let number = begin_heal(&mut wide, 2);
    assert_eq!((first_shortage(&wide, "t"), first_shortage(&wide, "wide")), (None, Some(Shortage::Replica)));
    assert_eq!(wide.planned(number, UnreachableBrokers::default()).len(), 3);
    wide.begin(decommission(2, true)).unwrap();
    assert_eq!(first_shortage(&wide, "wide"), None);
    wide.execute();

    let mut pairs = cluster(2, 1, 1);
    pairs.run(Command::RegisterBroker(Broker { role: BrokerRole::Witness, ..broker(3) }));
    pairs.create_one(topic("pairs", 1, 2)).unwrap();
    begin_heal(&mut pairs, 3);
    assert_eq!(first_shortage(&pairs, "pairs"), Some(Shortage::Witness));
    pairs.run(Command::RegisterBroker(Broker { role: BrokerRole::Witness, ..broker(4) }));
    assert_eq!(first_shortage(&pairs, "pairs"), None);
}

#[test]
fn stuck_moves_leave_their_places_to_others_up_to_a_bound() {
    let mut cluster = cluster(4, 30, 3);
    let operation = cluster.begin(decommission(2, false)).unwrap();
    let mut offer = |age: u64| {
        let moves = cluster.planned(operation, UnreachableBrokers::default());
        let stuck = moving(&cluster.image).map(|(at, _, known)| {
            let epoch = known.reassignment.as_ref().unwrap().epoch - age;
            StuckMove { topic: at.topic, partition: at.partition, epoch }
        });
        let stuck = stuck.collect();
        cluster.operate(MembershipCommand::Move { operation, moves, stuck }).unwrap();
        moving(&cluster.image).count()
    };
    assert_eq!([0, 1, 0, 0, 0, 0].map(&mut offer), [4, 4, 8, 12, 16, MAX_OPEN_MOVES_PER_BROKER]);
}

#[test]
fn a_broken_rule_of_operations_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_operations_is_noticed",
        &[
            (Mutation::MoveUnguarded, a_late_move_does_not_undo_a_reassignment),
            (Mutation::MoveWithoutLimit, two_executors_stay_within_the_limit_of_a_broker),
            (Mutation::StuckMoveKeepsPlace, stuck_moves_leave_their_places_to_others_up_to_a_bound),
            (Mutation::HealAllOrNothing, a_heal_begins_although_too_few_brokers_remain_for_a_partition),
        ],
    );
}
