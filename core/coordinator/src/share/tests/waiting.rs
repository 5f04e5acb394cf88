//! Tests of the jobs that wait outside of flight, and of the operator's calls.

use std::time::Duration;

use super::queues::Queue;
use super::stage::{ACCEPT, PARTITION, RELEASE, plain};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

impl Queue {
    pub(super) fn command(&mut self, call: &ShareCall) {
        self.stage.share(ShareRequest::Call("g".into(), ShareCall::decode(&call.encode()).unwrap()));
    }
}

#[test]
fn failing_jobs_hold_up_no_healthy_one() {
    let mut queue = Queue::paced(vec![(0, 0); 100_000], |_| {});
    queue.stage.config.pools.delayed.sized(4 << 20);
    while !queue.round(RELEASE, |_| 0).is_empty() {}
    queue.stage.restart();
    assert_eq!(queue.counts().retrying, 100_000);
    assert!(queue.stage.shard.queue_stats().delayed_bytes < 4 << 20);
    queue.pass(1_000);
    queue.jobs.push(Job { offset: 100_000, due: 0, key: 0 });
    queue.stage.log.clear();
    assert!((0..4).any(|_| queue.round(RELEASE, |_| 0).contains(&100_000)));
    assert!(queue.stage.log.iter().map(Record::size).sum::<usize>() < 100_000);
}

#[test]
fn retries_and_new_jobs_take_turns() {
    let mut queue = Queue::paced([(0, 0); 200], |_| {});
    assert_eq!((0..3).map(|_| queue.round(RELEASE, |_| 0).len()).sum::<usize>(), 73);
    queue.stage.restart();
    queue.pass(1_000);
    let retries = (0..30).flat_map(|_| queue.round(ACCEPT, |_| 1_000)).filter(|offset| *offset < 73).count();
    assert!((10..=21).contains(&retries), "{retries}");
}

#[test]
fn a_key_with_a_backlog_holds_up_no_other() {
    for ack in [RELEASE, AckType::Reject] {
        let jobs = [(1, 0); 500].into_iter().chain([(2, 0)]);
        let mut queue = Queue::paced(jobs, |it| {
            it.is_ordered = true;
            it.max_locks = 100;
        });
        assert_eq!([queue.round(ack, |_| 0), queue.round(ACCEPT, |_| 0)], [[0], [500]]);
        queue.stage.restart();
        assert_eq!((queue.fetch("a", 500), queue.counts().blocked), (vec![], 499));
        queue.pass(1_000);
        let first = queue.post(Ok(())).len() as i64;
        (first..70).for_each(|offset| assert_eq!(queue.round(ACCEPT, |_| 0), [offset]));
    }
}

#[test]
fn jobs_behind_a_reminder_count_as_blocked() {
    let mut queue = Queue::paced([(1, 9_000), (1, 0), (1, 0), (1, 10_000)], |it| it.is_ordered = true);
    for _ in 0..2 {
        assert_eq!((queue.fetch("a", 500), queue.counts().delayed, queue.counts().blocked), (vec![], 2, 2));
        assert_eq!(queue.counts().first_due, Some(1));
        queue.stage.restart();
    }
}

#[test]
fn delayed_jobs_without_memory_hold_up_no_other_and_come_on_time() {
    let delays = [9_000; 600].into_iter().chain([900, 9_000, 500, 0]);
    let mut queue = Queue::paced(delays.map(|delay| (0, delay)), |_| {});
    queue.stage.config.pools.delayed.sized(0);
    for (pause, jobs) in [(0, vec![603]), (499, vec![]), (1, vec![602]), (399, vec![]), (1, vec![600])] {
        queue.pass(pause);
        assert_eq!(queue.round(ACCEPT, |_| 0), jobs);
        queue.stage.restart();
    }
    assert_eq!((queue.counts().delayed, queue.counts().room), (601, DelayCapacity::Scarce));
}

#[test]
fn the_surplus_of_an_ordered_queue_holds_up_only_its_own_keys() {
    let jobs = (1..=5_000).map(|key| (key, 9_000)).chain([(5_000, 0), (5_001, 0)]);
    let mut queue = Queue::paced(jobs, |it| it.is_ordered = true);
    queue.stage.config.pools.delayed.sized(0);
    assert_eq!(queue.round(ACCEPT, |_| 0), [5_001]);
    assert_eq!((queue.counts().blocked, queue.counts().room), (1, DelayCapacity::Scarce));
}

