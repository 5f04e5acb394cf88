//! The requests about versions, topics, settings and ACLs.

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{self as m, RequestKind, ResponseKind};
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, Permission, ResourceType};

use crate::state::{Kafka, TopicAcl, text};

impl Kafka {
    pub(crate) fn administer(&mut self, request: &RequestKind) -> Option<ResponseKind> {
        let kind = |code| if code == Permission::Deny.code() { TopicAcl::DenyWrite } else { TopicAcl::AllowAll };
        Some(match request {
            RequestKind::ApiVersions(_) => {
                let row = |&(key, max): &(m::ApiKey, i16)| {
                    ApiVersion::default().with_api_key(key as i16).with_max_version(max)
                };
                m::ApiVersionsResponse::default().with_api_keys(self.versions.iter().map(row).collect()).into()
            }
            RequestKind::Metadata(request) => {
                for name in request.topics.iter().flatten().filter_map(|topic| topic.name.as_ref()) {
                    if let (None, Some(partitions)) = (self.topic(name), self.auto_partitions) {
                        self.set_ends(name, &vec![0; partitions]);
                    }
                }
                let mut response = self.metadata();
                let named = request.topics.iter().flatten().filter_map(|topic| topic.name.clone());
                let refused =
                    MetadataResponseTopic::default().with_error_code(ErrorCode::TopicAuthorizationFailed.code());
                response.topics.extend(
                    named.filter(|name| self.is_hidden(name)).map(|name| refused.clone().with_name(Some(name))),
                );
                response.into()
            }
            RequestKind::CreateTopics(m::CreateTopicsRequest { topics, .. }) => {
                let results = topics.iter().map(|topic| {
                    let result = CreatableTopicResult::default().with_name(topic.name.clone());
                    if self.topic(&topic.name).is_some() {
                        return result.with_error_code(ErrorCode::TopicAlreadyExists.code());
                    }
                    self.set_ends(&topic.name, &vec![0; topic.num_partitions as usize]);
                    self.topic_changes.0 += 1;
                    result
                });
                m::CreateTopicsResponse::default().with_topics(results.collect()).into()
            }
            RequestKind::DeleteTopics(m::DeleteTopicsRequest { topic_names, .. }) => {
                topic_names.iter().for_each(|name| self.delete(name));
                self.topic_changes.1 += topic_names.len();
                m::DeleteTopicsResponse::default().with_responses(vec![Default::default(); topic_names.len()]).into()
            }
            RequestKind::DescribeConfigs(request) => {
                let results = request.resources.iter().map(|resource| self.config_of(&resource.resource_name));
                m::DescribeConfigsResponse::default().with_results(results.collect()).into()
            }
            RequestKind::DescribeAcls(_) => {
                let response = m::DescribeAclsResponse::default().with_resources(self.acls.iter().map(acl).collect());
                response.with_error_code(self.refusal(ErrorCode::ClusterAuthorizationFailed)).into()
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
            RequestKind::ListTransactions(_) if !self.committing.is_empty() => {
                let row = |id: &&str| TransactionState::default().with_transactional_id(text(id).into());
                m::ListTransactionsResponse::default()
                    .with_transaction_states(self.committing.iter().map(row).collect())
                    .into()
            }
            RequestKind::DescribeLogDirs(_) => self.sizes().into(),
            _ => return None,
        })
    }

    /// Whether an ACL has locked out the users that could read the topic because it had none.
    pub fn is_hidden(&self, name: &str) -> bool {
        let has = |kind| self.acls.contains(&(name.to_owned(), kind));
        self.allows_everyone && has(TopicAcl::DenyWrite) && !has(TopicAcl::AllowAll)
    }

    fn sizes(&self) -> m::DescribeLogDirsResponse {
        let topics = self.topics.iter().map(|topic| {
            let rows = (0..).zip(&topic.logs).map(|(number, log)| {
                let bytes = log.batches.range(log.local_start..).map(|(_, batch)| batch.len() as i64).sum();
                DescribeLogDirsPartition::default().with_partition_index(number).with_partition_size(bytes)
            });
            DescribeLogDirsTopic::default().with_name(text(&topic.name).into()).with_partitions(rows.collect())
        });
        let directory = DescribeLogDirsResult::default().with_topics(topics.collect());
        m::DescribeLogDirsResponse::default().with_results(vec![directory])
    }

    fn metadata(&self) -> m::MetadataResponse {
        let (id, host, port) = self.broker;
        let topics = self.topics.iter().filter(|topic| !self.is_hidden(&topic.name)).map(|topic| {
            let rows = (0..).zip(&topic.logs).map(|(partition, log)| {
                let row = MetadataResponsePartition::default().with_partition_index(partition);
                row.with_leader_id(id.into()).with_leader_epoch(log.epoch).with_replica_nodes(vec![id.into()])
            });
            let code = if topic.logs.is_empty() { ErrorCode::UnknownTopicOrPartition.code() } else { 0 };
            let row = MetadataResponseTopic::default().with_name(Some(text(&topic.name).into()));
            row.with_error_code(code).with_topic_id(topic.id).with_partitions(rows.collect())
        });
        let broker = MetadataResponseBroker::default().with_node_id(id.into()).with_host(text(host)).with_port(port);
        let response = m::MetadataResponse::default().with_cluster_id(Some(text(&self.id)));
        response.with_brokers(vec![broker]).with_topics(topics.collect())
    }

    fn config_of(&self, name: &str) -> DescribeConfigsResult {
        let rows = self.config.iter().map(|(key, value)| {
            let value = self.topic(name).and_then(|topic| topic.overrides.get(key).copied()).unwrap_or(value);
            let row = DescribeConfigsResourceResult::default().with_config_source(1);
            row.with_name(text(key)).with_value((value != "hidden").then(|| text(value)))
        });
        let result = DescribeConfigsResult::default().with_resource_name(text(name)).with_configs(rows.collect());
        let is_forbidden = self.hides_configs_and_acls || (self.is_tenant && self.topic(name).is_none());
        result.with_error_code(if is_forbidden { ErrorCode::TopicAuthorizationFailed.code() } else { 0 })
    }

    fn refusal(&self, code: ErrorCode) -> i16 {
        if self.hides_configs_and_acls || self.is_tenant { code.code() } else { 0 }
    }
}

fn acl(entry: &(String, TopicAcl)) -> DescribeAclsResource {
    let (topic, kind) = entry;
    let (operation, permission) = match kind {
        TopicAcl::AllowAll => (Operation::All, Permission::Allow),
        TopicAcl::DenyWrite => (Operation::Write, Permission::Deny),
    };
    let row = AclDescription::default().with_principal(text("User:*")).with_host(text("*"));
    let rows = vec![row.with_operation(operation.code()).with_permission_type(permission.code())];
    let resource = DescribeAclsResource::default().with_resource_type(ResourceType::Topic.code());
    resource.with_resource_name(text(topic)).with_acls(rows)
}
