//! Runs `verify` or `return` on a thread of its own, and keeps the state of this broker's last jobs.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use millrace_mirror::error::Error;
use millrace_mirror::job::{Job, Progress, give_back, verify};
use millrace_mirror::timing::Timing;
use millrace_services::caller::Caller;
use millrace_services::caller_client::CallerClient;
use millrace_services::error::ServiceError;
use millrace_services::host::Task;
use millrace_types::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::connect::source;
use super::documents::UnmetCondition;
use super::executor::Here;
use super::progress::seconds_since;

/// The jobs that a broker remembers.
const MAX_JOBS_KEPT: usize = 5;

/// The most texts in each list of a job.
const TEXTS_MAX: usize = 100;

/// The work of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobKind {
    /// It compares the records of both clusters.
    #[default]
    Verify,
    /// It brings records and offsets back to the source.
    Return,
}

impl JobKind {
    /// The name of the command and the route.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Verify => "verify",
            Self::Return => "return",
        }
    }
}

/// The state of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobState {
    /// It has not ended.
    #[default]
    Running,
    /// All records are equal, or all are returned.
    Done,
    /// Some partitions differ.
    Differs,
    /// A condition does not hold, or it could not go on.
    Failed,
    /// An operator has ended it.
    Cancelled,
}

/// A run of `verify` or `return`. Its lists are empty for a user without ALTER on the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AdoptionJob {
    /// Tells the job from others.
    pub id: String,
    /// The work.
    pub kind: JobKind,
    /// The broker that runs it. The job ends with that broker's process.
    pub broker: i32,
    /// The state.
    pub state: JobState,
    /// The start, in milliseconds since 1970.
    pub started_at: i64,
    /// The time that it has run.
    pub seconds: u64,
    /// The time until its end, at its speed so far.
    pub seconds_left: Option<u64>,
    /// The topics that the request has named; none for all.
    pub named: Vec<String>,
    /// The number of topics.
    pub topics: u64,
    /// The number of partitions.
    pub partitions: u64,
    /// The offsets to read. They grow if a compacted partition needs a further pass.
    pub offsets: u64,
    /// The offsets that are done.
    pub offsets_done: u64,
    /// The records and markers that were compared, or the records that were returned.
    pub records: u64,
    /// The offsets of groups that were changed at the source.
    pub group_offsets: u64,
    /// The number of partitions that differ.
    pub differing: u64,
    /// The first difference in each of them, for up to 100.
    pub differences: Vec<String>,
    /// Up to 100 limits of the result.
    pub warnings: Vec<String>,
    /// Up to 100 reasons why the job has failed.
    pub errors: Vec<String>,
    /// Up to 100 conditions that do not hold.
    #[serde(default)]
    pub unmet: Vec<UnmetCondition>,
    /// The names of the conditions that the request has waived.
    #[serde(default)]
    pub waived: Vec<String>,
}

impl AdoptionJob {
    fn advance(&mut self, step: Progress) {
        let add = |texts: &mut Vec<String>, text| texts.extend((texts.len() < TEXTS_MAX).then_some(text));
        match step {
            Progress::Planned(offsets) => self.offsets = self.offsets.saturating_add(offsets),
            Progress::Passed(offsets) => self.offsets_done = self.offsets_done.saturating_add(offsets),
            Progress::Records(records) => self.records += records,
            Progress::GroupOffsets(offsets) => self.group_offsets += offsets,
            Progress::Warning(text) => add(&mut self.warnings, text),
            Progress::Unmet(unmet) => self.unmet.extend((self.unmet.len() < TEXTS_MAX).then(|| unmet.into())),
            Progress::Difference(text) => {
                self.differing += 1;
                add(&mut self.differences, text);
            }
        }
    }

