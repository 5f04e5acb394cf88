//! Tests of placement (membership P7).

mod automatic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_types::{BrokerId, Random, TopicId, TopicPartition};
use uuid::Uuid;

use super::{Load, Plan, Planner, REPLICA_BYTES, UnreachableBrokers};
use crate::entry::{Change, Entry, TopicRecord};
use crate::image::tests::{broker, image};
use crate::membership::{MembershipChange, Operation, OperationKind};
use crate::mutation::{Mutation, assert_noticed};
use crate::{Assignment, Broker, Image, Placement, apply, place};

const REBALANCE: OperationKind = OperationKind::Rebalance { replicas: None };
const TOPIC: TopicId = TopicId(Uuid::from_u128(1));
const MIB: u64 = 1 << 20;

/// A model of a cluster with one topic, in which planned moves complete instantly.
struct Model {
    image: Image,
    loads: Vec<Load>,
}

impl Model {
    /// One broker for each of `racks`, and one partition for each of `loads`. Rack 0 stands for no rack.
    fn new(racks: &[usize], replicas: i16, loads: Vec<Load>) -> Self {
        let mut model = Self { image: image(0, &[]), loads };
        for rack in racks.iter() {
            model.add(*rack);
        }
        let partitions = i32::try_from(model.loads.len()).unwrap();
        model.put(place(
            &model.image,
            Placement { first: 0, partitions, replication_factor: replicas, min_in_sync: 1, seed: 0 },
        ));
        model
    }

    fn change(&mut self, change: Change) {
        apply(&mut self.image, &Entry::new(vec![change])).unwrap();
    }

    fn add(&mut self, rack: usize) {
        let id = i32::try_from(self.image.brokers().len()).unwrap() + 1;
        self.change(Change::RegisterBroker(Broker { rack: (rack > 0).then(|| format!("r{rack}")), ..broker(id) }));
    }

    fn put(&mut self, partitions: Vec<Assignment>) {
        self.image.remove(TOPIC);
        self.change(Change::CreateTopic(TopicRecord {
            id: TOPIC,
            name: "t".to_owned(),
            partitions,
            overrides: BTreeMap::new(),
        }));
    }

    fn replicas(&self) -> Vec<Vec<BrokerId>> {
        self.image.topic("t").unwrap().partitions.iter().map(|known| known.replicas.clone()).collect()
    }

    /// Returns the plan, and the number of steps that it took.
    fn plan_in_steps(&mut self, kind: OperationKind, absent: UnreachableBrokers, budget: usize) -> (Plan, usize) {
        let operation = Operation { number: 1, kind, bytes_per_second: None, moved: 0 };
        self.change(Change::Membership(MembershipChange::BeginOperation(operation.clone())));
        let mut planner = Planner::new(Arc::new(self.image.clone()), operation, absent, kind.leaving().is_none());
        let loads = |partition: TopicPartition| self.loads[usize::try_from(partition.partition).unwrap()];
        (1..).find_map(|steps| Some((planner.advance(budget, &loads)?, steps))).unwrap()
    }

    fn plan(&mut self, kind: OperationKind) -> Plan {
        self.plan_in_steps(kind, UnreachableBrokers::default(), usize::MAX).0
    }

    fn racks(&self, replicas: &[BrokerId]) -> usize {
        replicas
            .iter()
            .map(|id| self.image.broker(*id).unwrap().rack.as_ref().ok_or(*id))
            .collect::<BTreeSet<_>>()
            .len()
    }

    /// Plans and carries out an operation, and returns the bytes copied. Asserts that no move leaves a partition in
    /// fewer racks.
    fn run(&mut self, kind: OperationKind) -> u64 {
        let mut replicas = self.replicas();
        let plan = self.plan(kind);
        assert_eq!(plan.unplaced, 0);
        for planned in &plan.moves {
            let step = &planned.step;
            let number = usize::try_from(planned.step.partition).unwrap();
            assert_eq!(replicas[number], step.from);
            assert_eq!(step.to.iter().collect::<BTreeSet<_>>().len(), step.to.len(), "{step:?}");
            assert!(self.racks(&step.to) >= self.racks(&step.from), "{step:?} loses a rack");
            replicas[number].clone_from(&step.to);
        }
        self.put(replicas.into_iter().map(Assignment::new).collect());
        plan.moves.iter().map(|planned| planned.bytes).sum()
    }

    /// Returns, for each broker that is not leaving, the sum of `figure` over its replicas.
    fn sums(&self, figure: impl Fn(Load) -> u64) -> BTreeMap<BrokerId, u64> {
        let mut sums: BTreeMap<BrokerId, u64> = self.image.data_brokers().map(|broker| (broker.id, 0)).collect();
        for (replicas, load) in self.replicas().iter().zip(&self.loads) {
            for id in replicas.iter() {
                *sums.entry(*id).or_default() += figure(*load);
            }
        }
        sums
    }

