//! Chooses the brokers for the replicas of new partitions, and for their witnesses (tie-breaking voters that store no
//! records).
//!
//! An unreachable broker may only be restarting, and that must not leave a bad placement for good. So each decision
//! treats such a broker in its own way:
//!
//! - For a new partition of any kind of topic, it gets a replica if that evens out the racks, provided that the
//!   partition's reachable voters are still a majority and satisfy `min.insync.replicas`. It is not the preferred
//!   leader.
//! - For witnesses of new partitions, and for default replication factors, it counts like any other.
//! - As an acceptor of the metadata log, it keeps its place for five minutes. The choice is made again when it returns
//!   (rule J11).
//! - Moves, and more replicas for internal topics, pass it over after 30 s (rules P4, J15), since a move needs its
//!   receiver. A witness that must move passes it over at once.
//!
//! If a partition still ends up depending on one rack, the health report shows it as `fatal_rack`.

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use crate::broker::Broker;
use crate::config::WitnessPlacement;
use crate::image::Image;
use crate::membership::Feature;
use crate::topic::Assignment;

/// The partitions to place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// Number of the first partition.
    pub first: i32,
    /// Number of partitions.
    pub partitions: i32,
    /// Number of replicas of each partition. It is limited by the number of brokers.
    pub replication_factor: i16,
    /// The topic's `min.insync.replicas`, which limits the replicas on unreachable brokers.
    pub min_in_sync: i64,
    /// Selects the broker at which the round-robin starts, so that different topics get different preferred leaders.
    pub seed: u64,
}

/// Assigns the replicas of new partitions to the data brokers of `image`.
///
/// The brokers are put in a ring in which racks alternate. Preferred leaders go round-robin around the ring. A
/// partition's followers go on the brokers after its leader. The gap between leader and followers grows by one with
/// each trip around the ring.
///
/// An unreachable broker gets a replica only if too few brokers are reachable, or if that spreads a partition over the
/// racks and leaves it writable. It is listed last so that it is not the preferred leader. A partition with an even
/// number of replicas gets a witness if a broker can host one. The result is deterministic.
#[must_use]
pub fn place(image: &Image, placement: Placement) -> Vec<Assignment> {
    let wanted = usize::try_from(placement.replication_factor).unwrap_or(0);
    let candidates = || image.staying_brokers().filter(|broker| may_hold_replicas(broker));
    let reachable = by_alternating_racks(candidates().filter(|broker| !is_avoided(image, broker.id)));
    let order = if reachable.len() < wanted { by_alternating_racks(candidates()) } else { reachable };
    let absent = by_alternating_racks(candidates().filter(|broker| is_avoided(image, broker.id)));
    let witnesses = Witnesses::of(image);
    let brokers = order.len();
    let replicas = wanted.min(brokers);
    let first = usize::try_from(placement.first).unwrap_or(0);
    let count = usize::try_from(placement.partitions).unwrap_or(0);
    let start = usize::try_from(placement.seed % u64::try_from(brokers.max(1)).unwrap_or(1)).unwrap_or(0);
    let assignment = |number: usize| {
        let leader = (start + number) % brokers;
        let shift = start + number / brokers;
        let mut chosen = vec![order[leader].0];
        while chosen.len() < replicas {
            chosen.push(follower(&order, leader, shift, &chosen));
        }
        chosen.sort_by_key(|id| is_avoided(image, *id));
        let turn = start + number;
        (0..absent.len()).fold(witnesses.beside(chosen, turn), |placed, step| {
            spread_to(image, &placed.replicas, absent[(turn + step) % absent.len()].0)
                .map(|spread| witnesses.beside(spread, turn))
                .filter(|spread| is_writable(image, spread, placement.min_in_sync))
                .unwrap_or(placed)
        })
    };
    if brokers == 0 || replicas == 0 {
        return Vec::new();
    }
    (first..first + count).map(assignment).collect()
}

/// Replaces a follower by the broker `absent`, if that spreads `replicas` more evenly over the racks.
fn spread_to(image: &Image, replicas: &[BrokerId], absent: BrokerId) -> Option<Vec<BrokerId>> {
    let crowd = |id| rack_of(image, id).map_or(0, |rack| count_in(image, rack, replicas.iter().copied()));
    let crowded = replicas.iter().copied().skip(1).max_by_key(|id| crowd(*id))?;
    let helps = !replicas.contains(&absent) && crowd(absent) + 1 < crowd(crowded);
    helps.then(|| replicas.iter().copied().filter(|id| *id != crowded).chain([absent]).collect())
}

