//! Stories about records that crash their consumers.

use millrace_types::{Offset, TopicPartition};

use super::stage::{ACCEPT, RELEASE, Stage, TOPIC, offer, plain, thirty};
use crate::*;

#[test]
pub(super) fn a_poison_record_takes_no_other_record_along() {
    let singles: Vec<_> = (0..30).map(|offset| offset..=offset).collect();
    for (limit, poison) in [2, 3, 5, 10].into_iter().flat_map(|limit| [0, 3, 29].map(|poison| (limit, poison))) {
        for one in [thirty(), offer(0, 30, &singles)] {
            let mut stage = Stage::new(|config| config.share.delivery_limit = limit);
            let mut accepted = Vec::<Offset>::new();
            let mut crashes = 0;
            while let runs @ [_, ..] = &stage.fetch("a", 500, one.clone())[..] {
                // The worker dies before it acknowledges anything of the poison's response.
                if runs.iter().any(|run| (run.0..=run.1).contains(&poison)) {
                    crashes += 1;
                    stage.call("a", 0, true, plain());
                } else {
                    accepted.extend(runs.iter().flat_map(|run| run.0..=run.1));
                    stage.acknowledge("a", &runs.iter().map(|run| (run.0, run.1, ACCEPT)).collect::<Vec<_>>());
                }
            }
            assert!(accepted.iter().copied().eq((0..30).filter(|offset| *offset != poison)), "{limit}: {accepted:?}");
            assert_eq!(crashes, limit);
        }
    }
}

#[test]
fn suspects_come_in_smaller_portions_and_apart_from_other_records() {
    let mut stage = Stage::new(|_| {});
    for count in 1..=3 {
        assert_eq!(stage.fetch("a", 1, thirty()), [(0, 9, count)]);
        stage.acknowledge("a", &[(0, 9, RELEASE)]);
    }
    let other = PartitionExchange { partition: TopicPartition::new(TOPIC, 1), ..thirty() };
    let mut fetch_both = |partitions: Vec<PartitionExchange>| {
        stage.origin.response += 1;
        let member = "a".into();
        let origin = Some(stage.origin);
        let call = ShareCall::Exchange { member, origin, max_records: 500, is_exact: false, closes: false, partitions };
        stage.exchange(&call).into_iter().map(|result| result.acquired).collect::<Vec<_>>()
    };
    assert_eq!(fetch_both(vec![thirty(), other.clone()]), [vec![(0..=4, 4)], vec![]]);
    assert_eq!(fetch_both(vec![other, thirty()]), [vec![(0..=29, 1)], vec![]]);
    stage.origin.response += 1;
    stage.acknowledge("a", &[(0, 1, RELEASE)]);

    let result = stage.call("a", 500, false, thirty());
    assert_eq!((result.acquired, result.position), (vec![], SharePosition::Withheld), "it still holds 2 to 4");
    assert_eq!(stage.fetch("b", 500, thirty()), [(0, 0, 5)]);
    assert_eq!(stage.fetch("b", 500, thirty()), []);
    stage.acknowledge("b", &[(0, 0, ACCEPT)]);
    assert_eq!(stage.fetch("b", 500, thirty()), [(1, 1, 5)]);
}

#[test]
fn each_further_failure_halves_the_portion() {
    let mut stage = Stage::new(|config| config.share.delivery_limit = 10);
    for (count, size) in (1..).zip([500, 500, 500, 500, 500, 250, 125, 62, 31, 1]) {
        assert_eq!(stage.fetch("a", 500, offer(0, 500, &[0..=499])), [(0, size - 1, count)]);
        stage.acknowledge("a", &[(0, size - 1, RELEASE)]);
    }
}

#[test]
fn the_portions_of_suspects_that_have_failed_together_keep_their_size() {
    let mut stage = Stage::new(|_| {});
    for (first, size) in [(0, 100), (100, 10)] {
        let last = first + size - 1;
        let batch = || offer(first, last + 1, &[first..=last]);
        for count in 1..=3 {
            assert_eq!(stage.fetch("a", 500, batch()), [(first, last, count)]);
            stage.acknowledge("a", &[(first, last, RELEASE)]);
        }
        for half in [first, first + size / 2] {
            assert_eq!(stage.fetch("a", 500, batch()), [(half, half + size / 2 - 1, 4)]);
            stage.acknowledge("a", &[(half, half + size / 2 - 1, ACCEPT)]);
        }
    }
}

#[test]
fn scattered_suspects_share_a_response_as_far_as_they_are_offered() {
    let scattered = || offer(0, 30, &[0..=1, 5..=6, 10..=11, 15..=16, 20..=21]);
    for (last_offer, portion) in [
        (scattered(), vec![(0, 1, 4), (5, 6, 4), (10, 10, 4)]),
        (offer(0, 6, &[0..=1, 5..=5]), vec![(0, 1, 4), (5, 5, 4)]),
    ] {
        let mut stage = Stage::new(|_| {});
        for _ in 0..3 {
            let held = stage.fetch("a", 500, scattered());
            stage.acknowledge("a", &held.iter().map(|run| (run.0, run.1, RELEASE)).collect::<Vec<_>>());
        }
        assert_eq!(stage.fetch("a", 500, last_offer), portion);
    }
}
