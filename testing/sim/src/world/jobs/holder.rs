//! A worker over HTTP. It takes, renews and acknowledges its jobs through the services of any broker.

use std::time::Duration;

use millrace_app_queues::service::work::{self, Receipt};
use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::{LeaseStep, ShareCall};
use millrace_host::together;
use millrace_services::error::StatusCode;
use millrace_support::SeededRng;
use millrace_types::{Offset, TopicPartition};
use serde_json::Value as Json;

use crate::invariant::jobs::{Conduct, Job, Lease};
use crate::options::{JobsOptions, WORKERS};
use crate::queue::Micros;
use crate::world::World;
use crate::world::services::{request, within};
use crate::world::tasks::Handle;

/// A renewal is in time if it is sent this long before the end of its lease.
const MARGIN: Micros = 100_000;
/// The beginning of these workers' names among the idle ones.
const NAME: &str = "worker over HTTP";

/// One take, and the runs of its jobs.
struct Take {
    handle: Handle,
    own: JobsOptions,
    began: Micros,
    /// The least time of the locks.
    ttl: Micros,
    /// The time between two renewals.
    interval: Micros,
}

/// A job in the answer to a take.
struct Delivery {
    /// The receipt as the worker sends it, and its contents.
    text: String,
    receipt: Receipt,
    count: i16,
}

pub(super) async fn run(handle: Handle, own: JobsOptions, number: u64, mut rng: SeededRng) {
    let set_idle = |is_idle: bool| {
        handle.act(move |world| {
            let name = format!("{NAME} {number}");
            let at = world.micros();
            let since = world.history.jobs.idle.remove(&name).unwrap_or(at);
            world.history.jobs.idle.extend(is_idle.then_some((name, since)));
        });
    };
    while !handle.with(|world| world.history.jobs.is_over).await {
        let ttl_ms = rng.pick(&[None, Some(2 * own.lock_ms)]);
        let wait = Duration::from_millis(own.fetch_wait_ms);
        let asked = work::Take { max: rng.pick(&[1, 1, 3]), wait, ttl: ttl_ms.map(Duration::from_millis) };
        let ttl = 1_000 * ttl_ms.unwrap_or(own.lock_ms);
        let interval = if rng.chance(20) { ttl * 5 / 4 } else { ttl / 3 };
        let take = Take { handle: handle.clone(), own, began: handle.micros(), ttl, interval };
        let found = if rng.chance(10) {
            // The worker hangs up, at about the time in which its broker acquires and confirms jobs.
            within(&handle, rng.between(1, 15_000), take.ask(asked)).await.unwrap_or_else(|| Some(Vec::new()))
        } else {
            take.ask(asked).await
        };
        set_idle(found.as_ref().is_some_and(Vec::is_empty));
        match found {
            None => handle.sleep(500 * own.fetch_wait_ms).await,
            Some(found) => _ = together(found.iter().map(|delivery| take.work(delivery))).await,
        }
    }
    set_idle(false);
}

impl World {
    /// Tells the checker of the jobs that a broker confirms in `call`. Returns the call that reaches the coordinator.
    ///
    /// All calls of some leases are lost, so their locks expire without a confirmation, as after a crash. Other
    /// confirmations lose their last jobs, as if the answer had no room for them.
    pub(in crate::world) fn disturb_lease_call(&mut self, call: RoutedCall) -> Option<RoutedCall> {
        let RoutedCall::Share { group, body } = &call else { return Some(call) };
        let Ok(ShareCall::Lease(mut lease)) = ShareCall::decode(body) else { return Some(call) };
        let holder = lease.holder.to_string();
        let confirmed = self.micros();
        let jobs = &mut self.history.jobs;
        let confirms = lease.step == LeaseStep::Confirm && !lease.jobs.is_empty();
        // An unconfirmed lock lasts for seconds, so each worker loses about one take.
        if confirms && (jobs.unheard.len() as u64) < jobs.own.holders && self.fault_rng.chance(5) {
            jobs.unheard.insert(holder.clone());
            // One of them waits for its broker now.
            jobs.idle.retain(|name, _| !name.starts_with(NAME));
        }
        if jobs.unheard.contains(&holder) {
            return None;
        }
        if !confirms {
            return Some(call);
        }
        if self.fault_rng.chance(10) {
            lease.jobs.truncate(self.fault_rng.index(2));
        }
        let latest = confirmed + 2_000 * jobs.own.lock_ms;
        for job in jobs.all.values_mut().filter(|job| lease.jobs.contains(&place_of(job))) {
            job.note(self.now, format!("{holder} confirms it"));
            if job.past.last_holder.as_ref() == Some(&holder) {
                job.past.lease = Some(Lease { holder: holder.clone(), confirmed, earliest: 0, latest });
            }
        }
        Some(RoutedCall::Share { group: group.clone(), body: ShareCall::Lease(lease).encode() })
    }
}

const fn place_of(job: &Job) -> (TopicPartition, Offset) {
    (job.partition, job.offset)
}

fn deliveries_in(answer: &str) -> Option<Vec<Delivery>> {
    let answer: Json = serde_json::from_str(answer).ok()?;
    let delivery = |job: &Json| {
        let text = job["receipt"].as_str()?;
        let count = i16::try_from(job["delivery_count"].as_i64()?).ok()?;
        Some(Delivery { text: text.to_owned(), receipt: Receipt::parse(text)?, count })
    };
    answer["jobs"].as_array()?.iter().map(delivery).collect()
}

