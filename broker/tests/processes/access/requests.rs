//! The requests of the table. Most of them change nothing even if they are allowed: they only validate, or name a member
//! or a producer that does not exist.

use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Request, StrBytes};
use millrace_types::acl::{Operation, PatternType, Permission, ResourceType};
use uuid::Uuid;

use crate::common::{api_versions, fetch_request, produce_request, text};

/// Returns the default of a message with some fields set. The codec's structs cannot be written as literals.
macro_rules! make {
    ($($kind:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut message = <$($kind)::+>::default();
        $(message.$field = $value;)*
        message
    }};
}
pub(super) use make;

/// Like [`make`], in a list of one.
macro_rules! one {
    ($($message:tt)*) => { vec![make!($($message)*)] };
}

/// Like [`make`], as a [`Probe`] with a label.
macro_rules! ask {
    ($label:expr, $($message:tt)*) => { probe($label, make!($($message)*)) };
}

/// The resources that the requests name.
#[derive(Clone, Copy)]
pub(super) struct Subjects {
    pub(super) topic: &'static str,
    pub(super) id: Uuid,
    pub(super) classic: &'static str,
    pub(super) consumer: &'static str,
    pub(super) streams: &'static str,
    pub(super) share: &'static str,
    pub(super) transaction: &'static str,
}

impl Subjects {
    /// Resources that do not exist.
    pub(super) const fn missing() -> Self {
        let id = Uuid::from_u128(77);
        Self {
            topic: "absent",
            id,
            classic: "no-1",
            consumer: "no-2",
            streams: "no-3",
            share: "no-4",
            transaction: "no-5",
        }
    }

    /// Returns the topic's name and id, of which a request has only one.
    fn name_or_id(&self, by_id: bool) -> (TopicName, Uuid) {
        if by_id { (name(""), self.id) } else { (name(self.topic), Uuid::nil()) }
    }
}

/// A request. The label tells it from other requests of its key.
pub(super) struct Probe {
    pub(super) key: i16,
    pub(super) label: &'static str,
    pub(super) request: RequestKind,
}

fn probe<R: Request + Into<RequestKind>>(label: &'static str, request: R) -> Probe {
    Probe { key: R::KEY, label, request: request.into() }
}

/// Converts a text to a topic name, a group id or a transactional id.
pub(super) fn name<T: From<StrBytes>>(value: &str) -> T {
    text(value).into()
}

/// Returns the requests of all keys, as far as version `v` has their fields.
pub(super) fn all(v: i16, s: &Subjects) -> Vec<Probe> {
    let kinds = [records, metadata, topics, groups, offsets, share_groups, transactions, configs, cluster, security];
    kinds.into_iter().flat_map(|kind| kind(v, s)).collect()
}

fn records(v: i16, s: &Subjects) -> Vec<Probe> {
    let mut produce = produce_request(s.topic, 0, &["more"], 1);
    let mut fetch = fetch_request(s.topic, 0, 0, 0);
    (produce.topic_data[0].name, produce.topic_data[0].topic_id) = s.name_or_id(v >= 13);
    (fetch.topics[0].topic, fetch.topics[0].topic_id) = s.name_or_id(v >= 13);
    let mut as_replica = fetch.clone();
    *if v >= 15 { &mut as_replica.replica_state.replica_id } else { &mut as_replica.replica_id } = BrokerId(99);
    let partitions = one!(list_offsets_request::ListOffsetsPartition { timestamp: -1 });
    let listed = one!(list_offsets_request::ListOffsetsTopic { name: name(s.topic), partitions: partitions });
    let partitions = vec![Default::default()];
    let epochs =
        one!(offset_for_leader_epoch_request::OffsetForLeaderTopic { topic: name(s.topic), partitions: partitions });
    let partitions = vec![Default::default()];
    let deleted = one!(delete_records_request::DeleteRecordsTopic { name: name(s.topic), partitions: partitions });
    let producers = one!(describe_producers_request::TopicRequest { name: name(s.topic), partition_indexes: vec![0] });
    vec![
        probe("", produce),
        probe("", fetch),
        probe("as-replica", as_replica),
        ask!("", ListOffsetsRequest { replica_id: BrokerId(-1), topics: listed }),
        ask!("", OffsetForLeaderEpochRequest { topics: epochs }),
        ask!("", DeleteRecordsRequest { topics: deleted, timeout_ms: 10_000 }),
        ask!("", DescribeProducersRequest { topics: producers }),
    ]
}

