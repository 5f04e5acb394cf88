//! Tests that the registry chooses no id that its log has lost.

use std::collections::BTreeSet;

use millrace_types::{LeaderEpoch, Random, SchemaIdRanges, first_epoch};

use super::*;
use crate::registry::{Id, Mode, Page, Position, Record};

const RANGE: Id = SchemaIdRanges::SIZE;

/// A log whose records have epochs, and the metadata beside it.
#[derive(Clone, Default)]
struct Cluster {
    log: Vec<(LeaderEpoch, Record)>,
    epoch: LeaderEpoch,
    ranges: SchemaIdRanges,
    /// The random part of the next leap.
    random: u64,
}

impl Cluster {
    fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        let end = i64::try_from(self.log.len()).unwrap();
        let next = Position { offset: end, epoch: self.log.last().map_or(0, |(epoch, _)| *epoch) };
        let records = self.log.iter().map(|(_, record)| Some(record.clone())).collect();
        registry.replay(&Page { records, next, end }).unwrap();
        registry
    }

    /// Makes a change as the leader does.
    fn change(&mut self, change: &Change) -> Outcome {
        let view = self.registry().view();
        let epoch = self.epoch;
        self.ranges = view.id_ranges(self.ranges.clone(), Some(epoch));
        let leap = view.plan_leap(&self.ranges, epoch, self.random).into_iter().flat_map(|leap| leap.records);
        self.log.extend(leap.map(|record| (epoch, record)));
        let plan = self.registry().view().plan(change, &everything)?;
        self.log.extend(plan.records.into_iter().map(|record| (epoch, record)));
        self.ranges = self.registry().view().id_ranges(self.ranges.clone(), None);
        Ok(plan.answer)
    }

    fn register(&mut self, name: &str, id: Option<Id>) -> Result<Id, RegistryError> {
        if id.is_some() {
            self.change(&Change::Mode(Some(name.to_owned()), Some(Mode::Import), true))?;
        }
        let answer = self.change(&Change::Register(name.to_owned(), Draft { id, ..record(name) }))?;
        Ok(answer["id"].as_i64().unwrap().try_into().unwrap())
    }
}

#[test]
fn no_id_is_chosen_again_after_any_loss() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut cluster = Cluster::default();
        let mut given = BTreeSet::new();
        let mut copy = Vec::new();
        let mut generation = 0;
        for step in 0..40 {
            let name = format!("s{step}");
            let kept = random.below(cluster.log.len() + 1);
            // The recorded ranges must suffice, without any luck.
            cluster.random = [0, 899_999, random.number()][seed as usize % 3];
            match random.below(12) {
                // Imports lie where leaps would land, and right before the end of a range.
                0..3 => {
                    let near = [-2, -1, 0, 1, 2, 3, RANGE / 10][random.below(7)];
                    given.extend(cluster.register(&name, Some([1, 2, 3, 5][random.below(4)] * RANGE + near)));
                }
                // The topic is deleted, and perhaps filled from a copy.
                3 => {
                    cluster.ranges.lose_all();
                    let moved = copy.iter().filter(|_| kept.is_multiple_of(2)).cloned();
                    cluster.log = moved.map(|(_, record)| (cluster.epoch, record)).collect();
                }
                // A restore or a forced recovery.
                4 => {
                    generation += 1;
                    cluster.log.truncate(kept);
                    cluster.epoch = first_epoch(generation);
                }
                // A repair or an unclean election.
                5 => {
                    cluster.log.truncate(kept);
                    cluster.epoch += 1_024;
                }
                6 => copy.clone_from(&cluster.log),
                _ => {
                    let id = cluster.register(&name, None).unwrap();
                    assert!(given.insert(id), "seed {seed}, step {step}: the id {id} repeats");
                }
            }
        }
    }
}

#[test]
fn restores_of_one_copy_that_know_nothing_of_each_other_choose_different_ids() {
    let mut copy = Cluster::default();
    assert_eq!(copy.register("a", None), Ok(1));
    copy.ranges.used.insert(1);
    let next = |(epoch, random)| Cluster { epoch, random, ..copy.clone() }.register("b", None).unwrap();
    let first = first_epoch(1);
    let second = first_epoch(2);
    assert_eq!([(first, 0), (first, 899_999), (second, 900_000)].map(next), [2_000_002, 2_900_001, 3_000_002]);
    assert_eq!([(1_023, 5), (1_024, 5), (1_024, 70_000)].map(next), [2, 2_000_007, 2_070_002]);
}

#[test]
fn a_restore_undoes_an_import_of_the_last_id_and_no_id_repeats_without_a_free_range() {
    let mut cluster = Cluster::default();
    assert_eq!(cluster.register("mistake", Some(Id::MAX)), Ok(Id::MAX));
    assert!(cluster.register("a", None).is_err());
    cluster.log = Vec::new();
    cluster.epoch = first_epoch(1);
    assert_eq!(cluster.register("a", None), Ok(RANGE + 1));
    assert_eq!(cluster.register("close", Some(Id::MAX - 1)), Ok(Id::MAX - 1));
    assert!(matches!(cluster.register("b", None), Err(RegistryError::Refused(Code::NotPermitted, _))));
}
