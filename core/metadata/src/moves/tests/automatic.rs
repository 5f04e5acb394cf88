//! Tests of plans by the sizes of the disks, and of their convergence under a changing load (membership P7, P11).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{BrokerId, Random, TopicPartition};

use super::{MIB, Model, REBALANCE};
use crate::Assignment;
use crate::membership::{Operation, OperationKind};
use crate::moves::{Load, Plan, Planner, Space, UnreachableBrokers};
use crate::mutation::{Mutation, assert_noticed};

const RATE: u64 = 20 * MIB;

fn disks(sizes: &[u64]) -> Space {
    Space { capacities: (1..).map(BrokerId).zip(sizes.iter().map(|size| size << 40)).collect(), ..Space::default() }
}

impl Model {
    fn finish(&self, planner: Planner, space: &Space) -> Plan {
        let loads = |partition: TopicPartition| self.loads[usize::try_from(partition.partition).unwrap()];
        planner.with_space(space.clone()).advance(usize::MAX, &loads).unwrap()
    }

    fn carry_out(&mut self, plan: &Plan) {
        let mut replicas = self.replicas();
        for step in plan.moves.iter().map(|planned| &planned.step) {
            assert!(self.racks(&step.to) >= self.racks(&step.from), "{step:?} loses a rack");
            replicas[usize::try_from(step.partition).unwrap()].clone_from(&step.to);
        }
        self.put(replicas.into_iter().map(Assignment::new).collect());
    }

    /// Carries out an automatic rebalance if one is worthwhile, and returns whether it was.
    fn level(&mut self, space: &Space) -> bool {
        let plan = self.finish(Planner::trial(Arc::new(self.image.clone()), Some(RATE)), space);
        let is_worthwhile = plan.shifts.iter().any(|shift| shift.reaches(10));
        if is_worthwhile {
            let kind = OperationKind::AUTOMATIC_REBALANCE;
            let operation = Operation { number: 1, kind, bytes_per_second: Some(RATE), moved: 0 };
            let planner = Planner::new(Arc::new(self.image.clone()), operation, UnreachableBrokers::default(), true);
            self.carry_out(&self.finish(planner, space));
        }
        is_worthwhile
    }

    fn counts(&self) -> Vec<u64> {
        self.sums(|_| 1).into_values().collect()
    }
}

#[test]
fn an_operators_rebalance_fills_disks_by_their_sizes_if_all_are_known() {
    let counts = |space: Space| {
        let mut model = Model::new(&[0; 3], 1, vec![Load { bytes: 100 * MIB, rate: 0 }; 24]);
        let operation = Operation { number: 1, kind: REBALANCE, bytes_per_second: None, moved: 0 };
        let planner = Planner::new(Arc::new(model.image.clone()), operation, UnreachableBrokers::default(), true);
        model.carry_out(&model.finish(planner, &space));
        model.counts()
    };
    assert_eq!(counts(disks(&[1, 2, 3])), [4, 8, 12]);
    assert_eq!(counts(disks(&[1, 2])), [8, 8, 8]);
}

#[test]
fn random_clusters_level_once_and_then_rest_under_a_wavering_load() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let brokers = 3 + random.below(6);
        let rack_count = random.below(5);
        let replicas = 1 + random.below(3);
        let rack = |at: usize| at.checked_rem(rack_count).map_or(0, |rack| rack + 1);
        let racks: Vec<usize> = (0..brokers).map(rack).collect();
        let mut sizes: Vec<u64> = (0..15 * brokers).map(|_| (50 + random.number() % 100) * MIB).collect();
        // One huge partition in every third cluster.
        sizes[0] *= if seed % 3 == 0 { 200 } else { 1 };
        let mut model = Model::new(&racks, i16::try_from(replicas).unwrap(), vec![Load::default(); sizes.len()]);
        model.add(rack(random.below(brokers)));
        let space = disks(&(0..=brokers).map(|_| 1 + random.number() % 4).collect::<Vec<_>>());
        let mut rounds = Vec::new();
        for round in 0..12 {
            // All logs grow, each wavers by 3 %, and the writes come in bursts.
            let load = |bytes: &u64| Load {
                bytes: bytes / 1_000 * (10 + round) * (97 + random.number() % 7),
                rate: if random.below(8) == 0 { RATE / 5 } else { 0 },
            };
            model.loads = sizes.iter().map(load).collect();
            rounds.extend(model.level(&space).then_some(round));
        }
        assert!(rounds.iter().all(|round| *round == 0), "seed {seed}: rebalances in the rounds {rounds:?}");
        assert!(seed % 3 == 0 || !model.counts().contains(&0), "seed {seed}: {:?}", model.counts());
    }
}

#[test]
fn nothing_begins_that_could_not_help_or_not_end() {
    let usual = Load { bytes: 100 * MIB, rate: 0 };
    let even = disks(&[1; 3]);
    let mut everywhere = Model::new(&[0; 3], 3, vec![usual; 12]);
    assert!(!everywhere.level(&disks(&[1, 2, 8])), "each broker must hold each partition");
    let mut huge = Model::new(&[0; 3], 1, vec![Load { bytes: 1 << 40, rate: 0 }, usual, usual]);
    assert!(!huge.level(&even), "a move would only shift the problem");
    let grown = |load: Load| {
        let mut model = Model::new(&[0; 2], 1, vec![load; 12]);
        model.add(0);
        model
    };
    let full = Space { rooms: BTreeMap::from([(BrokerId(3), 50 * MIB)]), ..even.clone() };
    assert!(!grown(usual).level(&full), "the new broker has no room");
    assert!(!grown(Load { rate: RATE, ..usual }).level(&even), "no copy would catch up");
    assert!(grown(usual).level(&even) && grown(Load::default()).level(&even));
}

#[test]
fn a_broken_rule_of_automatic_plans_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_automatic_plans_is_noticed",
        &[
            (Mutation::IgnoreDiskSizes, an_operators_rebalance_fills_disks_by_their_sizes_if_all_are_known),
            (Mutation::RebalanceForLittle, random_clusters_level_once_and_then_rest_under_a_wavering_load),
            (Mutation::ChaseWriteRates, random_clusters_level_once_and_then_rest_under_a_wavering_load),
        ],
    );
}