fn metadata(v: i16, s: &Subjects) -> Vec<Probe> {
    let request = |topics, creates: bool| {
        make!(MetadataRequest {
            topics: topics,
            allow_auto_topic_creation: creates || v < 4,
            include_topic_authorized_operations: v >= 8,
        })
    };
    let named = || Some(one!(metadata_request::MetadataRequestTopic { name: Some(name(s.topic)) }));
    let by_id = Some(one!(metadata_request::MetadataRequestTopic { name: None, topic_id: s.id }));
    let described = one!(describe_topic_partitions_request::TopicRequest { name: name(s.topic) });
    let mut probes = vec![
        probe("all", request((v == 0).then(Vec::new), false)),
        probe("creating", request(named(), true)),
        ask!("all", DescribeTopicPartitionsRequest { response_partition_limit: 100 }),
        ask!("", DescribeTopicPartitionsRequest { topics: described, response_partition_limit: 100 }),
        ask!("", DescribeClusterRequest { include_cluster_authorized_operations: true }),
        probe("", api_versions()),
    ];
    if v >= 12 {
        probes.extend([probe("", request(named(), false)), probe("by-id", request(by_id, false))]);
    }
    probes
}

fn topics(v: i16, s: &Subjects) -> Vec<Probe> {
    let new =
        make!(create_topics_request::CreatableTopic { name: name(s.topic), num_partitions: 1, replication_factor: 1 });
    let create = |topics| make!(CreateTopicsRequest { topics: topics, validate_only: true, timeout_ms: 10_000 });
    let grown =
        one!(create_partitions_request::CreatePartitionsTopic { name: name(s.topic), count: 2, assignments: None });
    let delete = |topic, id| {
        let topics = one!(delete_topics_request::DeleteTopicState { name: topic, topic_id: id });
        make!(DeleteTopicsRequest { topics: topics, timeout_ms: 10_000 })
    };
    let mut probes = vec![
        probe("", create(vec![new.clone()])),
        probe("twice", create(vec![new.clone(), new])),
        ask!("", CreatePartitionsRequest { topics: grown, validate_only: true, timeout_ms: 10_000 }),
    ];
    if v >= 6 {
        probes.extend([probe("", delete(Some(name(s.topic)), Uuid::nil())), probe("by-id", delete(None, s.id))]);
    } else {
        probes.push(ask!("", DeleteTopicsRequest { topic_names: vec![name(s.topic)], timeout_ms: 10_000 }));
    }
    probes
}

/// Returns the heartbeat with which `member` joins the consumer group and subscribes to the topic.
pub(super) fn heartbeat(s: &Subjects, member: &str) -> ConsumerGroupHeartbeatRequest {
    make!(ConsumerGroupHeartbeatRequest {
        group_id: name(s.consumer),
        member_id: text(member),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![name(s.topic)]),
        topic_partitions: Some(Vec::new()),
    })
}

/// Returns the heartbeat with which `member` joins the streams group, with a topology that reads the topic.
pub(super) fn streams_heartbeat(s: &Subjects, member: &str) -> StreamsGroupHeartbeatRequest {
    let subtopologies = one!(streams_group_heartbeat_request::Subtopology {
        subtopology_id: text("0"),
        source_topics: vec![name(s.topic)]
    });
    make!(StreamsGroupHeartbeatRequest {
        group_id: name(s.streams),
        member_id: text(member),
        process_id: Some(text(member)),
        rebalance_timeout_ms: 60_000,
        topology: Some(streams_group_heartbeat_request::Topology::default().with_subtopologies(subtopologies)),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
    })
}

