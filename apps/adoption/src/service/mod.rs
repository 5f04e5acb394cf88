//! Steers the adoption of another cluster, and hosts its jobs (`docs/design/remote_data.md`).
//!
//! The reachable data broker with the lowest id runs the executor of adoption. A data broker is one whose role is not
//! `witness`. Each change that an operator requests runs as a task of its own, so a client that disconnects cannot
//! interrupt a promotion.
//!
//! The adoption commands `verify` and `return` can decompress records for hours, so each has a thread on the broker
//! that got the request. They read the partitions that other brokers lead by fetches over the peer port. A cluster with
//! logins or ACLs allows those only with `peer.tls=require`.

mod alarms;
mod changes;
mod connect;
mod documents;
mod error;
mod executor;
mod gather;
mod job;
mod job_control;
mod link_state;
mod progress;
mod schemas;
mod status;

pub use changes::{EndOptions, catch_up, end, plan_link, promote, recopy, start};
pub use connect::{Fetching, attach};
pub use documents::*;
pub(crate) use executor::run;
pub(crate) use job::cancel_job;
pub use job::{AdoptionJob, JobKind, JobState};
pub use job_control::{JobRequest, adoption_jobs, cancel_adoption_job, return_adoption, verify_adoption};
pub(crate) use link_state::LinkState;
pub use status::{AdoptedPartition, AdoptedTopic, AdoptionLink, AdoptionStatus, StoppedMirror, partitions, status};

use millrace_services::caller::Question;

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    [gather::questions(), job_control::questions()].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_plan_of_an_adoption_knows_the_oldest_versions() {
        use kafka_protocol::messages::ApiKey;
        // The APIs of share groups have had no stable version 0, and Produce advertises more than it serves.
        let apis = millrace_node::api::APIS.iter().take_while(|api| api.key != ApiKey::ShareGroupHeartbeat);
        let oldest: Vec<_> = apis.filter(|api| api.min > 0).map(|api| (api.key, api.min)).collect();
        assert_eq!(oldest, millrace_mirror::plan::OLDEST_VERSIONS[1..]);
    }
}
