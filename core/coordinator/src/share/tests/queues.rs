//! Tests of back-off, delays, order by key and dead letters. The test plays a leader that follows the plans.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::{ErrorCode, Offset, TopicId};
use uuid::Uuid;

use super::stage::{ACCEPT, Metadata, PARTITION, RELEASE, Stage, plain};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

const REJECT: AckType = AckType::Reject;

/// A stage, and the key and the delay in milliseconds of each record of its partition.
pub(super) struct Queue {
    pub(super) stage: Stage,
    pub(super) jobs: Vec<Job>,
    /// The offsets that compaction has removed.
    removed: Vec<Offset>,
    pub(super) log_start: Offset,
}

impl Queue {
    pub(super) fn new(jobs: impl IntoIterator<Item = (u64, i64)>, configure: impl FnOnce(&mut ShareSettings)) -> Self {
        let mut stage = Stage::new(|config| {
            config.share.session_timeout = Duration::MAX / 4;
            config.share.lock_duration = Duration::from_secs(3_600);
            configure(&mut config.share);
        });
        stage.is_exact = true;
        let job = |(offset, (key, delay))| Job { offset, key, due: stage.now.wall + delay };
        Self { jobs: (0..).zip(jobs).map(job).collect(), stage, removed: Vec::new(), log_start: 0 }
    }

    fn offer(&self, from: Offset, plan: &ReadPlan) -> Option<Offer> {
        let end = self.jobs.len() as i64;
        let wanted: Vec<Offset> =
            plan.ranges.iter().flat_map(|it| from.max(*it.start())..end.min(it.end() + 1)).collect();
        let unread = wanted.windows(2).map(|pair| pair[0] + 1..=pair[1] - 1).filter(|gap| !gap.is_empty()).collect();
        let kept: Vec<Offset> = wanted.iter().copied().filter(|offset| !self.removed.contains(offset)).collect();
        let batches = kept.chunk_by(|one, next| one + 1 == *next).map(|it| it[0]..=it[it.len() - 1]).collect();
        let jobs =
            kept.iter().filter(|offset| **offset >= plan.inspect_from).map(|at| self.jobs[*at as usize]).collect();
        let planned = Some(QueueOffer { unread, inspected_from: plan.inspect_from, has_keys: plan.needs_keys, jobs });
        Some(Offer { from: *wanted.first()?, to: wanted.last()? + 1, batches, planned })
    }

    /// Calls until the member has records, or the plan asks for none.
    pub(super) fn fetch(&mut self, member: &str, max_records: i32) -> Vec<Offset> {
        let mut offer = None;
        for call in 0..self.jobs.len() + 9 {
            let exchange = PartitionExchange { offer, log_start: self.log_start, ..plain() };
            let answer = self.stage.call(member, max_records, false, exchange);
            let SharePosition::At(from) = answer.position else { return offsets(&answer) };
            offer = self.offer(
                from.max(self.log_start),
                &answer.plan.clone().unwrap_or_else(|| ReadPlan {
                    ranges: vec![from..=from + 1_999],
                    inspect_from: from,
                    ..ReadPlan::default()
                }),
            );
            if !answer.acquired.is_empty() || (offer.is_none() && call > 0) {
                return offsets(&answer);
            }
        }
        panic!("the leader calls in a busy loop");
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.stage.now.wall += ms.cast_signed();
        self.stage.pass(ms);
    }

    pub(super) fn decide(&mut self, member: &str, offset: Offset, ack: AckType) {
        assert_eq!(self.stage.acknowledge(member, &[(offset, offset, ack)]), ErrorCode::None);
    }

    pub(super) fn counts(&mut self) -> JobCounts {
        let call = ShareCall::decode(&ShareCall::CountJobs.encode()).unwrap();
        let ShareResponse::Jobs(all) = self.stage.share(ShareRequest::Call("g".into(), call)) else { panic!() };
        JobCounts::decode(&JobCounts::encode(&all)).unwrap().remove(0)
    }

