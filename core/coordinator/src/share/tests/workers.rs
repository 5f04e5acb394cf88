//! Tests of a queue's rules for workers: their pace, their partitions and their locks.

use std::time::Duration;

use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::queues::Queue;
use super::stage::{ACCEPT, PARTITION, RELEASE, TOPIC, offer, plain, thirty};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

impl Queue {
    /// A queue with the settings of `queue create`, whose jobs have these keys and delays.
    pub(super) fn paced(jobs: impl IntoIterator<Item = (u64, i64)>, change: impl FnOnce(&mut ShareSettings)) -> Self {
        let mut queue = Self::new(jobs, |it| {
            *it = it.for_queue();
            it.lock_duration = Duration::from_secs(30);
            it.backoff = Duration::from_secs(1);
            it.delivery_limit = 10;
            it.has_dead_letters = true;
            change(it);
        });
        queue.stage.is_exact = false;
        queue
    }

    /// Lets the time pass while `a` sends heartbeats.
    fn live(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.pass(1_000);
            assert!(self.stage.beat("a", 1).is_ok());
        }
    }

    /// Lets `a` fetch, take the time that `ms` gives for that many jobs, and acknowledge them.
    pub(super) fn round(&mut self, ack: AckType, ms: impl Fn(u64) -> u64) -> Vec<Offset> {
        let jobs = self.fetch("a", 500);
        self.pass(ms(jobs.len() as u64));
        let acks: Vec<_> = jobs.iter().map(|at| (*at, *at, ack)).collect();
        assert_eq!(self.stage.acknowledge("a", &acks), ErrorCode::None);
        jobs
    }

    fn cut(&mut self) {
        self.stage.origin.is_cut = true;
        self.stage.call("a", 0, true, plain());
        self.stage.origin.is_cut = false;
    }
}

#[test]
fn a_worker_gets_what_its_pace_justifies() {
    for (latency, each, sizes) in [(0, 1_000, [1; 5]), (0, 100, [1, 5, 5, 5, 5]), (50, 0, [1, 8, 64, 500, 500])] {
        let mut queue = Queue::paced(vec![(0, 0); 2_000], |_| {});
        assert_eq!(sizes.map(|_| queue.round(ACCEPT, |jobs| latency + each * jobs).len()), sizes);
        queue.pass(1_000);
        assert_eq!([500; 2].map(|max| queue.fetch("a", max).len()), [1, 0], "it begins anew, and gets nothing ahead");
    }
}

#[test]
fn a_worker_with_several_handlers_gets_a_job_for_each() {
    let mut queue = Queue::paced([(0, 0); 9], |_| {});
    assert_eq!([3, 2, 1].map(|free| queue.fetch("a", free)), [[0], [1], [2]]);
    assert_eq!(Queue::paced([(0, 0); 9], |it| it.concurrency = 3).fetch("a", 500), [0, 1, 2]);
}

#[test]
fn a_worker_serves_all_partitions_in_turn() {
    let mut queue = Queue::paced([(0, 0); 9], |_| {});
    assert_eq!(queue.stage.beat("a", 0).unwrap().1, Some(vec![0, 1, 2]));
    let other = || PartitionExchange { partition: TopicPartition::new(TOPIC, 1), ..thirty() };
    assert_eq!(queue.fetch("a", 500), [0]);
    queue.live(5);
    let answer = queue.stage.call("a", 500, false, other());
    assert_eq!(answer.position, SharePosition::Withheld);
    assert_eq!(answer.plan.unwrap().max_wait(), Some(Duration::from_millis(256)));
    queue.decide("a", 0, ACCEPT);
    assert_eq!((queue.fetch("a", 500), queue.stage.fetch("a", 500, other())), (vec![], vec![(0, 0, 1)]));
}

#[test]
fn a_lock_lives_while_its_worker_does() {
    let events: [fn(&mut Queue); 4] =
        [|_| {}, Queue::cut, |queue| queue.stage.restart(), |queue| queue.stage.epochs.push((2, 1))];
    for event in events {
        let mut queue = Queue::paced([(0, 0)], |it| it.max_lock_duration = Duration::from_secs(200));
        assert_eq!(queue.fetch("a", 500), [0]);
        event(&mut queue);
        for _ in 0..3 {
            assert_eq!(queue.fetch("b", 500), []);
            queue.live(60);
        }
        let JobCounts { running, workers, idle_workers, longest_run, .. } = queue.counts();
        assert_eq!((running, workers, idle_workers, longest_run.as_secs()), (1, 2, 1, 180));
        queue.live(21);
        assert_eq!(queue.fetch("b", 500), [0]);
    }
}

