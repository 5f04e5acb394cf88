//! Deletes a group, or its offsets in a topic.

use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{DeleteGroupsRequest, OffsetDeleteRequest};
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::summary::{group_id, load, no_group};
use crate::caller::Caller;
use crate::codec::topic_name;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::lag::coordinators;

/// Deletes a group without members, with its offsets.
pub fn delete_group(caller: Caller, id: String) -> Reply<'static, ()> {
    Box::pin(async move {
        caller.require(Operation::Delete, ResourceType::Group, &id)?;
        let coordinator = coordinators::of_group(&caller, &id).await?.ok_or_else(|| no_group(&id))?;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(&id)]);
        for result in caller.ask(coordinator, &request, 2).await?.results {
            match ErrorCode::from_code(result.error_code) {
                ErrorCode::GroupIdNotFound => return Err(no_group(&id)),
                ErrorCode::NonEmptyGroup => {
                    ServiceError::check(result.error_code, Some("the group has members; stop them first"))?
                }
                ErrorCode::PolicyViolation => {
                    let text = "the group is a queue with unfinished jobs; `millrace queue delete GROUP --force` deletes it, \
                         as does `DELETE /api/v1/queues/{id}?force=true`";
                    ServiceError::check(result.error_code, Some(&fill(text, &[("GROUP", &id)])))?
                }
                _ => ServiceError::check(result.error_code, None)?,
            }
        }
        caller.changed(format!("deleted group {id}"));
        Ok(())
    })
}

/// The offsets that were deleted.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedOffsets {
    /// The partitions that had a committed offset.
    pub partitions: Vec<i32>,
}

/// Deletes the offsets of a group in a topic that none of its members subscribes to.
pub fn delete_offsets(caller: Caller, id: String, topic: Option<String>) -> Reply<'static, DeletedOffsets> {
    Box::pin(async move {
        caller.require(Operation::Delete, ResourceType::Group, &id)?;
        let topic = topic.ok_or_else(|| ServiceError::bad(&"`topic` is missing"))?;
        caller.require(Operation::Read, ResourceType::Topic, &topic)?;
        let (coordinator, group) = load(&caller, &id).await?.ok_or_else(|| no_group(&id))?;
        let committed = group.positions.iter().filter(|one| *one.topic == topic && one.committed.is_some());
        let partitions: Vec<i32> = committed.map(|one| one.partition.partition).collect();
        if partitions.is_empty() {
            return Err(ServiceError::missing(
                ErrorCode::ResourceNotFound,
                format!("group {id} has no offsets in {topic}"),
            ));
        }
        let named =
            partitions.iter().map(|number| OffsetDeleteRequestPartition::default().with_partition_index(*number));
        let wanted = OffsetDeleteRequestTopic::default().with_name(topic_name(&topic)).with_partitions(named.collect());
        let request = OffsetDeleteRequest::default().with_group_id(group_id(&id)).with_topics(vec![wanted]);
        let response = caller.ask(coordinator, &request, 0).await?;
        let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code);
        for code in codes.chain([response.error_code]) {
            if let code @ (ErrorCode::GroupSubscribedToTopic | ErrorCode::NonEmptyGroup) = ErrorCode::from_code(code) {
                let text = format!("members of group {id} may read {topic}; stop them first");
                return Err(ServiceError::new(StatusCode::CONFLICT, &code.name(), text));
            }
            ServiceError::check(code, None)?;
        }
        caller.changed(format!("deleted the offsets of group {id} in {topic}"));
        Ok(DeletedOffsets { partitions })
    })
}
