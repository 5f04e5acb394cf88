//! One scripted test for each race that could found two clusters without the founding rules (membership J5 to J8).

use super::super::unformatted::Decision;
use super::super::{DiscoveryRequest, JoinBlocker, Purpose};
use super::model::{Node, open_clusters};
use super::{address, directory, member};
use crate::mutation::{Mutation, assert_noticed};

/// The brokers, indexed by their *place*, which serves as their address. A replaced broker moves to the end of the list
/// and keeps running there. No broker has that new place as a seed.
struct Places(Vec<Node>);

impl Places {
    /// Creates `count` brokers with the directory ids 10, 20 and so on. Each has all brokers as its seeds.
    fn new(count: usize) -> Self {
        Self((0..count).zip(1..).map(|(place, id)| Node::new(place, id * 10, 0..count)).collect())
    }

    /// Lets the broker at place `from` send a discovery request to the address `to`. The brokers at the places in
    /// `answering` answer it, as if that address resolved to all of them.
    fn request_by(&mut self, from: usize, to: usize, answering: &[usize]) {
        let Some(discovery) = self.0[from].rules().map(|rules| rules.discovery()) else { return };
        let answers: Vec<_> = answering.iter().map(|place| self.0[*place].answer(&discovery)).collect();
        let answers = if answers.is_empty() { Err("no route".to_owned()) } else { Ok(answers) };
        self.0[from].rules().unwrap().note(address(to), answers);
    }

    /// Lets the broker at `from` send its discovery requests. Only the places in `reachable` answer.
    fn discover_all(&mut self, from: usize, reachable: &[usize]) {
        let Some(rules) = self.0[from].rules() else { return };
        let targets: Vec<usize> = rules.targets().iter().map(|to| to.port.into()).collect();
        for to in targets {
            self.request_by(from, to, &reachable.iter().copied().filter(|place| *place == to).collect::<Vec<_>>());
        }
    }

    /// Lets each broker of `group` ask the others twice. In the second round, the answers also tell which
    /// directory each broker has found at each of its seeds.
    fn exchange(&mut self, group: &[usize]) {
        group.iter().chain(group).for_each(|from| self.discover_all(*from, group));
    }

    fn decide(&mut self, group: &[usize]) {
        group.iter().for_each(|place| drop(self.0[*place].decide()));
    }

    /// Runs the brokers of `group`, cut off from all others, until nothing changes any more.
    fn settle(&mut self, group: &[usize]) {
        for _ in 0..8 {
            self.exchange(group);
            self.decide(group);
        }
    }

    fn replace(&mut self, place: usize, id: u128, seeds: impl IntoIterator<Item = usize>) {
        let old = std::mem::replace(&mut self.0[place], Node::new(place, id, seeds));
        self.0.push(old);
    }

    /// Lets the member at `from` greet the broker at `to`.
    fn greet(&mut self, from: usize, to: usize) {
        let discovery = DiscoveryRequest { address: address(from), ..member(1).greeting() };
        self.0[to].answer(&discovery);
    }

    fn founders(&self) -> Vec<Option<u128>> {
        self.0.iter().map(|node| node.founder().map(|founder| founder.0.as_u128())).collect()
    }

    fn open(&self, size: usize) -> usize {
        open_clusters(&self.0.iter().map(Node::founder).collect::<Vec<_>>(), size)
    }

    fn waits(&mut self, place: usize) -> JoinBlocker {
        match self.0[place].decide() {
            Some(Decision::Wait(wait)) => wait,
            other => panic!("it does not wait: {other:?}"),
        }
    }
}

#[test]
fn two_majorities_with_a_wiped_broker_in_common_do_not_found_twice() {
    let mut places = Places::new(3);
    places.settle(&[0, 1]);
    places.replace(1, 40, 0..3);
    places.settle(&[1, 2]);
    assert!(places.open(3) <= 1, "{:?}", places.founders());
    assert_eq!(places.waits(2), JoinBlocker::Silent(vec![(address(0), "no route".to_owned())]));
    places.settle(&[0, 1, 2]);
    assert_eq!(places.founders(), [Some(10), Some(10), Some(10), None]);
}

/// Returns three brokers of which the first has founded a cluster that nobody has joined yet. The founder has then
/// moved to place 3, and a new broker with an empty disk has taken place 0.
fn with_a_founder_that_moved_away() -> Places {
    let mut places = Places::new(3);
    for _ in 0..2 {
        places.exchange(&[0, 1, 2]);
        places.decide(&[0, 1, 2]);
    }
    assert_eq!(places.founders(), [Some(10), None, None]);
    places.replace(0, 40, 0..3);
    places
}

/// The first founder admits a broker, but that broker crashes before it stores its admission. The three brokers without
/// a cluster then found a second one.
///
/// Only the second cluster may open, that is, gain a majority of its founding brokers. So a cluster must count the
/// brokers that have joined, not those it has admitted.
#[test]
fn a_founder_that_nobody_has_joined_may_be_followed_by_another() {
    let mut places = with_a_founder_that_moved_away();
    places.request_by(1, 0, &[3]);
    places.request_by(1, 0, &[3]);
    assert!(matches!(places.0[1].clone().decide(), Some(Decision::Bind(_))), "the first founder has admitted it");
    places.0[1].crash();
    places.settle(&[0, 1, 2]);
    assert_eq!(places.founders(), [Some(20), Some(20), Some(20), Some(10)]);
    assert_eq!(places.open(3), 1);
}