fn groups(v: i16, s: &Subjects) -> Vec<Probe> {
    let group = || name::<GroupId>(s.classic);
    let outsider = || text("outsider");
    let find = |key_type, key: &str| match v {
        4.. => make!(FindCoordinatorRequest { key_type: key_type, coordinator_keys: vec![text(key)] }),
        _ => make!(FindCoordinatorRequest { key_type: key_type, key: text(key) }),
    };
    let join = make!(JoinGroupRequest {
        group_id: group(),
        member_id: outsider(),
        session_timeout_ms: 30_000,
        protocol_type: text("consumer"),
        protocols: one!(join_group_request::JoinGroupRequestProtocol { name: text("range") }),
    });
    let leave = match v {
        3.. => {
            make!(LeaveGroupRequest { members: one!(leave_group_request::MemberIdentity { member_id: outsider() }) })
        }
        _ => make!(LeaveGroupRequest { member_id: outsider() }),
    };
    let sync = make!(SyncGroupRequest {
        group_id: group(),
        member_id: outsider(),
        protocol_type: (v >= 5).then(|| text("consumer")),
        protocol_name: (v >= 5).then(|| text("range")),
    });
    let consumers = || vec![name(s.consumer)];
    let mut probes = vec![
        probe("group", find(0, s.classic)),
        probe("", join),
        ask!("", HeartbeatRequest { group_id: group(), member_id: outsider() }),
        probe("", leave.with_group_id(group())),
        probe("", sync),
        ask!("", DescribeGroupsRequest { groups: vec![group()], include_authorized_operations: v >= 3 }),
        ask!("consumer", DescribeGroupsRequest { groups: consumers() }),
        probe("", ListGroupsRequest::default()),
        ask!("", DeleteGroupsRequest { groups_names: consumers() }),
        probe("", heartbeat(s, "outsider")),
        ask!("", ConsumerGroupDescribeRequest { group_ids: consumers(), include_authorized_operations: true }),
        probe("", streams_heartbeat(s, "outsider")),
        ask!("", StreamsGroupDescribeRequest { group_ids: vec![name(s.streams)], include_authorized_operations: true }),
    ];
    if v >= 1 {
        let by_pattern = heartbeat(s, "outsider").with_group_id(name("matchers")).with_subscribed_topic_names(None);
        probes.push(probe("pattern", by_pattern.with_subscribed_topic_regex(Some(text("ord.*")))));
        probes.push(probe("transaction", find(1, s.transaction)));
    }
    probes
}

fn offsets(v: i16, s: &Subjects) -> Vec<Probe> {
    let partitions = one!(offset_commit_request::OffsetCommitRequestPartition { committed_offset: 1 });
    let (topic, topic_id) = s.name_or_id(v >= 10);
    let commit = make!(OffsetCommitRequest {
        group_id: name(s.classic),
        generation_id_or_member_epoch: -1,
        topics: one!(offset_commit_request::OffsetCommitRequestTopic {
            name: topic.clone(),
            topic_id: topic_id,
            partitions: partitions
        }),
    });
    let fetch = |all: bool| {
        use offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
        if v < 8 {
            let topics = one!(OffsetFetchRequestTopic { name: name(s.topic), partition_indexes: vec![0] });
            return make!(OffsetFetchRequest { group_id: name(s.classic), topics: Some(topics) });
        }
        let topics = (!all).then(|| {
            one!(OffsetFetchRequestTopics { name: topic.clone(), topic_id: topic_id, partition_indexes: vec![0] })
        });
        make!(OffsetFetchRequest {
            groups: one!(OffsetFetchRequestGroup { group_id: name(s.classic), topics: topics })
        })
    };
    let partitions = vec![Default::default()];
    let deleted = one!(offset_delete_request::OffsetDeleteRequestTopic { name: name(s.topic), partitions: partitions });
    let mut probes = vec![
        probe("", commit),
        probe("", fetch(false)),
        ask!("", OffsetDeleteRequest { group_id: name(s.classic), topics: deleted }),
    ];
    probes.extend((v >= 8).then(|| probe("all", fetch(true))));
    probes
}

/// Returns the heartbeat with which `member` joins the share group and subscribes to the topic.
pub(super) fn share_heartbeat(s: &Subjects, member: &str) -> ShareGroupHeartbeatRequest {
    let topics = Some(vec![name(s.topic)]);
    make!(ShareGroupHeartbeatRequest {
        group_id: name(s.share),
        member_id: text(member),
        subscribed_topic_names: topics
    })
}

/// A share group without members. Only such a group lets its offsets be changed.
const IDLE: &str = "idlers";

/// Returns the request that gives the group [`IDLE`] an offset in the topic.
pub(super) fn alter_share_offset(s: &Subjects) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Topic;
    let topics = one!(Topic { topic_name: name(s.topic), partitions: vec![Default::default()] });
    make!(AlterShareGroupOffsetsRequest { group_id: name(IDLE), topics: topics })
}

