//! A worker whose jobs take their drawn time. Like most applications, it renews no lock of a running job.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_client::core::share::{ShareCore, ShareEvent};
use millrace_client::core::{Machine, Random};
use millrace_client::{Acknowledgement, AcknowledgementMode, ClientError, ShareConfig, ShareRecord};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use crate::invariant::jobs::Conduct;
use crate::observed::{Part, Value};
use crate::options::{JOBS, JobsOptions, Options, SLOW_WORKERS, WORKERS};
use crate::workload::{BOOTSTRAP, Client, Context, Wire, client_config, decode};

/// The highest `share.worker.concurrency` of a run.
const MOST_CONCURRENT: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The consumer has not polled, so it is no member.
    Outside,
    /// It has had no job.
    New,
    Working,
    Leaving,
}

/// A worker, and its successors after crashes.
#[derive(Debug)]
pub struct SlowWorker {
    config: ShareConfig,
    core: ShareCore,
    stage: Stage,
    /// The undecided jobs of the last poll. The first one runs until `ends_at`.
    hand: VecDeque<(Value, ShareRecord)>,
    ends_at: Instant,
    /// The acceptances without an outcome, by partition and offset: the job and its delivery count.
    accepted: BTreeMap<(i32, Offset), (Value, i16)>,
    remade: bool,
    rng: SeededRng,
}

impl SlowWorker {
    /// Creates a worker.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(now: Now, options: &Options, own: &JobsOptions, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = ShareConfig::new(BOOTSTRAP, if options.upgrade.is_some() { SLOW_WORKERS } else { WORKERS });
        config.client = client_config(&mut rng, "worker", options);
        config.fetch_max_wait = Duration::from_millis(own.fetch_wait_ms);
        config.client.request_timeout = config.fetch_max_wait + Duration::from_secs(2);
        config.client.api_timeout = Duration::from_secs(20);
        config.client.metadata_max_age = Duration::from_secs(300);
        config.acknowledgement_mode = AcknowledgementMode::Explicit;
        config.max_poll_records = rng.pick(&[1, 500, 500]);
        config.max_poll_interval = Duration::from_secs(86_400);
        let core = subscribed(now, &config, &mut rng)?;
        let hand = VecDeque::new();
        let accepted = BTreeMap::new();
        Ok(Self { config, core, stage: Stage::Outside, hand, ends_at: Instant::NEVER, accepted, remade: false, rng })
    }

    /// Drops the jobs in hand.
    fn give_up(&mut self, cx: &mut Context<'_>, stage: Stage) {
        let jobs = &mut cx.history.jobs;
        let member = self.core.member_id();
        jobs.idle.remove(member);
        jobs.gone.insert(member.to_owned(), cx.now.instant.as_micros());
        for job in jobs.all.values_mut().filter(|job| job.holder().is_some_and(|holder| holder == member)) {
            job.note(cx.now, format!("{member} {}", if stage == Stage::Leaving { "leaves" } else { "ends" }));
        }
        self.hand.clear();
        self.accepted.clear();
        self.stage = stage;
        self.ends_at = Instant::NEVER;
    }

    fn leave(&mut self, cx: &mut Context<'_>) {
        self.give_up(cx, Stage::Leaving);
        self.core.leave(cx.now);
    }

    /// Replaces the consumer by one with another member id. The group is told nothing, and the connections end.
    fn restart(&mut self, cx: &mut Context<'_>) {
        self.give_up(cx, Stage::Outside);
        match subscribed(cx.now, &self.config, &mut self.rng) {
            Ok(core) => {
                self.core = core;
                self.remade = true;
            }
            Err(error) => cx.history.violated("simulator", format!("cannot create a worker: {error}")),
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        let records = match self.core.poll(cx.now) {
            Ok(records) => records,
            Err(error) => return cx.history.violated("reads", format!("the poll of a worker has failed: {error}")),
        };
        let member = self.core.member_id().to_owned();
        let at = cx.now.instant.as_micros();
        if records.is_empty() {
            if !self.core.assignment().is_empty() {
                cx.history.jobs.idle.entry(member).or_insert(at);
            }
            return;
        }
        cx.history.jobs.idle.remove(&member);
        let size = records.len();
        let is_new = std::mem::replace(&mut self.stage, Stage::Working) == Stage::New;
        for record in records {
            let value = record.value.as_deref().and_then(decode).unwrap_or(0);
            let Some(job) = cx.history.jobs.all.get_mut(&value).filter(|job| job.offset == record.offset) else {
                return cx.history.violated("reads", format!("a worker has received {record:?}"));
            };
            job.note(cx.now, format!("{member} polls delivery {} in a set of {size}", record.delivery_count));
            job.past.runner = Some((member.clone(), at));
            cx.history.reads += 1;
            if is_new && size > MOST_CONCURRENT && cx.history.jobs.own.is_calm {
                cx.history.check(cx.history.jobs.blame(value, "paced", "is one of too many for a new worker"));
            }
            self.hand.push_back((value, record));
        }
        self.begin_job(cx);
    }

    fn begin_job(&mut self, cx: &mut Context<'_>) {
        let job = self.hand.front().and_then(|(value, _)| cx.history.jobs.all.get_mut(value));
        self.ends_at = job.map_or(Instant::NEVER, |job| {
            // A second run beside a hung one outlasts it in some cases, so that the late acceptance is contested.
            let time = job.plan.time >> (2 * job.past.starts).min(40);
            job.past.starts += 1;
            cx.now.instant.after(Duration::from_micros(time + 1))
        });
    }

    fn end_job(&mut self, cx: &mut Context<'_>) {
        let Some((value, record)) = self.hand.pop_front() else { return };
        let Some(job) = cx.history.jobs.all.get_mut(&value) else { return };
        job.past.runs += 1;
        let decision = match (job.plan.conduct, job.past.runs) {
            (Conduct::Kills, 1) => return self.restart(cx),
            (Conduct::Stops, 1) => return self.leave(cx),
            (Conduct::Fails(times), run) if run <= times => Acknowledgement::Release,
            (Conduct::IsRejected, _) => Acknowledgement::Reject,
            _ => Acknowledgement::Accept,
        };
        let member = self.core.member_id().to_owned();
        job.note(cx.now, format!("{member} decides {decision:?}"));
        job.past.runner.take_if(|(runner, _)| *runner == member);
        if decision == Acknowledgement::Accept {
            job.past.acceptors.insert(member);
            self.accepted.insert((record.partition, record.offset), (value, record.delivery_count));
        }
        if let Err(error) = self.core.acknowledge(&record, decision) {
            cx.history.violated("reads", format!("a worker cannot acknowledge its job: {error}"));
        }
        if self.rng.chance(50) {
            self.core.commit();
        }
        self.begin_job(cx);
    }

    /// Checks that an acceptance has counted, unless its job was delivered again.
    fn answered(&mut self, cx: &mut Context<'_>, place: (i32, Offset), result: &Result<(), ClientError>) {
        let Some((value, count)) = self.accepted.remove(&place) else { return };
        let jobs = &mut cx.history.jobs;
        let member = self.core.member_id();
        let Some(job) = jobs.all.get_mut(&value) else { return };
        job.note(cx.now, format!("the acceptance of {member} gets {result:?}"));
        let result = jobs.check_accepted(value, member, count, result.is_ok());
        cx.history.check(result);
    }
}