#[test]
fn a_broker_that_has_named_a_founder_does_not_follow_another_one_that_discoveries() {
    let mut places = with_a_founder_that_moved_away();
    places.exchange(&[0, 1, 2]);
    places.decide(&[0, 1, 2]);
    places.exchange(&[0, 1, 2]);
    places.greet(3, 2);
    for _ in 0..4 {
        places.discover_all(2, &[2, 3]);
        places.decide(&[2]);
    }
    places.decide(&[1]);
    places.settle(&[0, 1]);
    assert_eq!(places.open(3), 1, "{:?}", places.founders());
}

#[test]
fn a_wiped_broker_that_is_its_own_seed_waits_for_a_member_to_discovery() {
    let mut places =
        Places(vec![Node::new(0, 40, [0]), Node::Bound { directory: directory(20), founder: directory(10) }]);
    places.settle(&[0]);
    assert_eq!(places.waits(0), JoinBlocker::OnlyItself);
    places.greet(1, 0);
    places.settle(&[0, 1]);
    assert_eq!(places.founders(), [Some(10), Some(10)]);
}

#[test]
fn a_name_for_several_brokers_serves_to_join_and_not_to_found() {
    let mut places = Places::new(3);
    places.exchange(&[0, 1, 2]);
    places.request_by(0, 2, &[1, 2]);
    assert_eq!(places.waits(0), JoinBlocker::Ambiguous(address(2)));
    places.request_by(0, 2, &[2]);
    places.request_by(1, 2, &[0]);
    places.request_by(0, 1, &[1]);
    assert_eq!(places.waits(0), JoinBlocker::Ambiguous(address(2)), "the name leads the second broker elsewhere");

    places.0[2] = Node::Bound { directory: directory(30), founder: directory(30) };
    for _ in 0..3 {
        places.request_by(0, 0, &[0]);
        places.request_by(0, 1, &[1]);
        places.request_by(0, 2, &[0, 1, 2]);
        places.decide(&[0]);
    }
    assert_eq!(places.founders()[0], Some(30));
}

#[test]
fn the_faster_of_two_clusters_is_joined_only_if_the_other_seed_fails() {
    let founder = |id| Node::Bound { directory: directory(id), founder: directory(id) };
    let mut places = Places(vec![founder(10), founder(20), Node::new(2, 30, [0, 1])]);
    for _ in 0..4 {
        places.request_by(2, 0, &[0]);
        places.decide(&[2]);
    }
    assert_eq!(places.founders()[2], None);
    places.request_by(2, 1, &[1]);
    assert!(matches!(places.waits(2), JoinBlocker::Clusters(_)));
    places.settle(&[0, 2]);
    assert_eq!(places.founders()[2], Some(10));
}

#[test]
fn a_founder_waits_until_all_name_it() {
    let mut places = Places::new(3);
    for _ in 0..3 {
        places.exchange(&[0, 1, 2]);
        places.decide(&[0, 1]);
    }
    assert_eq!(places.waits(0), JoinBlocker::Undecided(address(2)));
    assert_eq!(places.waits(1), JoinBlocker::Founder(address(0)));
}

#[test]
fn a_founder_needs_answers_that_are_newer_than_its_own_name() {
    let mut places = Places::new(2);
    places.exchange(&[0, 1]);
    places.decide(&[1]);
    places.exchange(&[0, 1]);
    assert_eq!(places.0[0].decide(), Some(Decision::Name(directory(10))));
    assert!(matches!(places.waits(0), JoinBlocker::Silent(_)));
    assert_eq!(places.0[0].rules().unwrap().discovery().purpose, Purpose::Ask);
}

#[test]
fn seeds_of_seeds_found_together_and_an_outsider_joins_them() {
    let seeds = [1, 2, 0, 0];
    let mut places = Places((0..4).zip([20, 30, 40, 10]).map(|(at, id)| Node::new(at, id, [seeds[at]])).collect());
    (0..2).for_each(|_| places.exchange(&[0, 1, 2, 3]));
    assert_eq!(places.waits(3), JoinBlocker::Outside(address(0)));
    (0..2).for_each(|_| places.settle(&[0, 1, 2, 3]));
    assert_eq!(places.founders(), [Some(20); 4], "the lowest directory is outside of the founding set");
}

#[test]
fn a_chain_of_seeds_has_a_bound() {
    let mut places = Places((0..70).zip(1..).map(|(place, id)| Node::new(place, id, [(place + 1) % 70])).collect());
    (0..70).for_each(|to| places.request_by(0, to, &[to]));
    assert_eq!(places.waits(0), JoinBlocker::TooMany);
}

#[test]
fn breaking_a_rule_of_founding_is_noticed() {
    assert_noticed(
        "breaking_a_rule_of_founding_is_noticed",
        &[
            (Mutation::FoundWithMostSeeds, two_majorities_with_a_wiped_broker_in_common_do_not_found_twice),
            (Mutation::JoinUnnamed, a_broker_that_has_named_a_founder_does_not_follow_another_one_that_discoveries),
            (Mutation::FoundAsOwnSeed, a_wiped_broker_that_is_its_own_seed_waits_for_a_member_to_discovery),
            (Mutation::FoundByAnyName, a_name_for_several_brokers_serves_to_join_and_not_to_found),
            (Mutation::FoundUnnamed, a_founder_waits_until_all_name_it),
            (Mutation::KeepAnswers, a_founder_needs_answers_that_are_newer_than_its_own_name),
        ],
    );
}