    /// Composes the dead letters that the shard asks for, and answers their append with `result`.
    pub(super) fn post(&mut self, result: Result<(), ErrorCode>) -> Vec<DeadJob> {
        let Some((token, _, call)) = self.stage.shard.next_dead_letter_call() else { return Vec::new() };
        let Ok(DeadLetterCall::Compose(_, jobs)) = DeadLetterCall::decode(&call.encode()) else { panic!("{call:?}") };
        let batch = Some((PARTITION, Bytes::from_static(b"batch"), jobs.iter().map(|job| job.offset).collect()));
        let composed = DeadLetters { batch, problem: None }.encode();
        self.stage.run(|shard, now, out| shard.on_dead_letter_answer(now, token, Ok(composed), out));
        let (token, _, call) = self.stage.shard.next_dead_letter_call().expect("an append");
        assert_eq!(DeadLetterCall::decode(&call.encode()), Ok(DeadLetterCall::Append(Bytes::from_static(b"batch"))));
        self.stage.run(|shard, now, out| shard.on_dead_letter_answer(now, token, result.map(|()| Bytes::new()), out));
        jobs
    }
}

fn offsets(answer: &PartitionExchanged) -> Vec<Offset> {
    answer.acquired.iter().flat_map(|(offsets, _)| offsets.clone()).collect()
}

#[test]
fn the_back_off_doubles_up_to_its_maximum_and_outlasts_the_coordinator() {
    let mut queue = Queue::new([(0, 0)], |it| {
        it.backoff = Duration::from_millis(100);
        it.max_backoff = Duration::from_millis(300);
    });
    assert_eq!(queue.fetch("a", 1), [0]);
    for pause in [100, 200, 300, 300] {
        queue.decide("a", 0, RELEASE);
        queue.pass(50);
        queue.stage.restart();
        queue.pass(pause - 51);
        assert_eq!((queue.fetch("a", 1), queue.counts().retrying), (vec![], 1));
        let wait = queue.stage.wait("a", SharePosition::At(1));
        queue.pass(1);
        assert!(queue.stage.replies.contains_key(&wait), "a waiting fetch hears of the end");
        assert_eq!(queue.fetch("a", 1), [0]);
    }
    queue.decide("a", 0, RELEASE);
    assert_eq!((queue.stage.start(), queue.stage.shard.queue_stats().given_up), (1, 1));
}

#[test]
fn a_delayed_job_holds_up_no_other_and_takes_no_place_in_flight() {
    let jobs = (0..300).map(|at| (0, if at == 299 { 0 } else { 1_000 + at % 2 }));
    let mut queue = Queue::new(jobs, |it| it.max_locks = 100);
    assert_eq!(queue.fetch("a", 500), [299]);
    queue.decide("a", 299, ACCEPT);
    assert_eq!(queue.stage.acknowledge("a", &[(7, 7, ACCEPT)]), ErrorCode::InvalidRecordState);
    queue.stage.restart();
    queue.pass(999);
    assert_eq!((queue.fetch("a", 500), queue.stage.start(), queue.stage.offset().finished), (vec![], 0, 1));
    queue.pass(1);
    assert_eq!(queue.fetch("a", 500), Vec::from_iter((0..200).step_by(2)));
    queue.stage.restart();
    assert_eq!(
        (queue.counts().running, queue.counts().delayed, queue.stage.shard.queue_stats().delayed),
        (100, 199, 199)
    );
}

#[test]
fn a_key_runs_one_job_at_a_time_also_with_a_new_coordinator() {
    let mut queue = Queue::new([1, 1, 2, 0, 0, 1, 2].map(|key| (key, 0)), |it| it.is_ordered = true);
    assert_eq!(queue.fetch("a", 9), [0, 2, 3, 4]);
    queue.stage.restart();
    assert_eq!((queue.fetch("b", 9), queue.counts().blocked), (vec![], 3));
    queue.decide("a", 2, ACCEPT);
    queue.decide("a", 0, RELEASE);
    assert_eq!(queue.fetch("b", 9), [0, 6]);
    queue.decide("b", 0, REJECT);
    assert_eq!(queue.fetch("a", 9), [1]);
}

