//! Adapts a request to the API version negotiated with the broker.
//!
//! The clients build requests without knowing the version, but the encoder rejects values in fields that the version
//! lacks. So this module clears such fields, or moves their values to the fields of the older version. A field is
//! cleared only if the older broker can still serve the request without it. Any other field keeps its value, and
//! encoding then fails.

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{BrokerId, GroupId, RequestKind, TopicName};
use uuid::Uuid;

/// Changes `request` so that `version` can express it.
pub(crate) fn fit(request: &mut RequestKind, version: i16) {
    match request {
        RequestKind::Fetch(fetch) => {
            for topic in &mut fetch.topics {
                if version >= 13 {
                    topic.topic = TopicName::default();
                } else {
                    topic.topic_id = Uuid::nil();
                }
                if version < 12 {
                    topic.partitions.iter_mut().for_each(|partition| partition.last_fetched_epoch = -1);
                }
                if version < 9 {
                    topic.partitions.iter_mut().for_each(|partition| partition.current_leader_epoch = -1);
                }
            }
            for topic in &mut fetch.forgotten_topics_data {
                if version >= 13 {
                    topic.topic = TopicName::default();
                } else {
                    topic.topic_id = Uuid::nil();
                }
            }
            // Such a broker grants no session, so every fetch names all partitions.
            if version < 7 {
                fetch.session_id = 0;
                fetch.session_epoch = -1;
            }
            // Before version 11 clients could fetch only from leaders, so the rack had no meaning.
            if version < 11 {
                fetch.rack_id = Default::default();
            }
            if version >= 15 {
                fetch.replica_id = BrokerId(-1);
            }
        }
        RequestKind::ListOffsets(list) if version < 4 => {
            let partitions = list.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.current_leader_epoch = -1);
            if version < 2 {
                list.isolation_level = 0;
            }
        }
        RequestKind::Metadata(metadata) if version < 8 => {
            metadata.allow_auto_topic_creation |= version < 4;
            metadata.include_topic_authorized_operations = false;
        }
        RequestKind::OffsetForLeaderEpoch(lookup) if version < 3 => lookup.replica_id = BrokerId(-2),
        RequestKind::DeleteTopics(delete) if version < 6 => {
            delete.topic_names = std::mem::take(&mut delete.topics).into_iter().filter_map(|t| t.name).collect();
        }
        RequestKind::ListGroups(list) if version < 4 => list.states_filter.clear(),
        other => fit_group(other, version),
    }
}

/// Changes a consumer group request so that `version` can express it.
fn fit_group(request: &mut RequestKind, version: i16) {
    match request {
        RequestKind::FindCoordinator(find) if version < 4 => {
            find.key = std::mem::take(&mut find.coordinator_keys).into_iter().next().unwrap_or_default();
        }
        RequestKind::JoinGroup(join) => {
            if version < 8 {
                join.reason = None;
            }
            if version < 5 {
                join.group_instance_id = None;
            }
            if version < 1 {
                join.rebalance_timeout_ms = -1;
            }
        }
        RequestKind::SyncGroup(sync) => {
            if version < 5 {
                sync.protocol_type = None;
                sync.protocol_name = None;
            }
            if version < 3 {
                sync.group_instance_id = None;
            }
        }
        RequestKind::Heartbeat(heartbeat) if version < 3 => heartbeat.group_instance_id = None,
        RequestKind::LeaveGroup(leave) => {
            if version < 3 {
                leave.member_id = leave.members.pop().map(|member| member.member_id).unwrap_or_default();
                leave.members.clear();
            } else if version < 5 {
                leave.members.iter_mut().for_each(|member| member.reason = None);
            }
        }
        RequestKind::OffsetCommit(commit) => {
            if version < super::COMMIT_BY_ID {
                commit.topics.iter_mut().for_each(|topic| topic.topic_id = Uuid::nil());
            }
            if version < 7 {
                commit.group_instance_id = None;
            }
            if version < 6 {
                let partitions = commit.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.committed_leader_epoch = -1);
            }
        }
        RequestKind::OffsetFetch(fetch) if version < 8 => {
            let Some(group) = fetch.groups.pop() else { return };
            fetch.groups.clear();
            fetch.group_id = group.group_id;
            fetch.topics = group.topics.map(|topics| {
                let older = |topic: kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics| {
                    OffsetFetchRequestTopic::default()
                        .with_name(topic.name)
                        .with_partition_indexes(topic.partition_indexes)
                };
                topics.into_iter().map(older).collect()
            });
            if version < 7 {
                fetch.require_stable = false;
            }
        }
        RequestKind::OffsetFetch(fetch) => fetch.group_id = GroupId::default(),
        RequestKind::ShareAcknowledge(acknowledge) if version < super::SHARE_RENEWS => acknowledge.is_renew_ack = false,
        _ => {}
    }
}