/// Whether the partition takes writes with `acks=all` before the unreachable brokers return.
fn is_writable(image: &Image, assignment: &Assignment, min_in_sync: i64) -> bool {
    let is_reachable = |id: &BrokerId| !image.is_unreachable(*id);
    let in_sync = assignment.replicas.iter().copied().filter(is_reachable).count();
    let has_majority = 2 * assignment.hosts().filter(is_reachable).count() > assignment.hosts().count();
    has_majority && usize::try_from(min_in_sync).is_ok_and(|least| in_sync >= least)
}

/// The rack whose loss leaves the partition's target voters, including the witness, without a majority. `None` if the
/// registered brokers have fewer than two racks, or the partition has fewer than three voters.
#[must_use]
pub fn fatal_rack<'a>(image: &'a Image, assignment: &Assignment) -> Option<&'a str> {
    let rack = deciding_rack(image, assignment.target_replicas(), assignment.target_witness())?;
    image.brokers().values().filter_map(|broker| broker.rack.as_deref()).any(|other| other != rack).then_some(rack)
}

/// The rack with at least half of three or more voters.
fn deciding_rack<'a>(image: &'a Image, replicas: &[BrokerId], witness: Option<BrokerId>) -> Option<&'a str> {
    let voters = || replicas.iter().copied().chain(witness);
    let all = voters().count();
    voters().filter_map(|id| rack_of(image, id)).find(|rack| all >= 3 && 2 * count_in(image, rack, voters()) >= all)
}

pub(crate) fn rack_of(image: &Image, broker: BrokerId) -> Option<&str> {
    image.broker(broker)?.rack.as_deref()
}

pub(crate) fn count_in(image: &Image, rack: &str, brokers: impl Iterator<Item = BrokerId>) -> usize {
    brokers.filter(|id| rack_of(image, *id) == Some(rack)).count()
}

/// Whether the broker may host replicas. A witness-only broker may not.
#[mutation(ReplicaOnWitness => true)]
fn may_hold_replicas(broker: &Broker) -> bool {
    broker.holds_data()
}

/// Whether placement avoids this broker as long as enough other brokers are available.
#[mutation(ReplicaOnUnreachable => false)]
fn is_avoided(image: &Image, broker: BrokerId) -> bool {
    image.is_unreachable(broker)
}

/// A broker and its rack.
type RackedBroker<'a> = (BrokerId, Option<&'a str>);

/// The brokers that can hold witnesses, and the rack of each broker.
#[derive(Debug)]
pub(crate) struct Witnesses<'a> {
    image: &'a Image,
    /// The witness-only brokers, which are the first choice for witnesses.
    dedicated: Vec<RackedBroker<'a>>,
    /// The data brokers, if `witness.placement` allows witnesses on them.
    others: Vec<RackedBroker<'a>>,
}

impl<'a> Witnesses<'a> {
    /// The brokers of `image` that can hold witnesses.
    pub(crate) fn of(image: &'a Image) -> Self {
        let others =
            if may_share_data_brokers(image) { by_alternating_racks(image.data_brokers()) } else { Vec::new() };
        Self { image, dedicated: dedicated_brokers(image), others }
    }

    /// Builds an assignment of `replicas`, with a witness if their number is even.
    ///
    /// Without this tie-breaking voter, losing one broker could mean losing half of the voters. The witness goes to a
    /// rack without a replica if possible. `turn` is a counter that spreads the witnesses of different partitions over
    /// the brokers.
    pub(crate) fn beside(&self, replicas: Vec<BrokerId>, turn: usize) -> Assignment {
        let witness = self.choose(&replicas, &replicas, turn);
        Assignment { witness, ..Assignment::new(replicas) }
    }

