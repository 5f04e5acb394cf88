//! Tests of the scheduler in virtual time.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_types::{Instant, Random};

use super::*;
use crate::config::{Order, RunConfig};

const RECORDS: i64 = 60;

fn record(partition: u64, offset: i64) -> ConsumerRecord {
    let topic = "t".into();
    let partition = partition as i32;
    let key = (offset % 7 > 0).then(|| (offset * offset % 5).to_string().into());
    ConsumerRecord { topic, partition, offset, leader_epoch: 0, timestamp: 0, key, value: None, headers: Vec::new() }
}

fn filled(config: RunConfig, offsets: &[i64]) -> Scheduler<ConsumerRecord> {
    let mut scheduler = Scheduler::new(config, Random::new(1));
    offsets.iter().for_each(|offset| scheduler.change(0, |window| window.push(record(0, *offset))));
    scheduler
}

/// Three partitions, which are revoked, lost and paused while handlers succeed, fail and linger.
fn walk(seed: u64) {
    let mut random = Random::new(seed);
    let order = [Order::Partition, Order::Key, Order::Any][random.below(3)];
    let concurrency = 1 + random.below(6);
    let mut scheduler = filled(RunConfig::default().order(order).concurrency(concurrency).attempts(u32::MAX), &[]);
    scheduler.is_shared = true;
    let mut now = Instant::ZERO;
    let mut positions = [0; 3];
    let mut done = BTreeSet::new();
    let mut running: Vec<(Task, i64)> = Vec::new();
    for step in 0..20_000 {
        now = now.after(random.delay_below(Duration::from_millis(500)));
        scheduler.advance(now);
        let id = random.below(3) as u64;
        let is_rough = step < 300;
        let position = &mut positions[id as usize];
        let mut lost = None;
        match random.below(30) {
            0 if is_rough => scheduler.close(id),
            1 if is_rough => lost = Some(id),
            2..5 if scheduler.window(id).is_some() => scheduler.pause(id, is_rough && random.below(3) == 0),
            15 | 16 if scheduler.window(id).is_some() => _ = scheduler.change(id, |window| window.forget_done(2, 1000)),
            17 if is_rough => scheduler.suspend(id),
            5..15 if *position < RECORDS => scheduler.change(id, |window| {
                while *position < RECORDS && window.is_below(8, usize::MAX) {
                    window.push(record(id, *position));
                    *position += 1;
                }
            }),
            dice if !running.is_empty() => {
                let (task, offset) = running.swap_remove(random.below(running.len()));
                if dice % 5 == 0 {
                    assert!(scheduler.failed(now, task, false), "seed {seed}");
                } else {
                    assert!(done.insert((task.window, offset)), "seed {seed}: a record has succeeded twice");
                    scheduler.succeeded(task);
                }
            }
            _ => {}
        }
        for id in scheduler.take_changed().into_iter().chain(lost) {
            let first = scheduler.window(id).and_then(|window| window.first());
            let commit = first.map_or(positions[id as usize], |record| record.offset);
            assert_eq!(done.range((id, 0)..(id, commit)).count() as i64, commit, "seed {seed}: a commit skips");
            if scheduler.is_over(id) || scheduler.has_drained(id) || lost == Some(id) {
                scheduler.remove(id);
                positions[id as usize] = commit;
                done.retain(|it| it.0 != id || it.1 < commit);
            }
        }
        scheduler.cancelled.drain(..).for_each(|id| running.retain(|(task, _)| task.window != id));
        while let Some((task, next)) = scheduler.start() {
            let mut open = (0..next.offset).filter(|at| order != Order::Any && !done.contains(&(task.window, *at)));
            assert!(open.all(|at| order == Order::Key && record(0, at).key != next.key), "seed {seed}: out of order");
            assert!(running.iter().all(|it| (it.0.window, it.1) != (task.window, next.offset)), "seed {seed}");
            running.push((task, next.offset));
            assert!(running.len() <= concurrency, "seed {seed}");
        }
        if done.len() as i64 == 3 * RECORDS {
            assert_eq!((scheduler.ids().len(), scheduler.deadline()), (0, Instant::NEVER), "seed {seed}");
            return;
        }
    }
    panic!("seed {seed}: the work has stalled");
}