#[test]
fn a_key_waits_for_a_worker_that_is_out_of_reach() {
    let losses: [fn(&mut Stage); 4] = [
        |stage| stage.epochs.push((2, 2)),
        // It calls the next leader with the same numbers of connection and response.
        |stage| {
            stage.epochs.push((2, 2));
            stage.origin.process = 2;
            stage.origin.response -= 1;
            stage.call("a", 0, false, plain());
        },
        |stage| {
            stage.origin.is_cut = true;
            stage.call("a", 0, true, plain());
            stage.origin.is_cut = false;
        },
        // Its session ends in the last second of the lock.
        |stage| stage.config.share.session_timeout = Duration::from_secs(29),
    ];
    for (kind, lose) in losses.into_iter().enumerate() {
        let mut queue = Queue::new([(1, 0); 2], |it| {
            it.is_ordered = true;
            it.lock_duration = Duration::from_secs(30);
        });
        assert_eq!(queue.fetch("a", 9), [0]);
        lose(&mut queue.stage);
        assert_eq!(queue.fetch("b", 9), [], "{kind}");
        queue.stage.restart();
        queue.pass(29_999);
        assert!(queue.stage.beat("b", 0).is_ok());
        assert_eq!(queue.fetch("b", 9), [], "{kind}");
        queue.pass(1);
        assert_eq!(queue.fetch("b", 9), [0], "{kind}");
    }
}

#[test]
fn a_worker_that_closes_its_session_frees_its_keys_at_once() {
    let mut queue = Queue::new([(1, 0); 2], |it| it.is_ordered = true);
    assert_eq!(queue.fetch("a", 9), [0]);
    queue.stage.call("a", 0, true, plain());
    assert_eq!(queue.fetch("b", 9), [0]);
}

#[test]
fn a_running_job_that_compaction_has_removed_keeps_its_key() {
    let mut queue = Queue::new([(1, 0)], |it| it.is_ordered = true);
    assert_eq!(queue.fetch("a", 9), [0]);
    queue.jobs.push(Job { offset: 1, ..queue.jobs[0] });
    queue.removed.push(0);
    queue.stage.restart();
    assert_eq!(queue.fetch("b", 9), []);
    queue.decide("a", 0, RELEASE);
    assert_eq!(queue.fetch("b", 9), [1]);
}

#[test]
fn a_removed_job_keeps_its_key_also_behind_a_new_leader() {
    let mut queue = Queue::new([(1, 0); 2], |it| it.is_ordered = true);
    assert_eq!(queue.fetch("a", 9), [0]);
    queue.removed.push(0);
    queue.stage.epochs.push((2, 2));
    queue.stage.restart();
    queue.jobs.push(Job { offset: 2, ..queue.jobs[0] });
    assert_eq!(queue.fetch("b", 9), []);
    queue.pass(3_600_000);
    assert_eq!(queue.fetch("b", 9), [1]);
}

#[test]
fn a_deleted_job_keeps_its_key_while_it_runs() {
    for (restarts, ack) in [(false, ACCEPT), (true, ACCEPT), (false, RELEASE), (true, RELEASE)] {
        let mut queue = Queue::new([(1, 0); 2], |it| it.is_ordered = true);
        assert_eq!(queue.fetch("a", 9), [0]);
        queue.log_start = 1;
        if restarts {
            queue.stage.restart();
        }
        assert_eq!(queue.fetch("b", 9), []);
        queue.decide("a", 0, ack);
        assert_eq!(queue.fetch("b", 9), [1]);
    }
}