    /// Chooses a broker for the witness, excluding the brokers in `taken`. `turn` rotates the choice. Returns `None` if
    /// the number of `replicas` is odd, or no broker is eligible.
    pub(crate) fn choose(&self, replicas: &[BrokerId], taken: &[BrokerId], turn: usize) -> Option<BrokerId> {
        let racks: Vec<Option<&str>> =
            replicas.iter().filter_map(|id| self.image.broker(*id)).map(|broker| broker.rack.as_deref()).collect();
        let choose = |brokers: &[RackedBroker<'a>]| {
            let free: Vec<_> = brokers.iter().copied().filter(|(id, _)| is_free(*id, taken)).collect();
            let apart: Vec<_> = free.iter().copied().filter(|(_, rack)| is_apart(*rack, &racks)).collect();
            in_turn(if apart.is_empty() { &free } else { &apart }, turn)
        };
        needs_witness(replicas.len()).then(|| choose(&self.dedicated).or_else(|| choose(&self.others))).flatten()
    }

    /// The unreachable data brokers. A reassignment need not wait for one as its witness, since that can follow later
    /// (membership J17).
    pub(crate) fn postponed(&self) -> impl Iterator<Item = BrokerId> {
        let follows = self.image.membership().supports(Feature::AutomaticWitnesses);
        self.others.iter().map(|(id, _)| *id).filter(move |id| follows && self.image.is_unreachable(*id))
    }

    /// If the loss of one rack would stop the partition, chooses a broker for its `witness` with which it would not.
    pub(crate) fn safer(
        &self,
        replicas: &[BrokerId],
        witness: BrokerId,
        taken: &[BrokerId],
        turn: usize,
    ) -> Option<BrokerId> {
        deciding_rack(self.image, replicas, Some(witness))?;
        let is_safe = |id| is_free(id, taken) && deciding_rack(self.image, replicas, Some(id)).is_none();
        [&self.dedicated, &self.others].into_iter().find_map(|brokers| {
            in_turn(&brokers.iter().copied().filter(|(id, _)| is_safe(*id)).collect::<Vec<_>>(), turn)
        })
    }
}

/// The brokers that hold witnesses and no replicas.
#[mutation(PassOverDedicated => Vec::new())]
fn dedicated_brokers(image: &Image) -> Vec<RackedBroker<'_>> {
    by_alternating_racks(image.staying_brokers().filter(|broker| !broker.holds_data()))
}

/// Whether brokers with data may hold witnesses, too.
#[mutation(WitnessOnAnyBroker => true)]
pub(crate) fn may_share_data_brokers(image: &Image) -> bool {
    let by_default = image.membership().supports(Feature::AutomaticWitnesses);
    image.defaults().witness_placement.map_or(by_default, |chosen| chosen == WitnessPlacement::Any)
}

/// Whether a partition with this many replicas needs a witness, which it does if the number is even.
#[mutation(WitnessBesideOdd => true)]
#[mutation(NoWitness => false)]
fn needs_witness(replicas: usize) -> bool {
    replicas.is_multiple_of(2)
}

/// Whether the broker can hold the witness: it is not `taken`.
#[mutation(WitnessOnReplica => true)]
fn is_free(broker: BrokerId, taken: &[BrokerId]) -> bool {
    !taken.contains(&broker)
}

/// Whether `rack` differs from all of the replicas' `racks`. A broker without a rack always counts as different.
#[mutation(WitnessInAnyRack => true)]
fn is_apart(rack: Option<&str>, racks: &[Option<&str>]) -> bool {
    rack.is_none() || !racks.contains(&rack)
}

