//! A worker over HTTP together with its broker: it sends the requests of a take, a renewal and an acknowledgement.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ResponseKind, ShareFetchRequest};
use millrace_client::core::raw::Target;
use millrace_cluster::calls::RoutedAnswer;
use millrace_coordinator::{LeaseAnswer, LeaseCall, LeaseStep, ShareCall};
use millrace_host::{Brokers, text, together};
use millrace_mirror::source;
use millrace_support::SeededRng;
use millrace_types::{Offset, TopicId, TopicPartition};

use super::requests::{self, Log};
use crate::invariant::jobs::{Conduct, Job, Lease};
use crate::options::{JOBS, JobsOptions, WORKERS};
use crate::queue::Micros;
use crate::world::line::{Line, Way, ask};
use crate::world::tasks::Handle;

/// A renewal is in time if it is sent this long before the end of its lease.
const MARGIN: Micros = 100_000;

/// The place of a job.
type Place = (TopicPartition, Offset);
/// Acquired jobs, with their delivery counts.
type Acquired = Vec<(Place, i16)>;

/// One round of a take, and the runs of its jobs.
struct Take {
    handle: Handle,
    own: JobsOptions,
    holder: Arc<str>,
    max: i32,
    began: Micros,
    /// The least time of the locks.
    ttl: Micros,
    /// The time between two renewals.
    interval: Micros,
}

pub(super) async fn run(handle: Handle, own: JobsOptions, number: u64, mut rng: SeededRng) {
    let set_idle = |is_idle: bool| {
        handle.act(move |world| {
            let name = format!("worker {number}");
            let at = world.micros();
            let since = world.history.jobs.idle.remove(&name).unwrap_or(at);
            world.history.jobs.idle.extend(is_idle.then_some((name, since)));
        });
    };
    // An unconfirmed lock lasts for seconds, so only one take is dropped.
    let mut may_drop = true;
    while !handle.with(|world| world.history.jobs.is_over).await {
        let ttl_ms = rng.pick(&[None, Some(2 * own.lock_ms)]);
        let holder = LeaseCall::holder(ttl_ms.map(Duration::from_millis), rng.number().into());
        let ttl = 1_000 * ttl_ms.unwrap_or(own.lock_ms);
        let max = rng.pick(&[1, 1, 3]);
        let interval = if rng.chance(20) { ttl * 5 / 4 } else { ttl / 3 };
        let take = Take { handle: handle.clone(), own, holder, max, began: handle.micros(), ttl, interval };
        let found = take.acquire(&mut rng).await;
        set_idle(found.as_ref().is_some_and(Vec::is_empty));
        match found {
            None => handle.sleep(500 * own.fetch_wait_ms).await,
            Some(found) if may_drop && !found.is_empty() && rng.chance(5) => may_drop = false,
            Some(mut found) => {
                // The caller may hang up, and an answer may lack the room for all jobs.
                found.truncate(if rng.chance(10) { rng.index(2) } else { usize::MAX });
                take.deliver(found).await;
            }
        }
    }
    set_idle(false);
}

impl Take {
    /// Asks the leaders in turn, and then waits at all of them. Returns `None` if that fails, or the workers pause.
    async fn acquire(&self, rng: &mut SeededRng) -> Option<Acquired> {
        let logs = self.handle.with(|world| requests::logs(world, JOBS).filter(|_| !world.history.jobs.is_paused));
        let logs = logs.await?;
        let line = Line::open(&self.handle, Way::Here).await;
        source::cluster(&line).await.ok()?;
        let mut leaders = Vec::from_iter(logs.iter().map(|log| log.leader).collect::<BTreeSet<_>>());
        rng.shuffle(&mut leaders);
        for leader in leaders.iter().filter(|_| leaders.len() > 1) {
            if let Some(found) = self.fetch(&line, &logs, *leader, 0).await.filter(|found| !found.is_empty()) {
                return Some(found);
            }
        }
        let all = together(leaders.iter().map(|to| self.fetch(&line, &logs, *to, self.own.fetch_wait_ms))).await;
        all.into_iter().flatten().max_by_key(Vec::len)
    }