fn share_groups(_: i16, s: &Subjects) -> Vec<Probe> {
    use delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as Deleted;
    use describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup as Group, DescribeShareGroupOffsetsRequestTopic as Described,
    };
    let member = || Some(text("AAAAAAAAAAAAAAAAAAAAAQ"));
    let fetch = make!(ShareFetchRequest {
        group_id: Some(name(s.share)),
        member_id: member(),
        max_bytes: 1 << 20,
        max_records: 10,
        batch_size: 10,
        topics: one!(share_fetch_request::FetchTopic { topic_id: s.id, partitions: vec![Default::default()] }),
    });
    let batches = one!(share_acknowledge_request::AcknowledgementBatch { acknowledge_types: vec![1] });
    let partitions = one!(share_acknowledge_request::AcknowledgePartition { acknowledgement_batches: batches });
    let acknowledge = make!(ShareAcknowledgeRequest {
        group_id: Some(name(s.share)),
        member_id: member(),
        share_session_epoch: 1,
        topics: one!(share_acknowledge_request::AcknowledgeTopic { topic_id: s.id, partitions: partitions }),
    });
    let describe = |topics| {
        make!(DescribeShareGroupOffsetsRequest { groups: one!(Group { group_id: name(IDLE), topics: topics }) })
    };
    let deleted = one!(Deleted { topic_name: name(s.topic) });
    vec![
        probe("", share_heartbeat(s, "outsider")),
        ask!("", ShareGroupDescribeRequest { group_ids: vec![name(s.share)], include_authorized_operations: true }),
        probe("", fetch),
        probe("", acknowledge),
        probe("", describe(Some(one!(Described { topic_name: name(s.topic), partitions: vec![0] })))),
        probe("all", describe(None)),
        probe("", alter_share_offset(s)),
        ask!("", DeleteShareGroupOffsetsRequest { group_id: name(IDLE), topics: deleted }),
    ]
}

fn transactions(v: i16, s: &Subjects) -> Vec<Probe> {
    use add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
    use txn_offset_commit_request::TxnOffsetCommitRequestTopic;
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let id = || name::<TransactionalId>(s.transaction);
    let producer = ProducerId(999_999);
    let topics = one!(AddPartitionsToTxnTopic { name: name(s.topic), partitions: vec![0] });
    let add = if v >= 4 {
        let all = one!(AddPartitionsToTxnTransaction { transactional_id: id(), producer_id: producer, topics: topics });
        make!(AddPartitionsToTxnRequest { transactions: all })
    } else {
        let add = make!(AddPartitionsToTxnRequest { v3_and_below_transactional_id: id(), v3_and_below_topics: topics });
        add.with_v3_and_below_producer_id(producer)
    };
    let marked = one!(WritableTxnMarkerTopic { name: name(s.topic), partition_indexes: vec![0] });
    let (topic, topic_id) = s.name_or_id(v >= 6);
    let partitions = vec![Default::default()];
    let commit = make!(TxnOffsetCommitRequest {
        transactional_id: id(),
        group_id: name(s.classic),
        producer_id: producer,
        topics: one!(TxnOffsetCommitRequestTopic { name: topic, topic_id: topic_id, partitions: partitions }),
    });
    vec![
        ask!("idempotent", InitProducerIdRequest { transactional_id: None }),
        ask!("", InitProducerIdRequest { transactional_id: Some(id()), transaction_timeout_ms: -1 }),
        probe("", add),
        ask!("", AddOffsetsToTxnRequest { transactional_id: id(), producer_id: producer, group_id: name(s.classic) }),
        ask!("", EndTxnRequest { transactional_id: id(), producer_id: producer }),
        ask!("", WriteTxnMarkersRequest { markers: one!(WritableTxnMarker { producer_id: producer, topics: marked }) }),
        probe("", commit),
        ask!("", DescribeTransactionsRequest { transactional_ids: vec![id()] }),
        probe("", ListTransactionsRequest::default()),
    ]
}