    fn at(mut self, now: Timestamp) -> Self {
        if self.state == JobState::Running {
            self.seconds = seconds_since(self.started_at, now);
            let left = self.offsets.saturating_sub(self.offsets_done).saturating_mul(self.seconds);
            self.seconds_left = left.checked_div(self.offsets_done).filter(|_| self.seconds > 0);
        }
        self
    }

    fn end(&mut self, state: JobState, now: Timestamp) {
        if self.state == JobState::Running {
            self.state = state;
            self.seconds = seconds_since(self.started_at, now);
            let Self { records, differences, errors, .. } = &self;
            tracing::info!(
                job = self.kind.name(),
                ?state,
                records,
                ?differences,
                ?errors,
                "a job of adoption has ended"
            );
        }
    }
}

/// This broker's jobs.
#[derive(Default)]
pub(super) struct Jobs {
    /// The newest is first, and only that one can be running.
    last: VecDeque<Arc<Mutex<AdoptionJob>>>,
    thread: Option<Box<dyn Any + Send>>,
}

impl Jobs {
    pub(super) fn list(&self, now: Timestamp) -> Vec<AdoptionJob> {
        self.last.iter().map(|job| job.lock().clone().at(now)).collect()
    }

    pub(super) fn start(&mut self, broker: Caller, job: AdoptionJob) -> Result<(), ServiceError> {
        let job = Arc::new(Mutex::new(job));
        let running = Arc::clone(&job);
        let host = Arc::clone(&broker.host);
        let task: Task = Box::new(move || Box::pin(async move { run(&broker, &running).await }));
        self.thread = Some(host.spawn_apart("adopt-job", task)?);
        self.last.push_front(job);
        self.last.truncate(MAX_JOBS_KEPT);
        Ok(())
    }
}

/// Ends the job that runs on this broker.
pub(crate) fn cancel_job(broker: &Caller) {
    let mut jobs = broker.state::<Mutex<Jobs>>().lock();
    jobs.thread = None;
    jobs.last.iter().for_each(|job| job.lock().end(JobState::Cancelled, broker.host.now().wall));
}

async fn run(broker: &Caller, state: &Mutex<AdoptionJob>) {
    let AdoptionJob { kind, named, waived, .. } = state.lock().clone();
    let timing = Timing::default();
    let waived = &Vec::from_iter(waived.iter().filter_map(|name| name.parse().ok()));
    let work = async {
        let source = source(broker).map_err(|error| Error::Invalid(error.message().to_owned()))?;
        let progress = &|step| state.lock().advance(step);
        let job =
            Job { source: &*source, ours: &CallerClient::new(broker), here: &Here(broker), progress, timing, waived };
        let topics = (!named.is_empty()).then_some(&named[..]);
        if kind == JobKind::Verify { verify(job, topics).await } else { give_back(job, topics).await }
    };
    let outcome = work.await;
    let mut job = state.lock();
    let end = match outcome {
        Ok(()) => JobState::Done,
        Err(error) => {
            job.errors = if let Error::Refused(conditions) = error { conditions } else { vec![error.to_string()] };
            job.errors.truncate(TEXTS_MAX);
            JobState::Failed
        }
    };
    let end = if job.differing > 0 { JobState::Differs } else { end };
    job.end(end, broker.host.now().wall);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_has_a_time_left_until_it_ends_and_bounded_lists() {
        let mut job = AdoptionJob::default();
        job.advance(Progress::Planned(400));
        assert_eq!(job.clone().at(10_000).seconds_left, None);
        job.advance(Progress::Passed(100));
        assert_eq!(job.clone().at(10_000).seconds_left, Some(30));
        (0..150).for_each(|_| job.advance(Progress::Difference(String::new())));
        job.end(JobState::Differs, 20_000);
        job.end(JobState::Cancelled, 30_000);
        let job = job.at(40_000);
        assert_eq!((job.state, job.seconds, job.seconds_left), (JobState::Differs, 20, None));
        assert_eq!((job.differing, job.differences.len()), (150, TEXTS_MAX));
    }
}
