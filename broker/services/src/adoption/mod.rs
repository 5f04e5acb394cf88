//! Steers the adoption of another cluster, and hosts its jobs (`docs/internals/adoption.md`).

mod alarms;
mod changes;
mod connect;
mod documents;
mod executor;
mod gather;
mod job;
mod job_control;
mod progress;
mod schemas;
mod status;

pub use alarms::{Alarm, Alarms};
pub use changes::{EndOptions, catch_up, end, plan_link, promote, recopy, start};
pub use documents::*;
pub(crate) use executor::run;
pub(crate) use gather::{AdoptionQuery, BrokerReports, gather};
pub(crate) use job::cancel_job;
pub use job::{AdoptionJob, JobKind, JobState};
pub use job_control::{JobRequest, adoption_jobs, cancel_adoption_job, return_adoption, verify_adoption};
pub use progress::{MirrorProgress, MirrorState};
pub use status::{AdoptedPartition, AdoptedTopic, AdoptionLink, AdoptionStatus, StoppedMirror, partitions, status};

use crate::caller::Question;

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    [gather::questions(), job_control::questions()].into_iter().flatten().collect()
}
