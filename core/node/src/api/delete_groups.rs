//! `DeleteGroups` (key 42): deletes empty groups together with their committed offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{ApiKey, DeleteGroupsRequest, DeleteGroupsResponse, GroupId};
use millrace_coordinator::{GroupRequest, GroupResponse};
use millrace_metadata::ItemError;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::apps::guard;
use super::groups;
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DeleteGroups`. Version 3 has a message, which says why a guard has refused a deletion.
pub(super) const API: Api = Api { key: ApiKey::DeleteGroups, min: 0, advertised_min: 0, max: 3, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DeleteGroupsRequest = wire::decode(body, cx.version)?;
    guard::of_group_deletions(cx, &request.groups_names).check(cx, move |cx, refused| delete(cx, request, refused))
}

fn delete(
    cx: &mut Context<'_>,
    request: DeleteGroupsRequest,
    refused: BTreeMap<GroupId, ItemError>,
) -> Result<Step, WireError> {
    // A group that is named twice is deleted once and has one result, as in Kafka.
    let mut results = BTreeMap::<GroupId, ErrorCode>::new();
    let mut asked = BTreeMap::<i32, Vec<GroupId>>::new();
    for group in request.groups_names {
        let partition = groups::partition_for(cx, Operation::Delete, &group);
        let partition = partition.and_then(|at| refused.get(&group).map_or(Ok(at), |error| Err(error.code)));
        let error = partition.err().unwrap_or(ErrorCode::UnknownServerError);
        if results.insert(group.clone(), error).is_none()
            && let Ok(partition) = partition
        {
            asked.entry(partition).or_default().push(group);
        }
    }
    let ids = |groups: &Vec<GroupId>| groups.iter().map(|group| groups::text(group)).collect();
    let calls = asked.iter().map(|(partition, groups)| (*partition, GroupRequest::DeleteGroups(ids(groups)))).collect();
    groups::gather(cx, calls, move |version, answers| {
        for (groups, answer) in asked.into_values().zip(answers) {
            match answer {
                Ok(GroupResponse::DeleteGroups(deleted)) => {
                    results.extend(groups.into_iter().zip(deleted.into_iter().map(|(_, error)| error)));
                }
                Ok(_) => {}
                Err(error) => results.extend(groups.into_iter().map(|group| (group, error))),
            }
        }
        let result = |(group, error): (GroupId, ErrorCode)| {
            // A client without the permission has another code, and does not learn the guard's reason.
            let message = match refused.get(&group) {
                Some(refusal) if refusal.code == error => Some(groups::string(&refusal.message)),
                _ => None,
            };
            DeletableGroupResult::default()
                .with_group_id(group)
                .with_error_code(error.code())
                .with_error_message(message)
        };
        let results = results.into_iter().map(result).collect();
        wire::encode_body(&DeleteGroupsResponse::default().with_results(results), version)
    })
}
