//! Lists the consumer groups of the cluster.

use std::collections::BTreeMap;

use actix_web::get;
use actix_web::web::Json;
use futures_util::future::join_all;
use kafka_protocol::messages::ListGroupsRequest;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_types::{BrokerId, TopicPartition};
use serde::Serialize;
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::{ApiError, ErrorBody};
use super::groups::GroupSummary;
use crate::route::{Need, Route};

/// The groups of all brokers.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupList {
    /// The known groups, in the order of their names.
    groups: Vec<GroupSummary>,
    /// The coordinators whose groups are missing in the list; empty when the list is complete.
    unknown: Vec<UnknownGroups>,
}

/// A coordinator that could not be asked, so any groups that it has are missing from the list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UnknownGroups {
    /// The coordinator; `null` while there is none.
    coordinator: Option<i32>,
    /// The partitions of `__consumer_offsets` that store the groups.
    partitions: Vec<i32>,
    /// The reason why the groups are unknown.
    reason: String,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(list, Need::Login)]
}

/// The groups of all brokers. Groups of a broker that does not answer are reported as unknown.
#[utoipa::path(tag = "groups",
    responses((status = 200, body = GroupList), (status = "default", body = ErrorBody)))]
#[get("/api/v1/groups")]
async fn list(caller: Caller) -> Json<GroupList> {
    let caller = &caller;
    let asked = coordinators(caller).into_iter().map(|(coordinator, partitions)| async move {
        let listed = match coordinator {
            Some(broker) => listed(caller, broker).await.map_err(|error| error.to_string()),
            None => Err("these partitions have no reachable leader".to_owned()),
        };
        let coordinator = coordinator.map(|broker| broker.0);
        listed.map_err(|reason| UnknownGroups { coordinator, partitions, reason })
    });
    let (mut groups, mut unknown) = (BTreeMap::new(), Vec::new());
    for answer in join_all(asked).await {
        match answer {
            // Deduplicate by id: while a group moves, both its old and its new coordinator may list it.
            Ok(listed) => groups.extend(listed.into_iter().map(|group| (group.id.clone(), group))),
            Err(lacking) => unknown.push(lacking),
        }
    }
    Json(GroupList { groups: groups.into_values().collect(), unknown })
}

/// Groups the partitions of `__consumer_offsets` by leader, that is, by group coordinator. Leaderless partitions are
/// listed under `None`.
fn coordinators(caller: &Caller) -> BTreeMap<Option<BrokerId>, Vec<i32>> {
    let directory = &caller.shared.node.directory;
    let mut coordinators: BTreeMap<Option<BrokerId>, Vec<i32>> = BTreeMap::new();
    if let Some(topic) = directory.image().topic(CONSUMER_OFFSETS) {
        for partition in 0..topic.partition_count() {
            let leader = directory.leader(&TopicPartition::new(topic.id, partition)).map(|leader| leader.broker);
            coordinators.entry(leader).or_default().push(partition);
        }
    }
    coordinators
}

/// Returns the groups of one coordinator.
async fn listed(caller: &Caller, broker: BrokerId) -> Result<Vec<GroupSummary>, ApiError> {
    let response = caller.ask(broker, &ListGroupsRequest::default(), 5).await?;
    ApiError::check(response.error_code, None)?;
    let summary = |group: ListedGroup| GroupSummary {
        id: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol_type: group.protocol_type.to_string(),
        group_type: group.group_type.to_string(),
    };
    Ok(response.groups.into_iter().map(summary).collect())
}