#[test]
fn the_job_of_a_dead_worker_or_a_lost_session_returns() {
    let mut queue = Queue::paced([(0, 0)], |_| {});
    assert_eq!(queue.fetch("a", 500), [0]);
    queue.live(10);
    queue.cut();
    [3_000, 1_000].into_iter().for_each(|ms| queue.pass(ms));
    assert_eq!((queue.fetch("a", 500), queue.counts().expired_locks), (vec![0], 1));
    queue.stage.origin.connection += 1;
    assert_eq!(queue.fetch("a", 500), []);
    queue.live(32);
    assert_eq!(queue.fetch("b", 500), [0]);
}

#[test]
fn a_late_acceptance_counts_unless_another_worker_has_the_job() {
    for (limit, pause, is_contested) in [(10, 0, false), (10, 1_000, false), (1, 0, false), (10, 1_000, true)] {
        let mut queue = Queue::paced([(0, 0)], |it| it.delivery_limit = limit);
        assert_eq!(queue.fetch("a", 500), [0]);
        assert!(queue.stage.beat("a", -1).is_ok());
        [30_000, pause].into_iter().for_each(|ms| queue.pass(ms));
        assert_eq!(queue.stage.acknowledge("b", &[(0, 0, ACCEPT)]), ErrorCode::InvalidRecordState);
        if is_contested {
            assert_eq!(queue.fetch("b", 500), [0]);
        }
        let is_refused = queue.stage.acknowledge("a", &[(0, 0, ACCEPT)]) != ErrorCode::None;
        queue.stage.restart();
        assert_eq!((is_refused, queue.stage.start()), (is_contested, i64::from(!is_contested)));
    }
}

#[test]
fn a_closing_worker_costs_the_jobs_in_its_buffer_no_delivery() {
    for acknowledgements in [vec![], vec![Acknowledgement { offsets: 1..=8, ack: RELEASE }]] {
        let mut queue = Queue::paced([(0, 0); 30], |_| {});
        queue.round(ACCEPT, |_| 1);
        assert_eq!(queue.fetch("a", 500).len(), 8);
        queue.stage.call("a", 0, true, PartitionExchange { acknowledgements, ..plain() });
        for count in [1, 2] {
            queue.pass(1_000);
            assert_eq!(queue.stage.fetch("b", 500, thirty()), [(1, 1, count)], "only a first job counts");
            queue.stage.call("b", 0, true, plain());
        }
    }
}

#[test]
fn a_pause_ends_no_short_lock_and_none_whose_idle_connection_was_closed() {
    let events: [fn(&mut Queue); 3] = [|_| {}, Queue::cut, |queue| queue.stage.restart()];
    for event in events {
        let mut queue = Queue::paced([(0, 0)], |it| it.lock_duration = Duration::from_secs(1));
        assert_eq!(queue.fetch("a", 500), [0]);
        queue.live(30);
        event(&mut queue);
        for (ms, running) in [(9_000, 1), (1_000, 0)] {
            queue.pass(ms);
            assert_eq!(queue.counts().running, running);
        }
    }
}

#[test]
fn a_worker_that_leaves_during_a_long_job_keeps_it_while_it_is_connected() {
    for is_ordered in [false, true] {
        let mut queue = Queue::paced([(1, 0)], |it| it.is_ordered = is_ordered);
        assert_eq!(queue.fetch("a", 500), [0]);
        queue.live(300);
        assert!(queue.stage.beat("a", -1).is_ok());
        queue.pass(3_600_000);
        assert_eq!(queue.counts().running, 1);
        queue.cut();
        queue.pass(30_000);
        assert_eq!(queue.counts().running, 0);
    }
}

#[test]
fn the_buffer_of_a_stuck_worker_goes_singly_to_an_idle_one() {
    let mut queue = Queue::paced([(0, 0); 9], |_| {});
    queue.round(ACCEPT, |_| 1);
    assert_eq!(queue.fetch("a", 500).len(), 8);
    queue.live(400);
    assert_eq!(queue.fetch("b", 500), [], "nobody was idle so far");
    while queue.counts().free == 0 {
        assert!(queue.fetch("b", 500).is_empty() && queue.counts().longest_run.as_secs() < 440);
        queue.live(5);
    }
    for offset in 2..5 {
        assert_eq!(queue.stage.fetch("b", 500, offer(0, 9, &[0..=3, 4..=8])), [(offset, offset, 1)]);
        queue.decide("b", offset, ACCEPT);
    }
    assert_eq!((queue.stage.acknowledge("a", &[(1, 8, ACCEPT)]), queue.stage.start()), (ErrorCode::None, 9));
}

#[test]
fn a_buffer_has_five_minutes_and_a_second_for_each_job_also_at_a_new_coordinator() {
    for (rounds, earlier, held, times) in [(1, 1, 8, 300..=335), (3, 73, 500, 550..=605)] {
        for restarts in [false, true] {
            let mut queue = Queue::paced(vec![(0, 0); earlier + held], |_| {});
            assert_eq!((0..rounds).map(|_| queue.round(ACCEPT, |_| 1).len()).sum::<usize>(), earlier);
            assert_eq!(queue.fetch("a", 500).len(), held);
            if restarts {
                queue.stage.restart();
            }
            let is_reclaimed = |_: &u32| {
                queue.live(5);
                !queue.fetch("b", 500).is_empty()
            };
            let seconds = (5..900).step_by(5).find(is_reclaimed);
            assert!(seconds.is_some_and(|it| times.contains(&it)), "{seconds:?}");
        }
    }
}

