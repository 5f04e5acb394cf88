//! Members that may not describe some topics: with subscriptions by pattern, and with the classic protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_types::{ErrorCode, Principal};

use super::migration::{join, sync};
use super::stage::{Stage, full, partitions};
use crate::mutation::{Mutation, assert_noticed};
use crate::record::{Partitions, encode_assignment, encode_subscription};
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
        let principal = Some(Principal::user(user));
        let pattern = Some(".*".into());
        let request = full(user, *epoch, &[]);
        let request = ConsumerHeartbeat { principal, pattern, topics: None, owned: Some(owned.clone()), ..request };
        let beat = self.stage.beat(request).unwrap();
        *epoch = beat.epoch;
        *owned = partitions(beat.assignment.unwrap());
        for partition in &*owned {
            let name = self.stage.topics.public_name(partition.topic).unwrap();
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
            let names: BTreeSet<_> = owned.iter().filter_map(|at| self.stage.topics.public_name(at.topic)).collect();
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

/// Ann tries out patterns with two members, in a cluster with `others` further topics. Returns all that she is told.
fn answers_to_patterns(
    has_secret: bool,
    others: u32,
) -> Vec<(ConsumerHeartbeatResult, Option<DescribedConsumerGroup>)> {
    let mut stage = Stage::new(|_| {});
    stage.topics.denied = vec![("ann", "secret")];
    stage.topics.topics.extend((0..others).map(|at| (format!("t{at}").into(), (u128::from(at) + 100, 1))));
    stage.set_topic("secret", if has_secret { 4 } else { 0 });
    let mut epochs = [0, 0];
    let mut told = Vec::new();
    for pattern in ["q", "s.*", "q", "se.*", "sx.*"] {
        for at in [0, 1, 0] {
            let principal = Some(Principal::user("ann"));
            let pattern = (at == 0).then(|| pattern.into());
            let request = full(["one", "two"][at], epochs[at], &[]);
            let beat = stage.beat(ConsumerHeartbeat { principal, pattern, topics: Some(vec![]), ..request }).unwrap();
            epochs[at] = beat.epoch;
            told.push((beat, stage.describe()));
            stage.pass(1);
        }
    }
    told
}

fn patterns_are_tried_out() {
    // With many topics, a search ends between two heartbeats. The other member's heartbeat then runs the assignor.
    for others in [0, 3_000] {
        assert_eq!(answers_to_patterns(true, others), answers_to_patterns(false, others));
    }
}

#[test]
fn trying_out_patterns_does_not_reveal_hidden_topics() {
    patterns_are_tried_out();
    let name = "trying_out_patterns_does_not_reveal_hidden_topics";
    assert_noticed(name, &[(Mutation::AssignBeforeHiding, patterns_are_tried_out)]);
}

/// Sends a `JoinGroup` of Ann, who may describe neither the topic `secret` nor the missing topic `absent`.
fn join_as_ann(stage: &mut Stage, topic: &str) -> JoinedGroup {
    stage.topics.denied = vec![("ann", "secret"), ("ann", "absent")];
    stage.set_topic("secret", 4);
    let mut request = JoinGroup { principal: Some(Principal::user("ann")), ..join("", &[]) };
    request.protocols[0].metadata = encode_subscription(&[topic.into()].into());
    let GroupResponse::Join(joined) = stage.ask(GroupRequest::Join(request)) else { panic!("no join") };
    joined
}

fn classic_member_joins_consumers() {
    let refused = ErrorCode::TopicAuthorizationFailed;
    for (topic, error) in [("secret", refused), ("absent", refused), ("a", ErrorCode::None)] {
        let mut stage = Stage::new(|_| {});
        stage.beat(full("new", 0, &[])).unwrap();
        assert_eq!(join_as_ann(&mut stage, topic).error, error);
    }
}

fn classic_group_is_converted() {
    for (subscribed, assigned) in [("secret", "a"), ("absent", "a"), ("a", "secret"), ("a", "absent"), ("a", "a")] {
        let mut stage = Stage::new(|_| {});
        let JoinedGroup { member_id, generation, error, .. } = join_as_ann(&mut stage, subscribed);
        assert_eq!(error, ErrorCode::None, "a classic group takes any names");
        let assignment = encode_assignment(&vec![(assigned.into(), vec![0])]);
        stage.ask(sync(&member_id, generation, vec![(member_id.clone(), assignment)]));
        let beat = stage.beat(ConsumerHeartbeat { principal: Some(Principal::user("ann")), ..full("new", 0, &[]) });
        assert_eq!(beat.err(), (subscribed != assigned).then_some(ErrorCode::TopicAuthorizationFailed));
        assert_eq!(stage.describe().is_some(), subscribed == assigned);
    }
}

#[test]
fn the_classic_protocol_does_not_reveal_hidden_topics() {
    let stories: [(Mutation, fn()); 2] = [
        (Mutation::TrustClassicSubscription, classic_member_joins_consumers),
        (Mutation::TrustClassicSubscription, classic_group_is_converted),
    ];
    stories.iter().for_each(|(_, story)| story());
    assert_noticed("the_classic_protocol_does_not_reveal_hidden_topics", &stories);
}
