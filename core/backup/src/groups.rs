//! Reads the offsets of all groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ListGroupsRequest, OffsetFetchRequest, RequestKind, ResponseKind};
use millrace_client::core::raw::Target;
use millrace_types::{BrokerId, ErrorCode};

use crate::error::{Error, Result};
use crate::format::SavedGroup;
use crate::host::Host;

/// The most groups in one request.
const GROUPS_PER_REQUEST: usize = 200;

pub(crate) type Groups = BTreeMap<String, SavedGroup>;

/// Returns the groups of `coordinators`, and the reason if some may be missing.
pub(crate) async fn gather(host: &dyn Host, coordinators: &BTreeSet<BrokerId>) -> (Groups, Result<()>) {
    let of_one = async |coordinator: &BrokerId| {
        let mut groups = Groups::new();
        let result = gather_from(host, *coordinator, &mut groups).await;
        (
            groups,
            result.map_err(|cause| format!("broker {coordinator} does not tell the offsets of its groups: {cause}")),
        )
    };
    let (groups, results): (Vec<_>, Vec<_>) = join_all(coordinators.iter().map(&of_one)).await.into_iter().unzip();
    (
        groups.into_iter().flatten().collect(),
        results.into_iter().try_for_each(|result| result.map_err(Error::Interrupted)),
    )
}

async fn gather_from(host: &dyn Host, coordinator: BrokerId, groups: &mut Groups) -> std::result::Result<(), String> {
    let ask = async |request: RequestKind| {
        host.ask(Target::Broker(coordinator.0), request).await.map_err(|error| error.to_string())
    };
    let check = |code| if code == 0 { Ok(()) } else { Err(ErrorCode::from_code(code).to_string()) };
    let other = || "it has sent another response".to_owned();
    let ResponseKind::ListGroups(listed) = ask(ListGroupsRequest::default().into()).await? else { return Err(other()) };
    let mut result = check(listed.error_code);
    for listed in listed.groups.chunks(GROUPS_PER_REQUEST) {
        let all_topics = OffsetFetchRequestGroup::default().with_topics(None);
        let wanted = listed.iter().map(|group| all_topics.clone().with_group_id(group.group_id.clone())).collect();
        let ResponseKind::OffsetFetch(fetched) = ask(OffsetFetchRequest::default().with_groups(wanted).into()).await?
        else {
            return Err(other());
        };
        for (group, fetched) in listed.iter().zip(fetched.groups) {
            result = check(fetched.error_code).and(result);
            let mut saved = SavedGroup { is_share: group.protocol_type.as_str() == "share", offsets: Vec::new() };
            for topic in &fetched.topics {
                saved.offsets.extend(topic.partitions.iter().filter(|one| one.committed_offset >= 0).map(|one| {
                    let text = one.metadata.as_deref().unwrap_or_default().to_owned();
                    (topic.name.to_string(), one.partition_index, one.committed_offset, text)
                }));
            }
            groups.extend((!saved.offsets.is_empty()).then(|| (group.group_id.to_string(), saved)));
        }
    }
    result
}