#[test]
fn jobs_of_three_minutes_after_quick_ones_run_once_if_each_is_acknowledged() {
    let mut queue = Queue::paced([(0, 0); 9], |_| {});
    queue.round(ACCEPT, |_| 1);
    assert_eq!(queue.fetch("a", 500).len(), 8);
    for offset in 1..9 {
        for _ in 0..180 / 5 {
            queue.live(5);
            assert_eq!(queue.fetch("b", 500), []);
        }
        queue.decide("a", offset, ACCEPT);
    }
}

#[test]
fn a_hung_worker_without_a_buffer_holds_up_no_other_key() {
    let mut queue = Queue::paced((1..5).map(|key| (key, 0)), |it| {
        it.is_ordered = true;
        it.max_jobs = 1;
    });
    queue.round(ACCEPT, |_| 1);
    assert_eq!([500, 499].map(|max| queue.fetch("a", max)), [vec![1], vec![]]);
    assert_eq!(queue.fetch("b", 500), [2]);
}

#[test]
fn a_late_acceptance_either_stops_the_dead_letter_or_is_refused() {
    let composed = DeadLetters { batch: Some((PARTITION, "batch".into(), vec![0])), problem: None }.encode();
    for answered in 0..3 {
        let mut queue = Queue::paced([(0, 0)], |it| it.delivery_limit = 1);
        assert_eq!(queue.fetch("a", 500), [0]);
        queue.pass(30_000);
        let mut has_letter = false;
        let mut is_refused = false;
        for step in 0..3 {
            let call = queue.stage.shard.next_dead_letter_call();
            if step == answered {
                is_refused = queue.stage.acknowledge("a", &[(0, 0, ACCEPT)]) == ErrorCode::InvalidRecordState;
            }
            if let Some((token, _, call)) = call {
                has_letter |= matches!(call, DeadLetterCall::Append(_));
                queue.stage.run(|shard, now, out| shard.on_dead_letter_answer(now, token, Ok(composed.clone()), out));
            }
        }
        assert_eq!((has_letter, is_refused, queue.stage.start()), (answered > 0, answered > 0, 1));
    }
}

#[test]
fn a_former_leader_relays_only_the_acceptances_of_former_deliveries() {
    for (fetcher, start) in [(None, 1), (Some("b"), 1), (Some("a"), 0)] {
        let mut queue = Queue::paced([(0, 0)], |_| {});
        assert_eq!(queue.fetch("a", 500), [0]);
        // In the last case, the new leader's log has another job at that offset.
        queue.stage.epochs.push((2, start));
        queue.stage.origin.process = 2;
        if let Some(member) = fetcher {
            assert_eq!(queue.fetch(member, 500).is_empty(), start == 1);
        }
        queue.stage.origin.process = 3;
        let relayed = PartitionExchange::relayed(PARTITION, 2, vec![Acknowledgement { offsets: 0..=0, ack: ACCEPT }]);
        let counts = queue.stage.call("a", 0, false, relayed).acknowledged == ErrorCode::None;
        assert_eq!((counts, queue.stage.start()), (start == 1, start));
    }
}

#[test]
fn renewals_carry_a_job_to_the_new_leader() {
    let mut queue = Queue::paced([(0, 0)], |_| {});
    assert_eq!(queue.fetch("a", 500), [0]);
    queue.stage.epochs.push((2, 1));
    queue.stage.origin.connection += 1;
    for _ in 0..5 {
        queue.decide("a", 0, AckType::Renew);
        assert_eq!(queue.fetch("a", 500), []);
        queue.live(10);
        assert_eq!(queue.fetch("b", 500), []);
    }
}

#[test]
fn broken_rules_for_workers_are_noticed() {
    assert_noticed(
        "broken_rules_for_workers_are_noticed",
        &[
            (Mutation::IgnorePace, a_worker_gets_what_its_pace_justifies),
            (Mutation::KeepStuckBuffer, the_buffer_of_a_stuck_worker_goes_singly_to_an_idle_one),
            (Mutation::DealOutQueue, a_worker_serves_all_partitions_in_turn),
            (Mutation::ExpireLiveLock, a_lock_lives_while_its_worker_does),
            (Mutation::ProlongForgottenLock, the_job_of_a_dead_worker_or_a_lost_session_returns),
            (Mutation::RefuseLateAcceptance, a_late_acceptance_counts_unless_another_worker_has_the_job),
            (Mutation::AcceptContestedJob, a_late_acceptance_counts_unless_another_worker_has_the_job),
        ],
    );
}