#[test]
fn order_holds_and_nothing_is_skipped() {
    (0..200).for_each(walk);
}

#[test]
fn a_record_is_retried_after_its_backoff_and_stays_unfinished_at_the_end() {
    let mut scheduler = filled(RunConfig::default().attempts(2), &[0, 1]);
    let (task, _) = scheduler.start().unwrap();
    assert!(scheduler.failed(Instant::ZERO, task, false));
    scheduler.advance(Instant::from_micros(79_000));
    assert!(scheduler.start().is_none());
    scheduler.advance(scheduler.deadline());
    let (task, record) = scheduler.start().unwrap();
    assert_eq!((record.offset, task.attempt), (0, 2));
    assert!(!scheduler.failed(Instant::ZERO, task, false));
    assert!(scheduler.start().is_none());
    assert_eq!(scheduler.window(0).unwrap().first().unwrap().offset, 0);
}

#[test]
fn a_hung_partition_leaves_handlers_to_others_and_is_cancelled_after_the_drain_timeout() {
    let mut scheduler = filled(RunConfig::default().order(Order::Any).concurrency(4), &[0, 1, 2, 3, 4]);
    scheduler.is_shared = true;
    assert_eq!(std::iter::from_fn(|| scheduler.start()).count(), 3);
    scheduler.change(1, |window| window.push(record(1, 0)));
    assert_eq!(scheduler.start().unwrap().0.window, 1);
    scheduler.close(0);
    assert!(!scheduler.has_drained(0));
    scheduler.advance(scheduler.deadline());
    assert!(scheduler.has_drained(0));
}

#[test]
fn a_stop_has_its_own_time() {
    let mut scheduler = filled(RunConfig::default().stop_timeout(Duration::from_secs(60)), &[0, 1]);
    scheduler.start().unwrap();
    scheduler.stop();
    scheduler.advance(Instant::from_micros(59_000_000));
    assert!(!scheduler.is_over(0));
    scheduler.advance(scheduler.deadline());
    assert!(scheduler.is_over(0));
}

#[test]
fn a_closing_window_fills_its_gaps_and_starts_nothing_else() {
    // Only 8 has another key.
    let mut scheduler = filled(RunConfig::default().order(Order::Key), &[1, 4, 8, 9]);
    let tasks: Vec<_> = std::iter::from_fn(|| scheduler.start()).collect();
    scheduler.stop();
    tasks.into_iter().for_each(|(task, _)| scheduler.succeeded(task));
    assert!(!scheduler.is_over(0));
    let (gap, _) = scheduler.start().unwrap();
    scheduler.succeeded(gap);
    assert!(scheduler.start().is_none() && scheduler.is_over(0));
    assert_eq!(scheduler.window(0).unwrap().first().unwrap().offset, 9);
}

#[test]
fn a_failed_job_rests_longer_with_each_delivery_but_not_beyond_a_stop() {
    for (deliveries, micros, stops) in [(1, 79_000, false), (4, 5_000_000, false), (i16::MAX, 7_000_000, true)] {
        let mut scheduler = filled(RunConfig::default().attempts(1), &[0]);
        let (task, _) = scheduler.start().unwrap();
        assert!(!scheduler.failed(Instant::ZERO, task, false));
        scheduler.rest(0, deliveries);
        scheduler.advance(Instant::from_micros(micros));
        assert!(!scheduler.is_over(0) && scheduler.start().is_none());
        if stops {
            scheduler.stop();
        } else {
            scheduler.advance(scheduler.deadline());
        }
        assert!(scheduler.is_over(0));
        scheduler.remove(0);
        assert_eq!(scheduler.deadline(), Instant::NEVER);
    }
}
