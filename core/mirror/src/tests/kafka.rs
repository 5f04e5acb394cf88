//! A source with one broker and the group `g`. It has only the APIs of an old Kafka.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use kafka_protocol::messages::{self as m, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_metadata::adoption::FenceAcl;
use millrace_types::acl::Permission;
use millrace_types::{ErrorCode, Offset};

use crate::change::security::fence_acl;
use crate::host::Brokers;
use crate::source::text;

#[derive(Default)]
pub(super) struct Kafka {
    pub(super) id: &'static str,
    /// The high watermark of each partition.
    pub(super) ends: BTreeMap<&'static str, Vec<Offset>>,
    pub(super) open_at: Option<Offset>,
    pub(super) config: Vec<(&'static str, &'static str)>,
    pub(super) acls: BTreeSet<(String, FenceAcl)>,
    /// The group's offset in partition 0 of `t`.
    pub(super) committed: Offset,
    pub(super) has_members: bool,
    pub(super) is_unlisted: bool,
    /// The error of the group's offset. Only a request that names the topic gets it.
    pub(super) offset_error: i16,
    /// Whether the link may use a topic only because it has no ACL, or one that allows everything.
    pub(super) allows_everyone: bool,
    pub(super) hides_configs_and_acls: bool,
    pub(super) is_silent: bool,
}

impl Brokers for RefCell<Kafka> {
    fn ask(&self, _: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        if self.borrow().is_silent {
            return Box::pin(std::future::pending());
        }
        let response = self.borrow_mut().answer(&request).ok_or(ClientError::UnsupportedVersion { api: "a new API" });
        Box::pin(std::future::ready(response))
    }
}

impl Kafka {
    fn answer(&mut self, request: &RequestKind) -> Option<ResponseKind> {
        let refusal = |code: ErrorCode| if self.hides_configs_and_acls { code.code() } else { 0 };
        let kind = |code| if code == Permission::Deny.code() { FenceAcl::DenyWrite } else { FenceAcl::AllowAll };
        Some(match request {
            RequestKind::Metadata(_) => self.metadata().into(),
            RequestKind::ListOffsets(request) => self.list_offsets(request).into(),
            RequestKind::DescribeConfigs(request) => {
                let row = DescribeConfigsResourceResult::default;
                let rows = self.config.iter().map(|one| row().with_name(text(one.0)).with_value(Some(text(one.1))));
                let result = DescribeConfigsResult::default().with_configs(rows.collect());
                let result = result.with_error_code(refusal(ErrorCode::TopicAuthorizationFailed));
                let all =
                    request.resources.iter().map(|one| result.clone().with_resource_name(one.resource_name.clone()));
                m::DescribeConfigsResponse::default().with_results(all.collect()).into()
            }
            RequestKind::FindCoordinator(_) => m::FindCoordinatorResponse::default().into(),
            RequestKind::ListGroups(_) if self.is_unlisted => m::ListGroupsResponse::default().into(),
            RequestKind::ListGroups(_) => {
                let group = m::list_groups_response::ListedGroup::default().with_group_id(text("g").into());
                let state = text(if self.has_members { "PreparingRebalance" } else { "Empty" });
                m::ListGroupsResponse::default().with_groups(vec![group.with_group_state(state)]).into()
            }
            RequestKind::DescribeGroups(_) => m::DescribeGroupsResponse::default().into(),
            RequestKind::OffsetFetch(request) => {
                let code = request.groups[0].topics.as_ref().map_or(0, |_| self.offset_error);
                let row = OffsetFetchResponsePartition::default().with_error_code(code);
                let rows = vec![row.with_committed_offset(self.committed)];
                let topic = OffsetFetchResponseTopic::default().with_name(text("t").into()).with_partitions(rows);
                m::OffsetFetchResponse::default().with_topics(vec![topic]).into()
            }
            RequestKind::DescribeAcls(_) => {
                let response = m::DescribeAclsResponse::default().with_resources(self.acls.iter().map(acl).collect());
                response.with_error_code(refusal(ErrorCode::ClusterAuthorizationFailed)).into()
            }
            RequestKind::CreateAcls(m::CreateAclsRequest { creations, .. }) => {
                self.acls
                    .extend(creations.iter().map(|one| (one.resource_name.to_string(), kind(one.permission_type))));
                m::CreateAclsResponse::default().with_results(vec![Default::default(); creations.len()]).into()
            }
            RequestKind::DeleteAcls(m::DeleteAclsRequest { filters, .. }) => {
                for one in filters {
                    self.acls.remove(&(one.resource_name_filter.as_ref()?.to_string(), kind(one.permission_type)));
                }
                m::DeleteAclsResponse::default().with_filter_results(vec![Default::default(); filters.len()]).into()
            }
            _ => return None,
        })
    }

    fn metadata(&self) -> m::MetadataResponse {
        let has = |name: &str, kind| self.acls.contains(&(name.to_owned(), kind));
        let is_hidden = |name| self.allows_everyone && has(name, FenceAcl::DenyWrite) && !has(name, FenceAcl::AllowAll);
        let topics = self.ends.iter().filter(|(name, _)| !is_hidden(**name)).map(|(name, ends)| {
            let rows = (0..).take(ends.len()).map(|at| MetadataResponsePartition::default().with_partition_index(at));
            MetadataResponseTopic::default().with_name(Some(text(name).into())).with_partitions(rows.collect())
        });
        let response = m::MetadataResponse::default().with_cluster_id(Some(text(self.id)));
        response.with_brokers(vec![Default::default()]).with_topics(topics.collect())
    }

    fn list_offsets(&self, request: &m::ListOffsetsRequest) -> m::ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let rows = topic.partitions.iter().zip(&self.ends[topic.name.as_str()]).map(|(asked, end)| {
                let end = self.open_at.filter(|_| request.isolation_level == 1).unwrap_or(*end);
                let row = ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
                row.with_offset(if asked.timestamp == -2 { 0 } else { end })
            });
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(rows.collect())
        });
        m::ListOffsetsResponse::default().with_topics(topics.collect())
    }
}

fn acl((topic, kind): &(String, FenceAcl)) -> DescribeAclsResource {
    let acl = fence_acl(topic, *kind);
    let row = AclDescription::default().with_principal(text(&acl.principal)).with_host(text(&acl.host));
    let rows = vec![row.with_operation(acl.operation.code()).with_permission_type(acl.permission.code())];
    DescribeAclsResource::default().with_resource_type(2).with_resource_name(text(topic)).with_acls(rows)
}
