//! Tests of the locks of workers that are no members.

use std::time::Duration;

use millrace_types::Offset;

use super::queues::Queue;
use super::stage::{PARTITION, Stage, plain};
use crate::LeaseStep::{Accept, Confirm, Reject, Release, Renew, Return};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

const TTL: Option<Duration> = Some(Duration::from_secs(100));

fn stage() -> Stage {
    Stage::new(|config| {
        config.share.is_queue = true;
        config.share.max_lock_duration = Duration::from_secs(250);
    })
}

/// Fetches from a partition with two jobs.
fn fetch(stage: &mut Stage, holder: u128, max: i32) -> Vec<(Offset, Offset, i16)> {
    let offer = Some(Offer { from: 0, to: 2, batches: vec![0..=1], planned: Some(QueueOffer::default()) });
    stage.fetch(&LeaseCall::holder(TTL, holder), max, PartitionExchange { offer, ..plain() })
}

/// Makes a call about the first job, and returns the seconds of its lock.
fn call(stage: &mut Stage, holder: u128, step: LeaseStep) -> Option<u64> {
    let call = ShareCall::Lease(LeaseCall { holder: LeaseCall::holder(TTL, holder), step, jobs: vec![(PARTITION, 0)] });
    let request = ShareRequest::Call("g".into(), ShareCall::decode(&call.encode()).unwrap());
    let ShareResponse::Lease(answer) = stage.share(request) else { panic!() };
    LeaseAnswer::decode(&answer.encode()).unwrap().0[0].map(|time| time.as_secs())
}

#[test]
fn only_a_confirmed_delivery_counts() {
    let stage = &mut stage();
    assert_eq!(fetch(stage, 1, 2), [(0, 1, 1)]);
    stage.pass(5_000);
    assert_eq!(fetch(stage, 2, 2), [(0, 1, 1)]);
    assert_eq!((call(stage, 1, Confirm), call(stage, 2, Confirm)), (None, Some(100)));
    assert_eq!(fetch(stage, 3, 2), [(1, 1, 1)]);
    assert_eq!(call(stage, 2, Return), Some(0));
    assert_eq!(fetch(stage, 3, 2), [(0, 1, 1)]);
}

#[test]
fn a_lease_outlasts_leader_and_coordinator_up_to_the_limit_and_then_touches_no_other() {
    let stage = &mut stage();
    fetch(stage, 1, 1);
    call(stage, 1, Confirm);
    stage.epochs.push((2, 2));
    assert_eq!(fetch(stage, 2, 2), [(1, 1, 1)]);
    stage.restart();
    for left in [100, 70] {
        stage.pass(90_000);
        assert_eq!(call(stage, 1, Renew), Some(left));
    }
    stage.pass(70_000);
    assert_eq!(fetch(stage, 3, 1), [(0, 0, 2)]);
    call(stage, 3, Confirm);
    assert_eq!([Accept, Release, Reject, Return, Renew].map(|step| call(stage, 1, step)), [None; 5]);
    stage.pass(100_000);
    assert_eq!([Accept, Accept, Renew].map(|step| call(stage, 3, step)), [Some(0), Some(0), None]);
    assert_eq!(stage.start(), 1);
    stage.restart();
    assert_eq!([3, 1].map(|holder| call(stage, holder, Accept)), [Some(0), None]);
}

#[test]
fn a_late_renewal_takes_its_job_out_of_the_back_off_but_not_past_the_limit() {
    let stage = &mut Stage::new(|config| {
        config.share.is_queue = true;
        config.share.max_lock_duration = Duration::from_secs(150);
        config.share.backoff = Duration::from_secs(10);
    });
    fetch(stage, 1, 1);
    call(stage, 1, Confirm);
    stage.pass(100_000);
    assert_eq!([2, 1].map(|holder| call(stage, holder, Renew)), [None, Some(50)]);
    stage.pass(40_000);
    assert_eq!(fetch(stage, 2, 2), [(1, 1, 1)]);
    stage.pass(10_000);
    assert_eq!(call(stage, 1, Renew), None);
}

#[test]
fn the_acceptance_of_a_dead_job_is_refused_also_by_a_new_coordinator() {
    let mut queue = Queue::paced([], |it| it.delivery_limit = 1);
    fetch(&mut queue.stage, 1, 1);
    call(&mut queue.stage, 1, Confirm);
    queue.pass(100_000);
    assert_eq!(queue.post(Ok(())).len(), 1);
    for _ in 0..2 {
        assert_eq!([Accept; 2].map(|step| call(&mut queue.stage, 1, step)), [None; 2]);
        queue.stage.restart();
    }
}

#[test]
fn broken_rules_of_leases_are_noticed() {
    assert_noticed(
        "broken_rules_of_leases_are_noticed",
        &[(Mutation::CountUnconfirmedJob, only_a_confirmed_delivery_counts)],
    );
}