fn subscribed(now: Now, config: &ShareConfig, rng: &mut SeededRng) -> Result<ShareCore, ClientError> {
    let mut core = ShareCore::new(config.clone(), Random::new(rng.number()))?;
    core.subscribe(now, &[JOBS])?;
    Ok(core)
}

impl Client for SlowWorker {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while let Some(event) = self.core.poll_event() {
            busy = true;
            match event {
                ShareEvent::Acknowledged(partition, decisions, result) => {
                    for (offset, _) in decisions.into_iter().filter(|(_, it)| *it == Acknowledgement::Accept) {
                        self.answered(cx, (partition.partition, offset), &result);
                    }
                }
                ShareEvent::Left => self.restart(cx),
                _ => {}
            }
        }
        match (self.stage, cx.history.jobs.is_paused) {
            (Stage::Leaving, _) | (Stage::Outside, true) => return busy,
            (Stage::Outside, false) => self.stage = Stage::New,
            (_, true) => self.leave(cx),
            _ if self.ends_at <= cx.now.instant => self.end_job(cx),
            _ if !busy => return false,
            _ => {}
        }
        if self.hand.is_empty() && matches!(self.stage, Stage::New | Stage::Working) {
            self.poll(cx);
        }
        true
    }

    fn wake(&self) -> Instant {
        self.ends_at
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        None
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}