/// Picks one of `brokers` round-robin, by the counter `turn`.
#[mutation(WitnessOnFirst => brokers.first().map(|(id, _)| *id))]
fn in_turn(brokers: &[RackedBroker<'_>], turn: usize) -> Option<BrokerId> {
    brokers.get(turn % brokers.len().max(1)).map(|(id, _)| *id)
}

/// Picks the broker for the next follower. The search through `order` starts after index `leader`, skips `shift`
/// brokers, and takes the first broker that is not in `chosen`. The rack with the fewest replicas is preferred.
fn follower(order: &[RackedBroker<'_>], leader: usize, shift: usize, chosen: &[BrokerId]) -> BrokerId {
    let brokers = order.len();
    // List all brokers except the leader, rotated by `shift`, so that no shift can land on the leader.
    let ring = (0..brokers - 1).map(|step| order[(leader + 1 + (shift + step) % (brokers - 1)) % brokers]);
    let racks: Vec<Option<&str>> = order.iter().filter(|(id, _)| chosen.contains(id)).map(|(_, rack)| *rack).collect();
    let free = ring.filter(|(id, _)| !chosen.contains(id));
    let best = free.min_by_key(|(_, rack)| racks.iter().filter(|other| rack.is_some() && *other == rack).count());
    best.map_or(order[leader].0, |(id, _)| id)
}

/// The brokers in an order in which neighbours are on different racks, as far as possible.
fn by_alternating_racks<'a>(brokers: impl Iterator<Item = &'a Broker>) -> Vec<RackedBroker<'a>> {
    let mut racks: std::collections::BTreeMap<Option<&str>, Vec<BrokerId>> = std::collections::BTreeMap::new();
    for broker in brokers {
        racks.entry(broker.rack.as_deref()).or_default().push(broker.id);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    (0..longest).flat_map(|at| racks.iter().filter_map(move |(rack, ids)| ids.get(at).map(|id| (*id, *rack)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerRole;
    use crate::entry::{Change, Entry};
    use crate::image::tests::{broker, image};
    use crate::mutation::{Mutation, assert_noticed};
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn replicas_are_distinct_and_leaders_are_spread_evenly() {
        for brokers in 1..=7_i32 {
            let image = image(brokers, &[]);
            for factor in 1..=i16::try_from(brokers).unwrap() {
                let wanted =
                    Placement { first: 3, partitions: 42, replication_factor: factor, min_in_sync: 1, seed: 11 };
                let placed = place(&image, wanted);
                assert_eq!(placed.len(), 42);
                let mut leads: BTreeMap<BrokerId, i32> = BTreeMap::new();
                for assignment in &placed {
                    let distinct: BTreeSet<_> = assignment.replicas.iter().collect();
                    assert_eq!(distinct.len(), usize::try_from(factor).unwrap());
                    *leads.entry(assignment.replicas[0]).or_default() += 1;
                }
                let low = leads.values().min().unwrap();
                let high = leads.values().max().unwrap();
                assert!(high - low <= 1, "{leads:?}");
                assert_eq!(leads.len(), usize::try_from(brokers).unwrap());
            }
        }
    }

    #[test]
    fn unreachable_brokers_get_replicas_only_when_there_are_too_few_others() {
        let image = image(4, &[]).with_unreachable(BTreeSet::from([BrokerId(2)]));
        let place = |factor| {
            place(&image, Placement { first: 0, partitions: 12, replication_factor: factor, min_in_sync: 1, seed: 5 })
        };
        for factor in 1..=3 {
            assert!(place(factor).iter().all(|assignment| !assignment.replicas.contains(&BrokerId(2))), "{factor}");
        }
        assert!(place(4).iter().all(|assignment| assignment.replicas.len() == 4));
        assert!(
            place(4).iter().all(|assignment| assignment.replicas[3] == BrokerId(2)),
            "an unreachable broker is not the preferred leader"
        );
    }

    #[test]
    fn replicas_are_on_different_racks() {
        let mut image = image(0, &[]);
        let racked = |id: i32| {
            let mut broker = broker(id);
            broker.rack = Some(format!("r{}", (id - 1) / 2));
            Change::RegisterBroker(broker)
        };
        crate::apply(&mut image, &Entry::new((1..=6).map(racked).collect())).unwrap();
        for assignment in
            place(&image, Placement { first: 0, partitions: 60, replication_factor: 3, min_in_sync: 1, seed: 5 })
        {
            let racks: BTreeSet<_> = assignment.replicas.iter().map(|id| (id.0 - 1) / 2).collect();
            assert_eq!(racks.len(), 3, "{assignment:?}");
        }
    }

    /// An image of data brokers 1 to `data` and witnesses 101 to 100 + `witnesses`.
    fn with_witnesses(data: i32, witnesses: i32, config: &[(&str, &str)]) -> Image {
        let mut image = image(data, config);
        let witness = |id: i32| Change::RegisterBroker(Broker { role: BrokerRole::Witness, ..broker(100 + id) });
        crate::apply(&mut image, &Entry::new((1..=witnesses).map(witness).collect())).unwrap();
        image
    }

    fn placed(image: &Image, factor: i16) -> Vec<Assignment> {
        place(image, Placement { first: 0, partitions: 12, replication_factor: factor, min_in_sync: 1, seed: 5 })
    }

    #[test]
    fn the_witnesses_of_even_numbers_of_replicas_are_spread_evenly() {
        let image = with_witnesses(3, 2, &[]);
        for factor in 1..=3 {
            let mut held: BTreeMap<BrokerId, usize> = BTreeMap::new();
            for assignment in placed(&image, factor) {
                assert!(assignment.replicas.iter().all(|id| id.0 <= 3), "{assignment:?}");
                assert_eq!(assignment.witness.is_some(), factor == 2, "{assignment:?}");
                if let Some(id) = assignment.witness {
                    *held.entry(id).or_default() += 1;
                }
            }
            let each = if factor == 2 { vec![(BrokerId(101), 6), (BrokerId(102), 6)] } else { Vec::new() };
            assert_eq!(held.into_iter().collect::<Vec<_>>(), each);
        }
        assert_eq!(
            place(&image, Placement { first: 0, partitions: 1, replication_factor: 9, min_in_sync: 1, seed: 0 })[0]
                .replicas
                .len(),
            3
        );
    }

    #[test]
    fn brokers_with_data_hold_witnesses_only_if_configured() {
        assert!(placed(&image(3, &[]), 2).iter().all(|assignment| assignment.witness.is_none()));
        let any = [("witness.placement", "any")];
        for assignment in placed(&image(3, &any), 2) {
            let distinct: BTreeSet<_> = assignment.hosts().collect();
            assert_eq!(distinct.len(), 3, "{assignment:?}");
        }
        assert!(placed(&image(2, &any), 2).iter().all(|assignment| assignment.witness.is_none()), "no broker is spare");
        let dedicated = placed(&with_witnesses(3, 1, &any), 2);
        assert!(dedicated.iter().all(|assignment| assignment.witness == Some(BrokerId(101))), "{dedicated:?}");
    }

    #[test]
    fn a_witness_gets_a_rack_without_replicas_if_there_is_one() {
        let mut image = image(0, &[]);
        let on_rack = |id: i32, rack: &str, role| {
            Change::RegisterBroker(Broker { rack: Some(rack.to_owned()), role, ..broker(id) })
        };
        let data = BrokerRole::Data;
        let witness = BrokerRole::Witness;
        let brokers =
            vec![on_rack(1, "a", data), on_rack(2, "b", data), on_rack(3, "a", witness), on_rack(4, "c", witness)];
        crate::apply(&mut image, &Entry::new(brokers)).unwrap();
        assert!(placed(&image, 2).iter().all(|assignment| assignment.witness == Some(BrokerId(4))));
    }

    #[test]
    fn a_broken_rule_of_placement_is_noticed() {
        assert_noticed(
            "a_broken_rule_of_placement_is_noticed",
            &[
                (Mutation::ReplicaOnWitness, the_witnesses_of_even_numbers_of_replicas_are_spread_evenly),
                (Mutation::ReplicaOnUnreachable, unreachable_brokers_get_replicas_only_when_there_are_too_few_others),
                (Mutation::WitnessBesideOdd, the_witnesses_of_even_numbers_of_replicas_are_spread_evenly),
                (Mutation::NoWitness, the_witnesses_of_even_numbers_of_replicas_are_spread_evenly),
                (Mutation::WitnessOnReplica, brokers_with_data_hold_witnesses_only_if_configured),
                (Mutation::WitnessOnAnyBroker, brokers_with_data_hold_witnesses_only_if_configured),
                (Mutation::PassOverDedicated, brokers_with_data_hold_witnesses_only_if_configured),
                (Mutation::WitnessInAnyRack, a_witness_gets_a_rack_without_replicas_if_there_is_one),
                (Mutation::WitnessOnFirst, the_witnesses_of_even_numbers_of_replicas_are_spread_evenly),
            ],
        );
    }

    #[test]
    fn nothing_is_placed_without_brokers() {
        let image = image(0, &[]);
        assert_eq!(
            place(&image, Placement { first: 0, partitions: 3, replication_factor: 1, min_in_sync: 1, seed: 0 }),
            []
        );
    }
}