impl Take {
    /// Returns `None` if the take fails, or the workers pause.
    async fn ask(&self, asked: work::Take) -> Option<Vec<Delivery>> {
        if self.handle.with(|world| world.history.jobs.is_paused).await {
            return None;
        }
        let take = async move |caller| {
            let body = work::take(caller, WORKERS.to_owned(), asked).await.ok()?;
            Some(body.map(|body| body.json))
        };
        let Some(answer) = request(&self.handle, take).await?? else { return Some(Vec::new()) };
        let found = deliveries_in(&answer);
        if found.as_ref().is_none_or(|found| found.len() > usize::from(asked.max)) {
            let text = format!("a take of {} jobs gets {answer}", asked.max);
            self.handle.act(move |world| world.history.violated("paced", text));
        }
        found
    }

    /// Sends `step`, and repeats that after a failure. Returns whether the step has counted.
    async fn send(&self, delivery: &Delivery, step: LeaseStep) -> Option<bool> {
        for _ in 0..3 {
            let receipt = delivery.text.clone();
            let settle = async move |caller| work::settle(caller, WORKERS.to_owned(), receipt, step).await;
            match request(&self.handle, settle).await {
                Some(Ok(_)) => return Some(true),
                Some(Err(error)) if error.status() == StatusCode::CONFLICT => return Some(false),
                Some(Err(_)) | None => {}
            }
        }
        None
    }

    /// Notes an `event` of a job, and calls `act` with that job and the holder id.
    async fn with_job<T: 'static>(
        &self,
        delivery: &Delivery,
        event: String,
        act: impl FnOnce(&mut Job, String) -> T + 'static,
    ) -> Option<T> {
        let place = (delivery.receipt.partition, delivery.receipt.offset);
        let holder = delivery.receipt.holder.to_string();
        let acted = self.handle.with(move |world| {
            let job = world.history.jobs.all.values_mut().find(|job| place_of(job) == place)?;
            job.note(world.now, format!("{holder} {event}"));
            Some(act(job, holder))
        });
        acted.await
    }

    /// Tells the checker the bounds of the lease, unless another worker has got the job.
    async fn bound(&self, delivery: &Delivery, confirmed: Micros, earliest: Micros, latest: Micros) {
        let set = move |job: &mut Job, holder: String| {
            if job.past.last_holder.as_ref() == Some(&holder) {
                job.past.lease = Some(Lease { holder, confirmed, earliest, latest });
            }
        };
        self.with_job(delivery, format!("expects an end in {earliest}..{latest}"), set).await;
    }

    /// Renews a lease for `time`, even if it is lost. Returns `false` if the worker has to stop before.
    async fn hold(&self, delivery: &Delivery, time: Micros, confirmed: Micros) -> bool {
        // The operator may double the locks' duration.
        let limit = 1_000 * self.own.max_lock_ms;
        let longest = 2_000 * self.own.lock_ms;
        let end = self.handle.micros() + time;
        let mut earliest = (confirmed + self.ttl).min(self.began + limit);
        self.bound(delivery, confirmed, earliest, confirmed + longest).await;
        loop {
            self.handle.sleep(end.saturating_sub(self.handle.micros()).clamp(1, self.interval)).await;
            let at = self.handle.micros();
            if at >= end || self.handle.with(|world| world.history.jobs.is_paused || world.history.jobs.is_over).await {
                self.bound(delivery, confirmed, 0, at + longest).await;
                return at >= end;
            }
            if at + MARGIN < earliest {
                earliest = (at + self.ttl).min(self.began + limit);
            }
            self.bound(delivery, confirmed, earliest, (at + longest).min(confirmed + limit)).await;
            self.send(delivery, LeaseStep::Renew).await;
        }
    }

    async fn work(&self, delivery: &Delivery) -> Option<()> {
        let count = delivery.count;
        let begin = |job: &mut Job, _: String| {
            job.past.starts += 1;
            let time = job.plan.time >> (2 * (job.past.starts - 1)).min(40);
            (time, job.past.lease.as_ref().map(|lease| lease.confirmed))
        };
        let (time, confirmed) = self.with_job(delivery, format!("takes delivery {count}"), begin).await?;
        self.handle.act(|world| world.history.reads += 1);
        let step = if self.hold(delivery, time, confirmed.unwrap_or(self.began)).await {
            self.with_job(delivery, "ends its run".to_owned(), decide).await??
        } else {
            LeaseStep::Return
        };
        let has_counted = self.send(delivery, step).await?;
        self.with_job(delivery, format!("gets {has_counted} for {step:?}"), |_, _| ()).await;
        if step == LeaseStep::Accept {
            let Receipt { partition, offset, ref holder } = delivery.receipt;
            let holder = holder.clone();
            self.handle.act(move |world| {
                let jobs = &world.history.jobs;
                let found = jobs.all.iter().find(|(_, job)| place_of(job) == (partition, offset));
                let result =
                    found.map_or(Ok(()), |(value, _)| jobs.check_accepted(*value, &holder, count, has_counted));
                world.history.check(result);
            });
        }
        Some(())
    }
}

/// Ends a run of `job`. Returns `None` if it has killed its worker.
fn decide(job: &mut Job, holder: String) -> Option<LeaseStep> {
    job.past.runs += 1;
    match (job.plan.conduct, job.past.runs) {
        (Conduct::Kills, 1) => None,
        (Conduct::Stops, 1) => Some(LeaseStep::Return),
        (Conduct::Fails(times), run) if run <= times => Some(LeaseStep::Release),
        (Conduct::IsRejected, _) => Some(LeaseStep::Reject),
        _ => {
            job.past.acceptors.insert(holder);
            Some(LeaseStep::Accept)
        }
    }
}