#[test]
fn an_ordered_queue_without_memory_goes_on_by_itself_and_by_each_remedy() {
    let events: [fn(&mut Queue); 4] = [
        |queue| queue.pass(9_000),
        |queue| _ = queue.stage.config.pools.delayed.sized(4 << 20),
        |queue| {
            queue.command(&ShareCall::Purge { ends: [(PARTITION, 24_000)].into(), epochs: [(PARTITION, 1)].into() })
        },
        |queue| {
            queue.stage.config.share.is_ordered = false;
            queue.stage.restart();
        },
    ];
    for (number, event) in events.into_iter().enumerate() {
        let jobs = (1..=24_000).map(|key| (key, 9_000)).chain([(24_001, 0)]);
        let mut queue = Queue::paced(jobs, |it| it.is_ordered = true);
        queue.stage.config.pools.delayed.sized(0);
        assert_eq!((queue.fetch("a", 500), queue.counts().room), (vec![], DelayCapacity::Full));
        event(&mut queue);
        assert!((0..200).any(|_| queue.round(ACCEPT, |_| 0).contains(&24_000)), "{number}");
    }
}

#[test]
fn delayed_jobs_beyond_the_reserve_become_surplus() {
    let mut queue = Queue::paced(vec![(0, 900_000); 50_000], |_| {});
    queue.stage.config.pools.delayed.sized(4 << 20);
    assert_eq!(queue.fetch("a", 500), []);
    queue.stage.config.pools.delayed.sized(0);
    (0..30).for_each(|_| queue.pass(1_000));
    queue.jobs.extend([(50_000, i64::MAX), (50_001, 0)].map(|(offset, due)| Job { offset, due, key: 0 }));
    assert_eq!(queue.round(ACCEPT, |_| 0), [50_001]);
    queue.stage.restart();
    assert_eq!((queue.counts().delayed, queue.counts().room), (50_001, DelayCapacity::Scarce));
}

#[test]
fn producers_are_refused_before_the_followers_of_a_reminder_stop_the_queue() {
    let jobs = std::iter::once((1, 9_000)).chain(vec![(1, 0); 15_000]).chain([(2, 0)]);
    let mut queue = Queue::paced(jobs, |it| it.is_ordered = true);
    queue.stage.config.pools.delayed.sized(0);
    assert_eq!((queue.round(ACCEPT, |_| 0), queue.counts().room), (vec![15_001], DelayCapacity::Full));
}

#[test]
fn the_room_for_unread_jobs_is_kept_until_they_are_read_or_their_leader_is_silent() {
    let mut queue = Queue::paced([], |it| it.is_ordered = true);
    let pool = queue.stage.config.pools.delayed.sized(4 << 20);
    assert_eq!(queue.fetch("a", 500), []);
    let query = BacklogQuery {
        partition: PARTITION,
        leader_epoch: 1,
        process: 1,
        epochs: vec![],
        nonces: vec![],
        unread: [2_000, 0, 2_000],
    };
    queue.stage.share(ShareRequest::Backlog("g".into(), Box::new(BacklogQuery::decode(&query.encode()).unwrap())));
    let kept = pool.used();
    queue.jobs.extend((0..1_000).map(|offset| Job { offset, due: i64::MAX, key: 1 }));
    assert_eq!((queue.fetch("a", 500), pool.used()), (vec![], kept));
    queue.pass(10_000);
    assert!((1..kept / 2).contains(&pool.used()));
}

#[test]
fn a_back_off_ends_by_command_or_by_a_lower_setting() {
    let mut queue = Queue::paced([(0, 0)], |it| it.backoff = Duration::from_secs(3_600));
    assert_eq!(queue.round(RELEASE, |_| 0), [0]);
    queue.command(&ShareCall::RetryNow);
    assert_eq!(queue.round(RELEASE, |_| 0), [0]);
    queue.stage.config.share.backoff = Duration::from_millis(10);
    queue.stage.restart();
    queue.pass(20);
    assert_eq!(queue.round(RELEASE, |_| 0), [0]);
}

#[test]
fn the_command_reports_all_ended_back_offs_and_not_only_the_first_portion() {
    let mut queue = Queue::paced([(0, 0); 200], |it| it.backoff = Duration::from_secs(3_600));
    while !queue.round(RELEASE, |_| 0).is_empty() {}
    queue.stage.restart();
    assert_eq!(queue.counts().retrying, 200);
    let answer = queue.stage.share(ShareRequest::Call("g".into(), ShareCall::RetryNow));
    let ShareResponse::Jobs(counts) = answer else { panic!() };
    assert_eq!((counts[0].free, counts[0].retrying), (200, 0));
}

#[test]
fn purged_jobs_stay_away_also_behind_a_new_leader_and_deleted_ones_count_as_lost() {
    let mut queue = Queue::paced([(1, 0), (1, 0), (2, 500)], |it| it.is_ordered = true);
    assert_eq!(queue.round(RELEASE, |_| 0), [0]);
    queue.stage.epochs.push((2, 3));
    queue.jobs.extend((3..9).map(|offset| Job { offset, due: 0, key: 1 }));
    queue.command(&ShareCall::Purge { ends: [(PARTITION, 5)].into(), epochs: [(PARTITION, 2)].into() });
    queue.stage.restart();
    queue.pass(1_000);
    assert_eq!((queue.round(RELEASE, |_| 0), queue.counts().start), (vec![5], 5));
    queue.log_start = 8;
    assert_eq!(queue.fetch("a", 500), [8]);
    queue.stage.restart();
    assert_eq!(queue.counts().lost, 3);
}

