//! `ListGroups` (key 16): lists the groups of all coordinators on this broker.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{ApiKey, GroupId, ListGroupsRequest, ListGroupsResponse};
use millrace_coordinator::{GroupRequest, GroupResponse, GroupType};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_protocol::IDLE_TAG;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Timestamp};

use super::access::Resource;
use super::groups::{self, Answered, string};
use super::{Api, Context, Step, elections, listing};
use crate::call::Call;
use crate::wire::{self, Frame, WireError};

/// The API `ListGroups`.
pub(super) const API: Api = Api { key: ApiKey::ListGroups, min: 0, advertised_min: 0, max: 5, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    elections::hold(
        cx,
        body,
        |cx, _| Ok(listing::leaders(cx, cx.image().topic(CONSUMER_OFFSETS).map(|topic| &**topic))),
        list,
    )
}

fn list(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ListGroupsRequest = wire::decode(body, cx.version)?;
    let states: Vec<String> = request.states_filter.iter().map(|state| state.to_string()).collect();
    let image = cx.image();
    let idle_until = request.unknown_tagged_fields.contains_key(&IDLE_TAG).then_some(cx.now.wall);
    let filter = request.types_filter;
    let is_asked =
        |known: &GroupType| filter.is_empty() || filter.iter().any(|asked| asked.eq_ignore_ascii_case(known.name()));
    let types: Vec<GroupType> = [GroupType::Classic, GroupType::Consumer, GroupType::Share, GroupType::Streams]
        .into_iter()
        .filter(is_asked)
        .collect();
    let topic = if types.is_empty() { None } else { image.topic(CONSUMER_OFFSETS).map(|topic| &**topic) };
    let call = |partition| Call::Group(partition, GroupRequest::List { states: states.clone() });
    let rights = cx.rights();
    let sees_all = cx.allows(Operation::Describe, Resource::Cluster);
    let is_shown = move |group: &millrace_coordinator::ListedGroup| {
        types.contains(&group.group_type)
            && (sees_all || rights.allows(Operation::Describe, Resource::Group(&group.group)))
    };
    // Many monitors give up at the first error.
    listing::ask(cx, topic, Duration::ZERO, call, move |version, answers| {
        finish(version, answers.into_iter().map(groups::read).collect(), idle_until, is_shown)
    })
}

fn finish(
    version: i16,
    answers: Vec<Answered>,
    idle_until: Option<Timestamp>,
    is_shown: impl Fn(&millrace_coordinator::ListedGroup) -> bool,
) -> Result<Frame, WireError> {
    let mut groups = Vec::new();
    let mut error = ErrorCode::None;
    for answer in answers {
        match answer {
            Ok(GroupResponse::List(listed)) => groups.extend(listed.into_iter().filter(&is_shown)),
            Ok(_) => error = ErrorCode::UnknownServerError,
            Err(failure) => error = failure,
        }
    }
    if error != ErrorCode::None {
        // Fail the whole request, because the client could not tell an incomplete list from a complete one.
        return wire::encode_body(&ListGroupsResponse::default().with_error_code(error.code()), version);
    }
    groups.sort_by(|one, other| one.group.cmp(&other.group));
    let listed = groups.iter().map(|group| {
        let idle = idle_until.zip(group.idle_since).map(|(now, since)| now.saturating_sub(since).max(0));
        let tagged = idle.map(|millis| (IDLE_TAG, Bytes::copy_from_slice(&millis.to_be_bytes())));
        ListedGroup::default()
            .with_unknown_tagged_fields(tagged.into_iter().collect())
            .with_group_id(GroupId(string(&group.group)))
            .with_protocol_type(string(&group.protocol_type))
            .with_group_state(if version >= 4 { string(group.state) } else { string("") })
            .with_group_type(if version >= 5 { string(group.group_type.name()) } else { string("") })
    });
    wire::encode_body(&ListGroupsResponse::default().with_groups(listed.collect()), version)
}