#[test]
fn the_back_off_of_a_removed_job_lasts_no_longer_than_a_lock() {
    let removals: [fn(&mut Queue); 3] = [
        |queue| {
            queue.decide("a", 0, RELEASE);
            queue.log_start = 1;
        },
        |queue| {
            queue.decide("a", 0, RELEASE);
            queue.removed.push(0);
            queue.stage.restart();
        },
        |queue| {
            queue.removed.push(0);
            queue.stage.restart();
            assert_eq!(queue.fetch("b", 9), []);
            queue.decide("a", 0, RELEASE);
        },
    ];
    for (kind, remove) in removals.into_iter().enumerate() {
        let mut queue = Queue::new([(1, 0); 2], |it| {
            it.is_ordered = true;
            it.lock_duration = Duration::from_secs(30);
            it.backoff = Duration::from_secs(600);
        });
        assert_eq!(queue.fetch("a", 9), [0]);
        remove(&mut queue);
        for pause in [29_999, 1] {
            assert_eq!(queue.fetch("b", 9), [], "{kind}");
            queue.pass(pause);
        }
        assert_eq!(queue.fetch("b", 9), [1], "{kind}");
    }
}

#[test]
fn later_jobs_of_a_key_wait_with_its_delayed_one() {
    let jobs = [(1, 500)].into_iter().chain([(1, 0); 150]).chain([(2, 0)]);
    let mut queue = Queue::new(jobs, |it| {
        it.is_ordered = true;
        it.max_locks = 100;
    });
    assert_eq!(queue.fetch("a", 9), [151]);
    queue.stage.restart();
    queue.pass(500);
    for offset in 0..=150 {
        assert_eq!(queue.fetch("a", 9), [offset]);
        queue.decide("a", offset, ACCEPT);
    }
}

#[test]
fn a_job_that_is_given_up_waits_for_its_dead_letter_and_so_does_its_key() {
    let mut queue = Queue::new([(1, 0), (2, 0), (1, 0)], |it| {
        it.is_ordered = true;
        it.has_dead_letters = true;
        it.delivery_limit = 2;
    });
    assert_eq!(queue.fetch("a", 9), [0, 1]);
    queue.decide("a", 0, REJECT);
    queue.decide("a", 0, REJECT);
    queue.decide("a", 1, RELEASE);
    assert_eq!(queue.fetch("a", 9), [1]);
    queue.decide("a", 1, RELEASE);
    let dead = [
        DeadJob { offset: 0, count: 1, cause: Cause::Rejected },
        DeadJob { offset: 1, count: 2, cause: Cause::Exhausted },
    ];
    assert_eq!(queue.post(Err(ErrorCode::NotEnoughReplicas)), dead);
    assert!(queue.counts().problem.is_some_and(|text| text.contains("NotEnoughReplicas")));
    assert_eq!((queue.post(Ok(())), queue.fetch("a", 9), queue.stage.start()), (vec![], vec![], 0));
    queue.pass(1_000);
    assert_eq!(queue.post(Err(ErrorCode::RequestTimedOut)), dead);
    queue.stage.restart();
    queue.stage.call("a", 0, false, PartitionExchange { log_start: 1, ..plain() });
    assert_eq!(queue.post(Ok(())), dead, "a deleted record gets its letter too");
    assert_eq!(
        (queue.post(Ok(())), queue.fetch("a", 9), queue.stage.shard.queue_stats().dead_letters),
        (vec![], vec![2], 2)
    );
}

#[test]
fn only_newer_metadata_switch_the_dead_letters_off() {
    let mut queue = Queue::new([(0, 0)], |it| it.has_dead_letters = true);
    assert_eq!(queue.fetch("a", 9), [0]);
    queue.decide("a", 0, REJECT);
    queue.stage.config.share.has_dead_letters = false;
    for (version, dead) in [(4, 1), (6, 0)] {
        queue.stage.set_metadata(Metadata(version, 3));
        queue.stage.restart();
        assert_eq!(queue.counts().dead, dead);
    }
}

