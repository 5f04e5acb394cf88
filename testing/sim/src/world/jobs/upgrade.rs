//! Sends slow jobs through an upgrade. Their queue gets the settings of this release as soon as the cluster takes them.

use millrace_support::SeededRng;

use super::operator::{DONE, Operator};
use super::requests::Resource::{SlowGroup, Topic};
use super::requests::{ensure, set};
use crate::invariant::jobs::{Conduct, Plan};
use crate::options::{DEAD_LETTERS, JOBS, JobsOptions, SLOW_LETTERS, SLOW_WORKERS, WORKERS};
use crate::world::Phase;
use crate::world::tasks::Handle;

type Settings = Vec<(&'static str, String)>;

/// Puts the names of this queue into `settings`, and divides them into those of this release and the older ones.
fn divide(settings: Settings) -> (Settings, Settings) {
    let own = settings.into_iter().map(|(key, value)| match value.as_str() {
        WORKERS => (key, SLOW_WORKERS.to_owned()),
        DEAD_LETTERS => (key, SLOW_LETTERS.to_owned()),
        _ => (key, value),
    });
    own.partition(|(key, _)| key.starts_with("queue.") || key.starts_with("share.worker."))
}

pub(in crate::world) async fn send_through_upgrade(handle: Handle, own: JobsOptions, rng: SeededRng) {
    let (new_of_group, group) = divide(own.group());
    let (new_of_topic, topic) = divide(own.topic());
    let letters = [("errors.deadletterqueue.group.enable", "true".to_owned()), ("flush.messages", "1".to_owned())];
    ensure(&handle, SLOW_LETTERS, 1, &letters).await;
    while set(&handle, SlowGroup, &group).await != DONE {
        handle.sleep(200_000).await;
    }
    ensure(&handle, JOBS, own.partitions, &topic).await;
    handle.until(|world| world.phase != Phase::Setup).await;
    let mut operator = Operator { handle: handle.clone(), own, slow_jobs: 2, rng };
    loop {
        let logs = operator.logs().await;
        operator.send(&logs, false).await;
        // The invariant `returnable` notices if one of these succeeds too early.
        if [set(&handle, SlowGroup, &new_of_group).await, set(&handle, Topic, &new_of_topic).await] == [DONE; 2] {
            break;
        }
        handle.pause(500 * own.unit_ms).await;
    }
    let due = handle.with(|world| world.now.wall).await;
    let last = Plan { key: 5, due, time: 1_000 * own.longest_ms, conduct: Conduct::Succeeds };
    while operator.append(operator.logs().await[0], vec![last], None).await != DONE {
        handle.sleep(200_000).await;
    }
    handle
        .until(|world| world.phase != Phase::Safety && world.history.jobs.all.values().all(|job| job.state.is_none()))
        .await;
}