    /// The bytes of each broker if partitions could be divided at will. A rack holds at most one replica of each
    /// partition.
    fn ideal(&self, replicas: usize) -> BTreeMap<BrokerId, f64> {
        let copy = self.loads.iter().map(|load| load.bytes as f64).sum::<f64>();
        let mut racks: BTreeMap<_, Vec<BrokerId>> = BTreeMap::new();
        for broker in self.image.data_brokers() {
            racks.entry(&broker.rack).or_default().push(broker.id);
        }
        let mut racks: Vec<Vec<BrokerId>> = racks.into_values().collect();
        racks.sort_by_key(|rack| std::cmp::Reverse(rack.len()));
        let mut bytes = copy * replicas as f64;
        let mut brokers = self.image.data_brokers().count();
        let mut ideal = BTreeMap::new();
        for rack in racks {
            let each = (bytes / brokers as f64).min(copy / rack.len() as f64);
            bytes -= each * rack.len() as f64;
            brokers -= rack.len();
            ideal.extend(rack.into_iter().map(|id| (id, each)));
        }
        ideal
    }

    /// A lower bound on the bytes of the fullest broker after only the replicas of `leaving` have moved.
    ///
    /// Each replica must go to a rack that has no other replica of its partition. So for any set of racks, some
    /// replicas can go nowhere else. Adding them gives a minimum mean load for the brokers in that set. The bound is
    /// the highest such mean over all sets.
    fn least_fullest_without(&self, leaving: BrokerId, racks: &[usize]) -> f64 {
        let bit = |id: &BrokerId| 1_u32 << racks[usize::try_from(id.0 - 1).unwrap()];
        let sums = self.sums(|load| load.bytes);
        let replicas = self.replicas();
        let staying = || sums.iter().filter(|(id, _)| **id != leaving);
        let all = staying().fold(0, |all, (id, _)| all | bit(id));
        let mean_of = |set: u32| {
            let is_bound =
                |ids: &[BrokerId]| ids.iter().filter(|id| **id != leaving).fold(set, |set, id| set | bit(id)) == all;
            let moving = replicas.iter().zip(&self.loads).filter(|(ids, _)| ids.contains(&leaving) && is_bound(ids));
            let held: Vec<u64> = staying().filter(|(id, _)| set & bit(id) != 0).map(|(_, bytes)| *bytes).collect();
            (held.iter().sum::<u64>() + moving.map(|(_, load)| load.bytes).sum::<u64>()) as f64 / held.len() as f64
        };
        (1..=all).filter(|set| set & all == *set).map(mean_of).fold(0.0, f64::max)
    }
}

fn spread(figures: impl IntoIterator<Item = u64>) -> u64 {
    let figures: Vec<u64> = figures.into_iter().collect();
    figures.iter().max().unwrap() - figures.iter().min().unwrap()
}

/// Adds a broker to a random cluster or removes one. Returns two ratios: the bytes moved, and the bytes on the fullest
/// broker, each divided by its theoretical minimum.
fn change_random_cluster(seed: u64) -> (f64, f64) {
    let mut random = Random::new(seed);
    let rack_count = 3 + random.below(3);
    let replicas = 1 + random.below(3);
    let mut racks: Vec<usize> = (1..=rack_count).collect();
    racks.extend((0..=random.below(15)).map(|_| 1 + random.below(rack_count)));
    let size = |_| Load { bytes: (100 * MIB + random.number() % (100 * MIB)) << random.below(5), rate: 0 };
    let mut model = Model::new(&racks, i16::try_from(replicas).unwrap(), (0..60 * racks.len()).map(size).collect());
    model.run(REBALANCE);
    let before = model.sums(|load| load.bytes);
    let (moved, least, best) = if seed.is_multiple_of(2) {
        model.add(1 + random.below(rack_count));
        let lacking =
            model.ideal(replicas).into_iter().map(|(id, ideal)| ideal - *before.get(&id).unwrap_or(&0) as f64);
        let least: f64 = lacking.filter(|bytes| *bytes > 0.0).sum();
        let moved = model.run(REBALANCE);
        assert_eq!(model.plan(REBALANCE), Plan::default(), "seed {seed}: the second plan");
        (moved, least, model.ideal(replicas).into_values().fold(0.0, f64::max))
    } else {
        // Remove the last broker. It always shares its rack with another broker, so no rack disappears.
        let broker = BrokerId(i32::try_from(racks.len()).unwrap());
        let best = model.least_fullest_without(broker, &racks);
        (model.run(OperationKind::Decommission { broker, reduce_replicas: false }), before[&broker] as f64, best)
    };
    let fullest = model.sums(|load| load.bytes).into_values().max().unwrap();
    (moved as f64 / least, fullest as f64 / best)
}

