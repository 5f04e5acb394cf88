//! Removes the unfinished jobs of a queue, or ends their back-off.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_host::RetryBudget;
use millrace_metadata::membership::Feature;
use millrace_node::group::{JobCounts, ShareCall};
use millrace_services::caller::Caller;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::groups::set_starts;
use millrace_services::lag::jobs::{self, QueueJobs};
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::describe::{facts, measure, no_queue};
use super::stalls::undecided;

/// How long a coordinator has to store a change.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a purge. The jobs are counted a moment before it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Purged {
    /// The jobs that were removed.
    pub purged: i64,
    /// The jobs that stay: those from an open transaction on, and running ones with order by key.
    pub remaining: i64,
}

/// The result of a retry. The jobs are counted a moment before it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Retried {
    /// The jobs whose back-off has ended.
    pub retried: i64,
}

/// Counts the jobs before a change, which needs `operation` on the group and READ on all its topics.
async fn prepare(caller: &Caller, id: &str, operation: Operation) -> Result<QueueJobs, ServiceError> {
    caller.require(operation, ResourceType::Group, id)?;
    if !caller.node.directory.image().membership().supports(Feature::SlowJobs) {
        let text = "this command needs a finalized upgrade: run `millrace cluster finalize`".to_owned();
        return Err(ServiceError::new(StatusCode::CONFLICT, "UNSUPPORTED_VERSION", text));
    }
    let queue = measure(caller, id).await?;
    let image = caller.node.directory.image();
    if queue.has_hidden {
        let user = &caller.requester.principal;
        let unnamed = format!("of queue {id}");
        return Err(ServiceError::denied(user, Operation::Read, ResourceType::Topic, &unnamed));
    }
    for one in queue.partitions.iter().filter(|one| one.partition.partition == 0) {
        caller.require(Operation::Read, ResourceType::Topic, &one.topic)?;
        if image.topic(&one.topic).is_some_and(|topic| topic.is_mirror()) {
            let text = format!("topic {} is a mirror; change the queue at the source, or promote it first", one.topic);
            return Err(ServiceError::new(StatusCode::CONFLICT, "POLICY_VIOLATION", text));
        }
    }
    Ok(queue)
}

async fn change(
    caller: &Caller,
    id: &str,
    operation: Operation,
    call: &ShareCall,
) -> Result<Vec<JobCounts>, ServiceError> {
    // The ACLs may have changed during the count. The audit log has the first decision already.
    if !caller.may(operation, ResourceType::Group, id) {
        caller.require(operation, ResourceType::Group, id)?;
    }
    let after = jobs::call(caller, id, call, TIMEOUT).await;
    after.map_err(|error| error.with_line("The change may have been made."))?.ok_or_else(|| no_queue(id))
}

const fn unfinished(it: &JobCounts) -> i64 {
    it.free + it.blocked + it.delayed + it.running + it.retrying + it.dead
}

/// Removes the jobs that are unfinished at this moment. Their records and the dead letters stay.
pub fn purge(caller: Caller, id: String) -> Reply<'static, Purged> {
    Box::pin(async move {
        let queue = prepare(&caller, &id, Operation::Delete).await?;
        let facts = facts(&caller, &id, &queue);
        let mut ends = BTreeMap::new();
        let mut epochs = BTreeMap::new();
        let mut before = queue.count(unfinished);
        let mut remaining = 0;
        for one in &queue.partitions {
            let (Some(backlog), Some(leader)) = (&one.backlog, caller.node.directory.leader(&one.partition)) else {
                let text = format!("{one} has no leader that answers; nothing was changed");
                return Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", text));
            };
            // A job whose transaction commits after the purge is a later job.
            ends.insert(one.partition, if facts.reads_committed { backlog.stable } else { backlog.high_watermark });
            epochs.insert(one.partition, leader.epoch);
            before += backlog.due + backlog.delayed;
            remaining += undecided(&facts, one);
        }
        if before == 0 && !queue.has_group {
            return Ok(Purged { purged: 0, remaining: 0 });
        }
        if !queue.has_group {
            let starts: Vec<_> = queue.partitions.iter().map(|one| (&*one.topic, one.partition.partition, 0)).collect();
            RetryBudget::new(&caller, TIMEOUT).read(async || set_starts(&caller, &id, &starts).await).await?;
        }
        let after = change(&caller, &id, Operation::Delete, &ShareCall::Purge { ends, epochs }).await?;
        remaining += after.iter().map(unfinished).sum::<i64>();
        let purged = (before - remaining).max(0);
        caller.changed(format!("purged {purged} job(s) of queue {id}"));
        Ok(Purged { purged, remaining })
    })
}

/// Ends the back-off of all failed jobs. Delayed jobs keep their times.
pub fn retry(caller: Caller, id: String) -> Reply<'static, Retried> {
    Box::pin(async move {
        let before = prepare(&caller, &id, Operation::Read).await?.count(|it| it.retrying);
        if before == 0 {
            return Ok(Retried { retried: 0 });
        }
        let after = change(&caller, &id, Operation::Read, &ShareCall::RetryNow).await?;
        let retried = (before - after.iter().map(|it| it.retrying).sum::<i64>()).max(0);
        caller.changed(format!("ended the back-off of {retried} job(s) of queue {id}"));
        Ok(Retried { retried })
    })
}
