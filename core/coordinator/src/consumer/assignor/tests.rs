//! The properties of both assignors, for random members and topics.

use millrace_types::TopicPartition;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;

/// Assigns topics with these partition counts. Bit `t` of a member's mask subscribes it to the topic `t`.
fn solve(assignor: Assignor, counts: &[i32], masks: &[u8], previous: &[Partitions]) -> Vec<Partitions> {
    let mut problem = AssignorInput { lists: 16, ..AssignorInput::default() };
    for (topic, partitions) in counts.iter().copied().enumerate() {
        let lists = (0..16).filter(|mask| mask >> topic & 1 == 1).collect();
        problem.topics.insert(TopicId(Uuid::from_u128(topic as u128)), SubscribedTopic { partitions, lists });
    }
    let candidate =
        |(at, mask): (usize, &u8)| Candidate { names: usize::from(*mask), pattern: None, previous: previous.get(at) };
    problem.members = masks.iter().enumerate().map(candidate).collect();
    let targets = problem.solve(assignor);
    let wanted = counts.iter().enumerate().filter(|(topic, _)| masks.iter().any(|mask| mask >> topic & 1 == 1));
    let total = wanted.map(|(_, count)| *count as usize).sum::<usize>();
    assert_eq!(targets.iter().map(Partitions::len).sum::<usize>(), total);
    assert_eq!(targets.iter().flatten().collect::<std::collections::BTreeSet<_>>().len(), total);
    assert!(targets.iter().zip(masks).all(|(target, mask)| target.iter().all(|at| subscribes(*mask, at))));
    targets
}

fn subscribes(mask: u8, partition: &TopicPartition) -> bool {
    mask >> partition.topic.0.as_u128() & 1 == 1
}

proptest! {
    #[test]
    fn uniform_is_balanced_and_stable_with_any_subscriptions(
        counts in prop::collection::vec(1..20, 4),
        before in prop::collection::vec(0..16_u8, 0..8),
        masks in prop::collection::vec(0..16_u8, 1..8),
    ) {
        let targets = solve(Assignor::Uniform, &counts, &masks, &solve(Assignor::Uniform, &counts, &before, &[]));
        for (taker, mask) in targets.iter().zip(&masks) {
            let mut richer = targets.iter().filter(|giver| giver.len() > taker.len() + 1).flatten();
            prop_assert!(!richer.any(|partition| subscribes(*mask, partition)));
        }
        prop_assert_eq!(solve(Assignor::Uniform, &counts, &masks, &targets), targets);
    }

    #[test]
    fn uniform_moves_only_the_share_of_a_member_that_joins_or_leaves(
        counts in prop::collection::vec(1..40, 4),
        members in 1..12_usize,
    ) {
        let few = solve(Assignor::Uniform, &counts, &vec![15; members], &[]);
        let more = solve(Assignor::Uniform, &counts, &vec![15; members + 1], &few);
        prop_assert!(more.iter().zip(&few).all(|(after, before)| after.is_subset(before)));
        prop_assert_eq!(more[members].len(), counts.iter().sum::<i32>() as usize / (members + 1));
        let fewer = solve(Assignor::Uniform, &counts, &vec![15; members], &more[1..]);
        prop_assert!(fewer.iter().zip(&more[1..]).all(|(after, before)| after.is_superset(before)));
    }
}

#[test]
fn range_splits_topics_of_equal_size_in_the_same_way() {
    let targets = solve(Assignor::Range, &[5, 5, 2], &[7, 7, 3], &[]);
    let numbers = |target: &Partitions| target.iter().map(|at| at.partition).collect::<Vec<_>>();
    assert_eq!(targets.iter().map(numbers).collect::<Vec<_>>(), [vec![0, 1, 0, 1, 0], vec![2, 3, 2, 3, 1], vec![4, 4]]);
}

#[test]
fn many_large_pools_are_narrowed_and_their_partitions_stay_with_their_owners() {
    // 1,000 members subscribe to all topics by a pattern. Each topic has one more subscriber, and so a pool of its own.
    let topics = 400;
    let pattern = 401;
    let mut problem = AssignorInput { lists: pattern + 1, ..AssignorInput::default() };
    for topic in 0..topics {
        let subscribed = SubscribedTopic { partitions: 7, lists: vec![topic, pattern] };
        problem.topics.insert(TopicId(Uuid::from_u128(topic as u128)), subscribed);
        problem.members.push(Candidate { names: topic, pattern: None, previous: None });
    }
    problem.members.extend((0..1_000).map(|_| Candidate { names: topics, pattern: Some(pattern), previous: None }));
    assert!(problem.pools().iter().map(|pool| pool.members.len()).sum::<usize>() <= MAX_POOL_MEMBERS);

    let mut previous = problem.solve(Assignor::Range);
    assert_eq!(previous.iter().map(Partitions::len).sum::<usize>(), 7 * topics);
    let of_topic =
        |topic: usize| (0..7).map(move |at| TopicPartition::new(TopicId(Uuid::from_u128(topic as u128)), at));
    assert!((0..topics).all(|topic| previous[topic].is_subset(&of_topic(topic).collect())));

    // A balanced assignment must survive, although many of its owners are outside the narrowed pools.
    previous = (0..topics).map(|topic| of_topic(topic).take(2).collect()).collect();
    let rest: Vec<_> = (0..topics).flat_map(|topic| of_topic(topic).skip(2)).collect();
    previous.extend(rest.chunks(2).map(|pair| pair.iter().copied().collect::<Partitions>()));
    problem.members.iter_mut().zip(&previous).for_each(|(member, target)| member.previous = Some(target));
    assert_eq!(problem.solve(Assignor::Uniform), previous);
}
