//! Tests the counters of elections, in-sync set changes and unclean recoveries.

use millrace_raft::{Counters, ElectionReason, ResignReason};

use crate::script::Stage;

fn play(stage: &mut Stage, commands: &[&str]) {
    commands.iter().for_each(|command| drop(stage.run(command)));
}

fn counters(stage: &Stage, broker: usize) -> Counters {
    stage.counters(broker).expect("it runs")
}

#[test]
fn elections_and_in_sync_replicas_are_counted() {
    let mut stage = Stage::new(None);
    play(&mut stage, &["start", "run 100"]);
    let first = counters(&stage, 1);
    assert_eq!((first.elections_begun, first.elections_won, first.began), (1, 1, Some(ElectionReason::First)));
    assert_eq!((first.in_sync_shrinks, first.in_sync_expansions), (0, 0), "what a leader begins with is no news");
    play(&mut stage, &["kill 3", "reset 3", "run 200"]);
    assert_eq!((counters(&stage, 1).in_sync_shrinks, counters(&stage, 1).in_sync_expansions), (1, 0));
    play(&mut stage, &["start 3", "run 500"]);
    assert_eq!((counters(&stage, 1).in_sync_shrinks, counters(&stage, 1).in_sync_expansions), (1, 1));
    play(&mut stage, &["transfer 1 2", "run 500"]);
    assert_eq!((counters(&stage, 1).leaderships_ended, counters(&stage, 1).ended), (1, Some(ResignReason::HandedOver)));
    assert_eq!((counters(&stage, 2).elections_won, counters(&stage, 2).began), (1, Some(ElectionReason::HandedOver)));
    play(&mut stage, &["kill 2", "reset 2", "run 1500"]);
    let won = [1, 3]
        .map(|broker| counters(&stage, broker))
        .into_iter()
        .find(|one| one.began == Some(ElectionReason::NoLeader));
    assert!(won.is_some_and(|one| one.elections_won > 0 && one.unclean_recoveries == 0));
    play(&mut stage, &["kill 3", "reset 3", "run 1500"]);
    assert_eq!(counters(&stage, 1).ended, Some(ResignReason::NoMajority));
}

#[test]
fn a_recovery_by_all_says_what_may_be_lost() {
    let mut stage = Stage::new(None);
    play(&mut stage, &["cluster 3 page-cache", "start", "run 100", "produce 1 3", "run 400", "produce 1 2", "run 10"]);
    play(&mut stage, &["power-loss 1 0", "power-loss 2 5", "power-loss 3 0", "start 1 2", "run 1000"]);
    assert_eq!(counters(&stage, 2).unclean_recoveries, 0, "the third is waited for");
    play(&mut stage, &["start 3", "run 1000"]);
    let recovered = counters(&stage, 2);
    assert_eq!((recovered.unclean_recoveries, recovered.elections_won), (1, 1));
    let (high_watermark, end) = recovered.recovered.expect("it says so");
    assert_eq!(end, 5, "all that the winner has kept");
    assert!(high_watermark <= end);
}