#[test]
fn random_clusters_end_level_with_little_movement_and_lose_no_rack() {
    let mut worst = (0.0, 0.0);
    for seed in 0..200 {
        let (moved, fullest) = change_random_cluster(seed);
        assert!(moved <= 1.1 && fullest <= 1.1, "seed {seed}: moved {moved:.3}, fullest {fullest:.3}");
        worst = (moved.max(worst.0), fullest.max(worst.1));
    }
    println!("worst ratios: moved {:.3}, fullest {:.3}", worst.0, worst.1);
}

#[test]
fn empty_partitions_and_preferred_leaders_are_spread_by_their_number() {
    let mut model = Model::new(&[0], 1, vec![Load::default(); 20]);
    for _ in 0..4 {
        model.add(0);
    }
    assert_eq!(model.run(OperationKind::Rebalance { replicas: Some(3) }), 0);
    assert!(model.replicas().iter().all(|replicas| replicas.len() == 3));
    assert_eq!(spread(model.sums(|_| 1).into_values()), 0);
    let leads = |id: i32| model.replicas().iter().filter(|replicas| replicas[0] == BrokerId(id)).count() as u64;
    assert!(spread((1..=5).map(leads)) <= 2, "{:?}", model.replicas());
}

#[test]
fn busy_partitions_are_spread_and_a_trickle_moves_nothing() {
    let on_first_broker =
        |rate: u64| (0..90).map(|at| Load { bytes: 100 * MIB, rate: if at % 3 == 0 { rate } else { 0 } }).collect();
    assert_eq!(Model::new(&[0; 3], 1, on_first_broker(1_000)).plan(REBALANCE), Plan::default());
    let mut model = Model::new(&[0; 3], 1, on_first_broker(MIB));
    model.run(REBALANCE);
    assert!(spread(model.sums(|load| load.rate).into_values()) <= 2 * MIB, "{:?}", model.sums(|load| load.rate));
    assert!(spread(model.sums(|_| 1).into_values()) <= 4, "{:?}", model.sums(|_| 1));
}

#[test]
fn a_rebalance_takes_replicas_out_of_a_shared_rack() {
    let mut model = Model::new(&[1, 1, 2], 3, vec![Load::default(); 12]);
    model.add(3);
    model.run(REBALANCE);
    assert!(model.replicas().iter().all(|replicas| model.racks(replicas) == 3), "{:?}", model.replicas());
}

#[test]
fn a_replacement_takes_the_same_places() {
    let mut model = Model::new(&[0; 4], 3, vec![Load { bytes: REPLICA_BYTES, rate: 0 }; 12]);
    model.add(0);
    let swap = |id: BrokerId| if id == BrokerId(2) { BrokerId(5) } else { id };
    let expected: Vec<Vec<_>> = model.replicas().into_iter().map(|ids| ids.into_iter().map(swap).collect()).collect();
    assert_eq!(model.run(OperationKind::Replace { old: BrokerId(2), new: BrokerId(5) }), 9 * REPLICA_BYTES);
    assert_eq!(model.replicas(), expected);
}

#[test]
fn a_partition_waits_rather_than_lose_a_replica_to_an_absent_broker() {
    let mut model = Model::new(&[0; 3], 3, vec![Load::default(); 6]);
    model.add(0);
    let absent = UnreachableBrokers { avoided: BTreeSet::from([BrokerId(4)]), ..UnreachableBrokers::default() };
    let kind = OperationKind::Decommission { broker: BrokerId(1), reduce_replicas: true };
    let (plan, _) = model.plan_in_steps(kind, absent, usize::MAX);
    assert_eq!((plan.moves.len(), plan.unplaced), (0, 6));
}

/// `MILLRACE_PARTITIONS=100000` shows the cost for a large cluster.
#[test]
#[allow(clippy::disallowed_methods, reason = "the size of the test comes from the environment")]
fn a_plan_does_not_depend_on_the_steps_in_which_it_is_made() {
    let partitions = std::env::var("MILLRACE_PARTITIONS").map_or(3_000, |count| count.parse().unwrap());
    let mut random = Random::new(1);
    let loads =
        (0..partitions).map(|_| Load { bytes: random.number() % (1 << 30), rate: random.number() % MIB }).collect();
    let mut model = Model::new(&(0..20).map(|at| 1 + at % 3).collect::<Vec<_>>(), 3, loads);
    model.add(1);
    let (plan, steps) = model.plan_in_steps(REBALANCE, UnreachableBrokers::default(), 200_000);
    println!("{partitions} partitions: {} moves in {steps} steps", plan.moves.len());
    let (again, small_steps) = model.plan_in_steps(REBALANCE, UnreachableBrokers::default(), 1_000);
    assert!(!plan.moves.is_empty() && plan == again);
    assert!(small_steps > 50 * steps, "{small_steps} small steps, {steps} large ones");
}

#[test]
fn a_broken_rule_of_moves_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_moves_is_noticed",
        &[(Mutation::LoseRack, random_clusters_end_level_with_little_movement_and_lose_no_rack)],
    );
}