fn configs(v: i16, s: &Subjects) -> Vec<Probe> {
    let kinds =
        [("topic", 2, s.topic), ("broker", 4, "1"), ("logger", 8, "1"), ("metrics", 16, "m"), ("group", 32, "g")];
    let mut probes = vec![ask!("", ListConfigResourcesRequest { resource_types: vec![2; usize::from(v >= 1)] })];
    for (label, kind, resource) in kinds {
        let described = one!(describe_configs_request::DescribeConfigsResource {
            resource_type: kind,
            resource_name: text(resource),
            configuration_keys: None,
        });
        let replaced =
            one!(alter_configs_request::AlterConfigsResource { resource_type: kind, resource_name: text(resource) });
        let changed = one!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: text(resource),
        });
        probes.push(ask!(label, DescribeConfigsRequest { resources: described }));
        probes.push(ask!(label, AlterConfigsRequest { resources: replaced, validate_only: true }));
        probes.push(ask!(label, IncrementalAlterConfigsRequest { resources: changed, validate_only: true }));
    }
    // A worker thread builds the response to so many resources, and the broker caches it.
    let names = (0..40).map(|at| format!("no-topic-{at}")).chain([s.topic.to_owned()]);
    let resource =
        make!(describe_configs_request::DescribeConfigsResource { resource_type: 2, configuration_keys: None });
    let many = names.map(|name| resource.clone().with_resource_name(text(&name)));
    probes.push(ask!("many", DescribeConfigsRequest { resources: many.collect() }));
    probes
}

fn cluster(_: i16, s: &Subjects) -> Vec<Probe> {
    use alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    use alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
    let moved = one!(AlterReplicaLogDirTopic { name: name(s.topic), partitions: vec![0] });
    let elected = one!(elect_leaders_request::TopicPartitions { topic: name(s.topic), partitions: vec![0] });
    let partitions = one!(ReassignablePartition { replicas: None });
    let cancelled = one!(ReassignableTopic { name: name(s.topic), partitions: partitions });
    let partitions = vec![Default::default()];
    let quorum =
        one!(describe_quorum_request::TopicData { topic_name: name("__cluster_metadata"), partitions: partitions });
    vec![
        ask!("", AlterReplicaLogDirsRequest { dirs: one!(AlterReplicaLogDir { path: text("/none"), topics: moved }) }),
        ask!("", DescribeLogDirsRequest { topics: None }),
        ask!("", ElectLeadersRequest { topic_partitions: Some(elected) }),
        ask!("", AlterPartitionReassignmentsRequest { topics: cancelled }),
        ask!("", ListPartitionReassignmentsRequest { topics: None }),
        ask!("", DescribeQuorumRequest { topics: quorum }),
        ask!("", UnregisterBrokerRequest { broker_id: BrokerId(99) }),
    ]
}

/// Returns an ACL that allows `user` one operation.
pub(super) fn acl(
    user: &str,
    operation: Operation,
    kind: ResourceType,
    resource: &str,
) -> create_acls_request::AclCreation {
    make!(create_acls_request::AclCreation {
        resource_type: kind.code(),
        resource_name: text(resource),
        resource_pattern_type: PatternType::Literal.code(),
        principal: text(&format!("User:{user}")),
        host: text("*"),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
    })
}

fn security(_: i16, _: &Subjects) -> Vec<Probe> {
    /// Selects the ACLs of `$principal`. The code 1 stands for any value.
    macro_rules! filter {
        ($($kind:ident)::+, $principal:expr) => {
            make!($($kind)::+ {
                resource_type_filter: 1,
                resource_name_filter: None,
                pattern_type_filter: 1,
                principal_filter: $principal,
                host_filter: None,
                operation: 1,
                permission_type: 1,
            })
        };
    }
    let deleted = filter!(delete_acls_request::DeleteAclsFilter, Some(text("User:other")));
    let entity = one!(alter_client_quotas_request::EntityData { entity_type: text("user"), entity_name: None });
    let ops = one!(alter_client_quotas_request::OpData { key: text("producer_byte_rate"), value: 1e9 });
    let entries = one!(alter_client_quotas_request::EntryData { entity: entity, ops: ops });
    let deletions =
        one!(alter_user_scram_credentials_request::ScramCredentialDeletion { name: text("o"), mechanism: 1 });
    let users = Some(one!(describe_user_scram_credentials_request::UserName { name: text("o") }));
    vec![
        ask!("", SaslHandshakeRequest { mechanism: text("PLAIN") }),
        probe("", SaslAuthenticateRequest::default()),
        probe("", filter!(DescribeAclsRequest, None)),
        ask!("", CreateAclsRequest { creations: vec![acl("other", Operation::Read, ResourceType::Topic, "t")] }),
        ask!("", DeleteAclsRequest { filters: vec![deleted] }),
        probe("", DescribeClientQuotasRequest::default()),
        ask!("", AlterClientQuotasRequest { entries: entries, validate_only: true }),
        ask!("", DescribeUserScramCredentialsRequest { users: users }),
        ask!("", AlterUserScramCredentialsRequest { deletions: deletions }),
    ]
}
