//! The routes of adoption, and the host of its jobs (`docs/internals/adoption.md`).

mod alarms;
mod changes;
mod connect;
mod documents;
mod gather;
mod host;
mod job;
mod job_routes;
mod ours;
mod progress;
mod status;

pub(crate) use alarms::{Alarm, Alarms};
pub use documents::*;
pub(crate) use gather::{Gathered, Wanted, gather};
pub(crate) use host::{Adoption, run};
pub(crate) use job::cancel_job;
pub use job::{AdoptionJob, JobKind, JobState};
pub use progress::{MirrorProgress, MirrorState};
pub use status::{AdoptedPartition, AdoptedTopic, AdoptionLink, AdoptionStatus, StoppedMirror};

use crate::questions::Question;
use crate::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [changes::routes(), job_routes::routes(), status::routes()].into_iter().flatten().collect()
}

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    [gather::questions(), job_routes::questions()].into_iter().flatten().collect()
}
