//! The requests about groups and their offsets.

use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::{self as m, RequestKind, ResponseKind, offset_fetch_response as fetched};

use crate::state::{Kafka, text};

impl Kafka {
    pub(crate) fn coordinate(&mut self, request: &RequestKind) -> Option<ResponseKind> {
        Some(match request {
            RequestKind::FindCoordinator(_) => {
                let response = m::FindCoordinatorResponse::default();
                let (id, host, port) = self.broker;
                response.with_node_id(id.into()).with_host(text(host)).with_port(port).into()
            }
            RequestKind::JoinGroup(request) => {
                let protocol = &request.protocols[0];
                let member = JoinGroupResponseMember::default();
                m::JoinGroupResponse::default()
                    .with_generation_id(self.asked as i32)
                    .with_protocol_name(Some(protocol.name.clone()))
                    .with_leader(text("m"))
                    .with_member_id(text("m"))
                    .with_members(vec![member.with_member_id(text("m")).with_metadata(protocol.metadata.clone())])
                    .into()
            }
            RequestKind::SyncGroup(request) => {
                m::SyncGroupResponse::default().with_assignment(request.assignments[0].assignment.clone()).into()
            }
            RequestKind::Heartbeat(_) => m::HeartbeatResponse::default().into(),
            RequestKind::LeaveGroup(_) => m::LeaveGroupResponse::default().into(),
            RequestKind::ListGroups(_) if self.is_unlisted => m::ListGroupsResponse::default().into(),
            RequestKind::ListGroups(_) => {
                let row = ListedGroup::default().with_group_state(text(self.group_state.unwrap_or("Empty")));
                let rows = self.groups.keys().map(|id| row.clone().with_group_id(text(id).into()));
                m::ListGroupsResponse::default().with_groups(rows.collect()).into()
            }
            RequestKind::DescribeGroups(_) => m::DescribeGroupsResponse::default().into(),
            RequestKind::ConsumerGroupDescribe(_) if self.has_new_group_apis => {
                m::ConsumerGroupDescribeResponse::default().into()
            }
            RequestKind::OffsetCommit(request) => self.store_offsets(request).into(),
            RequestKind::OffsetFetch(_) if self.has_new_group_apis => self.offsets_of_all().into(),
            RequestKind::OffsetFetch(request) => self.offsets_of_one(request).into(),
            _ => return None,
        })
    }

    fn store_offsets(&mut self, request: &m::OffsetCommitRequest) -> m::OffsetCommitResponse {
        let topics = request.topics.iter().map(|topic| {
            let rows = topic.partitions.iter().map(|row| {
                let partition = row.partition_index;
                let offset = row.committed_offset;
                let is_early = self.is_strict && offset > self.log(&topic.name, partition).end;
                assert!(!is_early, "an offset came before its records");
                let offsets = self.groups.entry(request.group_id.to_string()).or_default();
                offsets.insert((topic.name.to_string(), partition), (offset, row.committed_metadata.clone()));
                OffsetCommitResponsePartition::default().with_partition_index(partition)
            });
            OffsetCommitResponseTopic::default().with_name(topic.name.clone()).with_partitions(rows.collect())
        });
        m::OffsetCommitResponse::default().with_topics(topics.collect())
    }

    /// Returns all offsets of a group, and -1 for each further partition that the request names.
    fn offsets_of_one(&self, request: &m::OffsetFetchRequest) -> m::OffsetFetchResponse {
        // A request that has not passed the wire still has the form of version 8.
        let (group, names_topics) = match request.groups.first() {
            Some(group) => (&group.group_id, group.topics.is_some()),
            None => (&request.group_id, request.topics.is_some()),
        };
        let mut offsets = self.groups.get(group.as_str()).cloned().unwrap_or_default();
        for topic in request.topics.iter().flatten() {
            for partition in &topic.partition_indexes {
                offsets.entry((topic.name.to_string(), *partition)).or_insert((-1, None));
            }
        }
        let code = if names_topics { self.offset_error } else { 0 };
        let topics = offsets.into_iter().map(|((topic, partition), (offset, metadata))| {
            let row = fetched::OffsetFetchResponsePartition::default().with_partition_index(partition);
            let rows = vec![row.with_error_code(code).with_committed_offset(offset).with_metadata(metadata)];
            fetched::OffsetFetchResponseTopic::default().with_name(text(&topic).into()).with_partitions(rows)
        });
        m::OffsetFetchResponse::default().with_topics(topics.collect())
    }

    fn offsets_of_all(&self) -> m::OffsetFetchResponse {
        let groups = self.groups.iter().map(|(id, offsets)| {
            let topics = offsets.iter().map(|((topic, partition), (offset, metadata))| {
                let row = fetched::OffsetFetchResponsePartitions::default().with_partition_index(*partition);
                let rows = vec![row.with_committed_offset(*offset).with_metadata(metadata.clone())];
                fetched::OffsetFetchResponseTopics::default().with_name(text(topic).into()).with_partitions(rows)
            });
            fetched::OffsetFetchResponseGroup::default().with_group_id(text(id).into()).with_topics(topics.collect())
        });
        m::OffsetFetchResponse::default().with_groups(groups.collect())
    }
}
