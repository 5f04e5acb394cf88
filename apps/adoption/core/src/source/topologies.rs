//! The topics of streams groups (KIP-1071).

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::StreamsGroupDescribeRequest;
use kafka_protocol::messages::streams_group_describe_response::Subtopology;
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, text};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::groups::Group;
use super::request::{ITEMS_PER_REQUEST, ask, check, optional};
use crate::error::Result;

/// The topics that a streams group uses. Its coordinator does not know the output topics.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    sources: BTreeSet<String>,
    /// The changelogs and the repartition topics.
    pub(crate) internal: BTreeSet<String>,
}

impl Topology {
    fn of(parts: &[Subtopology]) -> Self {
        let sources = parts.iter().flat_map(|part| &part.source_topics);
        let internal =
            parts.iter().flat_map(|part| part.state_changelog_topics.iter().chain(&part.repartition_source_topics));
        Self {
            sources: sources.map(|name| name.to_string()).collect(),
            internal: internal.map(|topic| topic.name.to_string()).collect(),
        }
    }

    /// The source topics and the internal ones.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.sources.iter().chain(&self.internal).map(String::as_str)
    }
}

/// Reads the topology of each streams group among `groups`, also of one without members. A group has no entry if the
/// cluster hides its topology, as it does if the user may not describe one of its topics.
pub(crate) async fn topologies<'a>(
    brokers: &dyn Brokers,
    groups: impl Iterator<Item = &'a Group>,
) -> Result<BTreeMap<String, Topology>> {
    let streams: Vec<&Group> = groups.filter(|group| group.is_streams).collect();
    let mut found = BTreeMap::new();
    let alike = streams.chunk_by(|one, next| one.coordinator == next.coordinator);
    for batch in alike.flat_map(|groups| groups.chunks(ITEMS_PER_REQUEST)) {
        let ids = batch.iter().map(|group| text(&group.id).into()).collect();
        let request = StreamsGroupDescribeRequest::default().with_group_ids(ids);
        let response = ask!(brokers, Target::Broker(batch[0].coordinator), StreamsGroupDescribe, request);
        for group in optional(response)?.into_iter().flat_map(|response| response.groups) {
            match ErrorCode::from_code(group.error_code) {
                ErrorCode::TopicAuthorizationFailed => continue,
                // The group was deleted since it was listed, so it uses no topics.
                ErrorCode::GroupIdNotFound => {}
                _ => check("StreamsGroupDescribe", group.error_code, Operation::Describe, &group.group_id)?,
            }
            let parts = group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
            found.insert(group.group_id.to_string(), Topology::of(&parts));
        }
    }
    Ok(found)
}