#[test]
fn without_memory_only_a_large_queue_stops_and_only_until_its_next_job_is_due() {
    let delays = [9_000; 300].into_iter().chain([0]).chain([9_000; 212]).chain([900, 0]);
    let mut queue = Queue::new(delays.map(|delay| (0, delay)), |_| {});
    queue.stage.config.pools.delayed.sized(0);
    assert_eq!(
        (queue.fetch("a", 9), queue.fetch("a", 9), queue.counts().room),
        (vec![300], vec![], DelayCapacity::Full)
    );
    queue.pass(900);
    assert_eq!((queue.fetch("a", 9), queue.counts().room), (vec![513, 514], DelayCapacity::Scarce));
}

#[test]
fn the_delayed_jobs_of_another_owner_stop_no_queue() {
    let mut queue = Queue::new([9_000; 513].into_iter().chain([0]).map(|delay| (0, delay)), |_| {});
    let pool = queue.stage.config.pools.delayed.sized(1 << 20);
    let flood = pool.account(&millrace_pools::Owner::of_name("red")).charge(2 << 20);
    assert_eq!((queue.fetch("a", 9), queue.counts().room), (vec![513], DelayCapacity::Ample));
    queue.stage.restart();
    assert_eq!(pool.used() - flood.amount(), queue.stage.shard.queue_stats().delayed_bytes);
}

#[test]
fn a_dead_letter_that_cannot_be_written_holds_up_no_other() {
    let mut queue = Queue::new([(0, 0); 2], |it| it.has_dead_letters = true);
    assert_eq!(queue.fetch("a", 9), [0, 1]);
    assert_eq!(queue.stage.acknowledge("a", &[(0, 1, REJECT)]), ErrorCode::None);
    let (token, ..) = queue.stage.shard.next_dead_letter_call().expect("a call");
    let refusal = DeadLetters { batch: None, problem: Some("It is too large.".into()) }.encode();
    queue.stage.run(|shard, now, out| shard.on_dead_letter_answer(now, token, Ok(refusal), out));
    queue.pass(1_000);
    assert_eq!([queue.post(Ok(())), queue.post(Ok(()))].map(|jobs| jobs[0].offset), [1, 0]);
}

#[test]
fn deleted_records_and_deleted_groups_leave_no_page() {
    let mut queue = Queue::new([(0, 900); 200], |_| {});
    assert_eq!(queue.fetch("a", 9), []);
    queue.stage.call("a", 0, false, PartitionExchange { log_start: 70, ..plain() });
    queue.stage.restart();
    assert_eq!((queue.stage.start(), queue.counts().delayed), (70, 130));
    ["a", "b"].into_iter().for_each(|member| assert!(queue.stage.beat(member, -1).is_ok()));
    queue.stage.share(ShareRequest::DeleteOffsets("g".into(), vec!["t".into()]));
    assert_eq!(queue.stage.shard.queue_stats().delayed_bytes, 0);
    // A crash cuts the tombstones of the last two pages off.
    queue.stage.log.truncate(queue.stage.log.len() - 2);
    (0..2).for_each(|_| queue.stage.restart());
    let pages = queue.stage.log.iter().filter(|record| record.key.starts_with(&1_001_i16.to_be_bytes()));
    assert_eq!((pages.filter(|record| record.value.is_some()).count(), queue.stage.start()), (0, -1));
}

#[test]
fn the_bytes_that_are_written_grow_with_the_jobs_and_no_faster() {
    let written = |count: i64, key: u64| {
        let jobs = (0..count).map(|at| (key, if key == 0 { 1 + at * 7_919 % 1_000 } else { 0 }));
        let mut queue = Queue::new(jobs, |it| {
            it.is_ordered = key != 0;
            it.max_locks = 100;
        });
        let mut done = queue.fetch("a", 100);
        queue.pass(1_000);
        for _ in 0..count {
            let acks: Vec<_> = done.iter().map(|offset| (*offset, *offset, ACCEPT)).collect();
            assert_eq!(queue.stage.acknowledge("a", &acks), ErrorCode::None);
            done = queue.fetch("a", 100);
        }
        assert_eq!((queue.stage.start(), queue.stage.shard.queue_stats().delayed_bytes), (count, 0));
        queue.stage.log.iter().map(Record::size).sum::<usize>()
    };
    for key in [0, 1] {
        assert!(written(3_000, key) <= 12 * written(300, key));
    }
}