#[test]
fn a_job_gets_its_own_time_back_without_its_predecessor_or_the_order() {
    let events: [fn(&mut Queue); 3] = [
        |queue| queue.log_start = 1,
        |queue| queue.command(&ShareCall::Purge { ends: [(PARTITION, 1)].into(), epochs: [(PARTITION, 1)].into() }),
        |queue| {
            queue.stage.config.share.is_ordered = false;
            queue.stage.restart();
        },
    ];
    for event in events {
        let mut queue = Queue::paced([(1, 9_000), (1, 0), (1, 500)], |it| it.is_ordered = true);
        assert_eq!(queue.fetch("a", 500), []);
        queue.stage.restart();
        assert_eq!(queue.fetch("a", 500), []);
        event(&mut queue);
        for (pause, jobs) in [(0, vec![1]), (499, vec![]), (1, vec![2])] {
            queue.pass(pause);
            assert_eq!(queue.round(ACCEPT, |_| 0), jobs);
        }
    }
}

#[test]
fn the_command_ends_the_back_off_that_a_close_has_left() {
    let mut queue = Queue::paced([(1, 0); 2], |it| it.is_ordered = true);
    assert_eq!([queue.round(ACCEPT, |_| 1), queue.fetch("a", 500)], [[0], [1]]);
    let acknowledgements = vec![Acknowledgement { offsets: 1..=1, ack: RELEASE }];
    queue.stage.call("a", 0, true, PartitionExchange { acknowledgements, ..plain() });
    assert_eq!(queue.fetch("b", 500), []);
    queue.command(&ShareCall::RetryNow);
    assert_eq!(queue.fetch("b", 500), [1]);
}

#[test]
fn the_command_frees_no_job_that_may_still_run() {
    for is_queue in [false, true] {
        let mut queue = Queue::paced([(1, 0)], |it| {
            it.is_ordered = true;
            it.is_queue = is_queue;
        });
        assert_eq!(queue.round(RELEASE, |_| 0), [0]);
        queue.pass(1_000);
        assert_eq!(queue.fetch("a", 500), [0]);
        queue.stage.epochs.push((2, 1));
        assert_eq!(queue.fetch("b", 500), []);
        queue.command(&ShareCall::RetryNow);
        assert_eq!(queue.fetch("b", 500), []);
    }
}

#[test]
fn a_key_waits_for_a_lost_worker_through_the_finalization() {
    let events: [fn(&mut Queue); 5] = [
        |_| {},
        |queue| queue.stage.restart(),
        |queue| queue.command(&ShareCall::RetryNow),
        |queue| queue.command(&ShareCall::Purge { ends: [(PARTITION, 1)].into(), epochs: [(PARTITION, 2)].into() }),
        |queue| queue.log_start = 1,
    ];
    for (kind, event) in events.into_iter().enumerate() {
        for (has_failed, lag) in [(false, 0), (true, 0), (false, 5_000), (true, 5_000)] {
            let mut queue = Queue::paced([(1, -lag); 2], |it| {
                it.is_ordered = true;
                it.is_queue = false;
            });
            if has_failed {
                assert_eq!(queue.round(RELEASE, |_| 0), [0]);
                queue.pass(1_000);
            }
            assert_eq!(queue.fetch("a", 500), [0]);
            queue.stage.epochs.push((2, 2));
            assert_eq!(queue.fetch("b", 500), []);
            queue.stage.config.share.is_queue = true;
            queue.stage.now.wall -= lag;
            queue.stage.restart();
            assert_eq!(queue.fetch("b", 500), []);
            event(&mut queue);
            for pause in [29_999, 1] {
                assert_eq!(queue.fetch("b", 500), [], "{kind} {has_failed} {lag}");
                queue.pass(pause);
            }
            let jobs = [queue.fetch("b", 500), queue.fetch("b", 500)].concat();
            assert_eq!(jobs, [queue.log_start], "{kind} {has_failed} {lag}");
        }
    }
}

#[test]
fn broken_rules_for_waiting_jobs_are_noticed() {
    assert_noticed(
        "broken_rules_for_waiting_jobs_are_noticed",
        &[
            (Mutation::KeepWaitingInFlight, a_key_with_a_backlog_holds_up_no_other),
            (Mutation::RetriesGoFirst, retries_and_new_jobs_take_turns),
        ],
    );
}
