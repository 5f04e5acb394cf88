//! Finds the coordinators of groups and transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::{Request, StrBytes};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_types::{BrokerId, TopicPartition};

use crate::caller::Caller;
use crate::error::ServiceError;

/// How long a page waits for another broker. A hung broker is reachable but never answers.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// The key types of FindCoordinator.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

/// The reason why the partitions that [`of_topic`] lists under `None` cannot be asked.
pub(crate) const NO_LEADER: &str = "these partitions have no reachable leader";

/// Returns the partitions of an internal topic by their leader, which coordinates the groups or transactions in them.
/// Partitions without a leader are listed under `None`.
pub(crate) fn of_topic(caller: &Caller, name: &str) -> BTreeMap<Option<BrokerId>, Vec<i32>> {
    let directory = &caller.node.directory;
    let mut coordinators: BTreeMap<Option<BrokerId>, Vec<i32>> = BTreeMap::new();
    if let Some(topic) = directory.image().topic(name) {
        for partition in 0..topic.partition_count() {
            let leader = directory.leader(&TopicPartition::new(topic.id, partition)).map(|leader| leader.broker);
            coordinators.entry(leader).or_default().push(partition);
        }
    }
    coordinators
}

/// Whether this broker leads a partition of the internal topic `name`.
pub(crate) fn is_one(caller: &Caller, name: &str) -> bool {
    of_topic(caller, name).contains_key(&Some(caller.me()))
}

/// Returns the coordinator of a group, or `None` if the cluster has never had a group.
pub(crate) async fn of_group(caller: &Caller, group: &str) -> Result<Option<BrokerId>, ServiceError> {
    // FindCoordinator would create the topic.
    if caller.node.directory.image().topic(CONSUMER_OFFSETS).is_none() {
        return Ok(None);
    }
    find(caller, group).await.map(Some)
}

/// Returns the coordinator of a group. The first call in a cluster creates `__consumer_offsets`.
pub async fn find(caller: &Caller, group: &str) -> Result<BrokerId, ServiceError> {
    of_key(caller, GROUP_KEY, group).await
}

/// Returns the coordinator of a transactional id. The first call in a cluster creates `__transaction_state`.
pub(crate) async fn of_transaction(caller: &Caller, id: &str) -> Result<BrokerId, ServiceError> {
    of_key(caller, TRANSACTION_KEY, id).await
}

async fn of_key(caller: &Caller, key_type: i8, key: &str) -> Result<BrokerId, ServiceError> {
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![StrBytes::from_string(key.into())]);
    let found = caller.call(&request.with_key_type(key_type), 4).await?.coordinators.into_iter().next();
    let found = found.ok_or_else(|| ServiceError::bad(&"the broker's response has no coordinator"))?;
    ServiceError::check(found.error_code, found.error_message.as_deref())?;
    Ok(BrokerId(found.node_id.0))
}

/// Sends a request that only reads. Another broker gets [`TIMEOUT`] for its response.
pub(crate) async fn read<R: Request>(
    caller: &Caller,
    from: BrokerId,
    request: &R,
    version: i16,
) -> Result<R::Response, ServiceError> {
    if from == caller.me() {
        return caller.call(request, version).await;
    }
    caller.ask_within(from, request, version, TIMEOUT).await
}