/// Returns whether the hold has begun.
fn hold(queue: &mut Queue, group: &str, topic: TopicId) -> bool {
    let call = ShareCall::decode(&ShareCall::HoldDeadLetters(topic).encode()).unwrap();
    let answer = queue.stage.ask(GroupRequest::Share(ShareRequest::Call(group.into(), call)));
    matches!(answer, GroupResponse::Share(ShareResponse::Jobs(_)) | GroupResponse::Failed(ErrorCode::GroupIdNotFound))
}

#[test]
fn a_topic_that_is_about_to_be_deleted_gets_no_dead_letter() {
    for group in ["g", "without state"] {
        let mut queue = Queue::new([(0, 0)], |it| it.has_dead_letters = true);
        assert!(hold(&mut queue, group, PARTITION.topic));
        queue.stage.restart();
        assert_eq!(queue.fetch("a", 9), [0]);
        queue.decide("a", 0, REJECT);
        queue.pass(29_000);
        let (token, ..) = queue.stage.shard.next_dead_letter_call().unwrap();
        let composed = DeadLetters { batch: Some((PARTITION, Bytes::new(), vec![0])), problem: None }.encode();
        queue.stage.run(|shard, now, out| shard.on_dead_letter_answer(now, token, Ok(composed), out));
        assert_eq!((queue.stage.shard.next_dead_letter_call(), queue.counts().dead), (None, 1));
        queue.pass(1_000);
        assert_eq!((queue.post(Ok(())).len(), queue.stage.start()), (1, 1));
    }
}

#[test]
fn holds_are_bounded_and_delay_no_dead_letter_for_another_topic() {
    let mut queue = Queue::new([(0, 0)], |it| it.has_dead_letters = true);
    assert!((2..4_098).all(|id| hold(&mut queue, "g", TopicId(Uuid::from_u128(id)))));
    assert!(!hold(&mut queue, "g", PARTITION.topic));
    assert_eq!(queue.fetch("a", 9), [0]);
    queue.decide("a", 0, REJECT);
    assert_eq!(queue.post(Ok(())).len(), 1);
    queue.pass(30_000);
    assert!(hold(&mut queue, "g", PARTITION.topic));
}

#[test]
fn broken_rules_of_queues_are_noticed() {
    assert_noticed(
        "broken_rules_of_queues_are_noticed",
        &[
            (Mutation::DropDeadJob, a_job_that_is_given_up_waits_for_its_dead_letter_and_so_does_its_key),
            (Mutation::TrustFailedDeadLetter, a_job_that_is_given_up_waits_for_its_dead_letter_and_so_does_its_key),
            (Mutation::WriteDeadLetterDuringDeletion, a_topic_that_is_about_to_be_deleted_gets_no_dead_letter),
            (Mutation::RetryAtOnce, the_back_off_doubles_up_to_its_maximum_and_outlasts_the_coordinator),
            (Mutation::DeliverWholePage, a_delayed_job_holds_up_no_other_and_takes_no_place_in_flight),
            (Mutation::KeepDelayedInMemory, a_delayed_job_holds_up_no_other_and_takes_no_place_in_flight),
            (Mutation::OvertakeKey, a_key_runs_one_job_at_a_time_also_with_a_new_coordinator),
            (Mutation::OvertakeDelayed, later_jobs_of_a_key_wait_with_its_delayed_one),
            (Mutation::ForgetKeys, a_key_runs_one_job_at_a_time_also_with_a_new_coordinator),
            (Mutation::TrustOldSettings, only_newer_metadata_switch_the_dead_letters_off),
            (Mutation::OvertakeLostWorker, a_key_waits_for_a_worker_that_is_out_of_reach),
        ],
    );
}
