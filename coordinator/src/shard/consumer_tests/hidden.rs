//! Members that subscribe by pattern and have different permissions.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_types::Principal;

use super::stage::{Stage, full, partitions};
use crate::mutation::{Mutation, assert_noticed};
use crate::record::Partitions;
use crate::*;

/// Two members, each named after its user, with their epochs and partitions.
struct Pair {
    stage: Stage,
    members: [(&'static str, i32, Partitions); 2],
}

impl Pair {
    /// Sends a heartbeat of one member, and checks that the response has no topic that is hidden from it.
    fn beat(&mut self, at: usize) {
        let (user, epoch, owned) = &mut self.members[at];
        let (principal, pattern) = (Some(Principal::user(user)), Some(".*".into()));
        let request = full(user, *epoch, &[]);
        let request = ConsumerHeartbeat { principal, pattern, topics: None, owned: Some(owned.clone()), ..request };
        let beat = self.stage.beat(request).unwrap();
        (*epoch, *owned) = (beat.epoch, partitions(beat.assignment.unwrap()));
        for partition in &*owned {
            let name = self.stage.topics.topic_name(partition.topic).unwrap();
            assert!(self.stage.topics.may_describe(&Principal::user(user), "", &name), "{user} is told of {name}");
        }
    }

    /// Runs heartbeats until the group is stable. Returns the topics of each member and the number of all partitions.
    fn settle(&mut self) -> ([String; 2], usize) {
        for _ in 0..6 {
            (0..2).for_each(|at| self.beat(at));
            self.stage.pass(1_000);
        }
        assert_eq!(self.stage.describe().unwrap().state, ConsumerState::Stable);
        let names = |owned: &Partitions| {
            let names: BTreeSet<_> = owned.iter().filter_map(|at| self.stage.topics.topic_name(at.topic)).collect();
            names.into_iter().collect::<Vec<_>>().concat()
        };
        (self.members.each_ref().map(|one| names(&one.2)), self.members.iter().map(|one| one.2.len()).sum())
    }

    fn deny(&mut self, denied: &[(&'static str, &'static str)]) {
        self.stage.topics.denied = denied.to_vec();
        self.stage.set_topic("a", 4);
    }
}

fn permissions_change() {
    let stage = Stage::new(|config| config.consumer.timing.assignment_interval = Duration::from_secs(1));
    let mut pair = Pair { stage, members: ["ann", "bob"].map(|user| (user, 0, Partitions::new())) };
    let topics = |ann: &str, bob: &str| [ann.to_owned(), bob.to_owned()];
    pair.stage.set_topic("b", 4);
    pair.deny(&[("bob", "b"), ("ann", "c"), ("bob", "c"), ("bob", "d")]);
    assert_eq!(pair.settle(), (topics("b", "a"), 8));
    // Ann's heartbeat runs the assignor before the coordinator knows that the new topics are hidden from Bob.
    pair.stage.set_topic("c", 4);
    pair.stage.set_topic("d", 8);
    assert_eq!(pair.settle(), (topics("bd", "a"), 16));
    pair.deny(&[("ann", "b"), ("ann", "c"), ("ann", "d"), ("bob", "a"), ("bob", "c")]);
    assert_eq!(pair.settle(), (topics("a", "bd"), 16));
    pair.stage.restart();
    pair.deny(&[]);
    assert_eq!(pair.settle().1, 20, "a new coordinator hands out the topic that was hidden from all");
}

#[test]
fn a_pattern_gives_each_member_only_the_topics_that_it_may_describe() {
    permissions_change();
    let name = "a_pattern_gives_each_member_only_the_topics_that_it_may_describe";
    assert_noticed(name, &[(Mutation::AssignHiddenTopic, permissions_change)]);
}