    async fn fetch(&self, line: &Line, logs: &[Log], leader: i32, wait_ms: u64) -> Option<Acquired> {
        let id: TopicId = logs.first()?.partition.topic;
        let led = logs.iter().filter(|log| log.leader == leader);
        let rows = led.map(|log| FetchPartition::default().with_partition_index(log.partition.partition));
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text(WORKERS).into()))
            .with_member_id(Some(text(&self.holder)))
            .with_max_wait_ms(i32::try_from(wait_ms).ok()?)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_max_records(self.max)
            .with_topics(vec![FetchTopic::default().with_topic_id(id.0).with_partitions(rows.collect())]);
        let response = ask!(line, Target::Broker(leader), ShareFetch, request);
        let mut found = Acquired::new();
        let mut has_failed = response.error_code != 0;
        for row in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = TopicPartition::new(id, row.partition_index);
            has_failed |= row.error_code != 0;
            for run in &row.acquired_records {
                found.extend((run.first_offset..=run.last_offset).map(|at| ((partition, at), run.delivery_count)));
            }
        }
        if usize::try_from(self.max).is_ok_and(|max| found.len() > max) {
            let text = format!("a take of {} jobs gets {found:?}", self.max);
            self.handle.act(move |world| world.history.violated("paced", text));
        }
        (!has_failed || !found.is_empty()).then_some(found)
    }

    /// Calls the coordinator, and repeats that after a failure. Returns for each job whether the step has counted.
    async fn call(&self, step: LeaseStep, jobs: Vec<Place>) -> Option<Vec<bool>> {
        let call = ShareCall::Lease(LeaseCall { holder: Arc::clone(&self.holder), step, jobs });
        for _ in 0..3 {
            if let Some(RoutedAnswer::Data(body)) = requests::routed(&self.handle, &call).await {
                return Some(LeaseAnswer::decode(&body).ok()?.0.iter().map(Option::is_some).collect());
            }
        }
        None
    }

    /// Notes an `event` of the job at `place`, and calls `act` with that job and the holder id.
    async fn with_job<T: 'static>(
        &self,
        place: Place,
        event: String,
        act: impl FnOnce(&mut Job, String) -> T + 'static,
    ) -> Option<T> {
        let holder = self.holder.to_string();
        let acted = self.handle.with(move |world| {
            let job = world.history.jobs.all.values_mut().find(|job| (job.partition, job.offset) == place)?;
            job.note(world.now, format!("{holder} {event}"));
            Some(act(job, holder))
        });
        acted.await
    }

    /// Tells the checker the bounds of the lease, unless another worker has got the job.
    async fn bound(&self, place: Place, earliest: Micros, latest: Micros) {
        let set = move |job: &mut Job, holder: String| {
            if job.past.last_holder.as_ref() == Some(&holder) {
                job.past.lease = Some(Lease { holder, earliest, latest });
            }
        };
        self.with_job(place, format!("expects an end in {earliest}..{latest}"), set).await;
    }

    /// Confirms the jobs, which returns all others, and runs them side by side.
    async fn deliver(&self, found: Acquired) {
        let at = self.handle.micros();
        for (place, _) in &found {
            self.bound(*place, 0, at + 2_000 * self.own.lock_ms).await;
        }
        let held = self.call(LeaseStep::Confirm, found.iter().map(|(place, _)| *place).collect()).await;
        let confirmed = found.into_iter().zip(held.unwrap_or_default()).filter(|(_, is_held)| *is_held);
        together(confirmed.map(|((place, count), _)| self.work(place, count, at))).await;
    }

    /// Renews a lease for `time`, even if it is lost. Returns `false` if the worker has to stop before.
    async fn hold(&self, place: Place, time: Micros, confirmed: Micros) -> bool {
        // The operator may double the locks' duration.
        let limit = 1_000 * self.own.max_lock_ms;
        let longest = 2_000 * self.own.lock_ms;
        let end = self.handle.micros() + time;
        let mut earliest = (confirmed + self.ttl).min(self.began + limit);
        self.bound(place, earliest, confirmed + longest).await;
        loop {
            self.handle.sleep(end.saturating_sub(self.handle.micros()).clamp(1, self.interval)).await;
            let at = self.handle.micros();
            if at >= end || self.handle.with(|world| world.history.jobs.is_paused || world.history.jobs.is_over).await {
                self.bound(place, 0, at + longest).await;
                return at >= end;
            }
            if at + MARGIN < earliest {
                earliest = (at + self.ttl).min(self.began + limit);
            }
            self.bound(place, earliest, (at + longest).min(confirmed + limit)).await;
            self.call(LeaseStep::Renew, vec![place]).await;
        }
    }

    async fn work(&self, place: Place, count: i16, confirmed: Micros) -> Option<()> {
        let begin = |job: &mut Job, _: String| {
            job.past.starts += 1;
            job.plan.time >> (2 * (job.past.starts - 1)).min(40)
        };
        let time = self.with_job(place, format!("takes delivery {count}"), begin).await?;
        self.handle.act(|world| world.history.reads += 1);
        let has_run = self.hold(place, time, confirmed).await;
        let step =
            if has_run { self.with_job(place, "ends its run".to_owned(), decide).await?? } else { LeaseStep::Return };
        let answer = self.call(step, vec![place]).await?;
        self.with_job(place, format!("gets {answer:?} for {step:?}"), |_, _| ()).await;
        let holder = Some(Arc::clone(&self.holder)).filter(|_| step == LeaseStep::Accept)?;
        self.handle.act(move |world| {
            let jobs = &world.history.jobs;
            let found = jobs.all.iter().find(|(_, job)| (job.partition, job.offset) == place);
            let result =
                found.map_or(Ok(()), |(value, _)| jobs.check_accepted(*value, &holder, count, answer == [true]));
            world.history.check(result);
        });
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
