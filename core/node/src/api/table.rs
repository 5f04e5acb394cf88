//! The table of the supported APIs.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use super::{
    Context, Step, acls, add_offsets_to_txn, add_partitions_to_txn, alter_configs, alter_partition_reassignments,
    alter_replica_log_dirs, alter_share_group_offsets, api_versions, client_quotas, consumer_group_describe,
    consumer_group_heartbeat, create_partitions, create_topics, delete_groups, delete_records,
    delete_share_group_offsets, delete_topics, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
    describe_producers, describe_quorum, describe_share_group_offsets, describe_topic_partitions,
    describe_transactions, elect_leaders, end_txn, fetch, find_coordinator, heartbeat, incremental_alter_configs,
    init_producer_id, join_group, leave_group, list_config_resources, list_groups, list_offsets,
    list_partition_reassignments, list_transactions, metadata, offset_commit, offset_delete, offset_fetch,
    offset_for_leader_epoch, produce, sasl_authenticate, sasl_handshake, share_acknowledge, share_fetch,
    share_group_describe, share_group_heartbeat, streams_group_describe, streams_group_heartbeat, sync_group,
    txn_offset_commit, unregister_broker, user_scram_credentials, write_txn_markers,
};
use crate::wire::WireError;

/// Every supported API, in the order of the keys. `ApiVersions` advertises exactly this table.
pub const APIS: &[Api] = &[
    produce::API,
    fetch::API,
    list_offsets::API,
    metadata::API,
    offset_commit::API,
    offset_fetch::API,
    find_coordinator::API,
    join_group::API,
    heartbeat::API,
    leave_group::API,
    sync_group::API,
    describe_groups::API,
    list_groups::API,
    sasl_handshake::API,
    api_versions::API,
    create_topics::API,
    delete_topics::API,
    delete_records::API,
    init_producer_id::API,
    offset_for_leader_epoch::API,
    add_partitions_to_txn::API,
    add_offsets_to_txn::API,
    end_txn::API,
    write_txn_markers::API,
    txn_offset_commit::API,
    acls::DESCRIBE,
    acls::CREATE,
    acls::DELETE,
    describe_configs::API,
    alter_configs::API,
    alter_replica_log_dirs::API,
    describe_log_dirs::API,
    sasl_authenticate::API,
    create_partitions::API,
    delete_groups::API,
    elect_leaders::API,
    incremental_alter_configs::API,
    alter_partition_reassignments::API,
    list_partition_reassignments::API,
    offset_delete::API,
    client_quotas::DESCRIBE,
    client_quotas::ALTER,
    user_scram_credentials::DESCRIBE,
    user_scram_credentials::ALTER,
    describe_quorum::API,
    describe_cluster::API,
    describe_producers::API,
    unregister_broker::API,
    describe_transactions::API,
    list_transactions::API,
    consumer_group_heartbeat::API,
    consumer_group_describe::API,
    list_config_resources::API,
    describe_topic_partitions::API,
    share_group_heartbeat::API,
    share_group_describe::API,
    share_fetch::API,
    share_acknowledge::API,
    streams_group_heartbeat::API,
    streams_group_describe::API,
    describe_share_group_offsets::API,
    alter_share_group_offsets::API,
    delete_share_group_offsets::API,
];

/// Returns the API with this key; `None` when it is not supported.
#[must_use]
pub fn api(key: i16) -> Option<&'static Api> {
    APIS.binary_search_by_key(&key, |api| api.key as i16).ok().and_then(|at| APIS.get(at))
}

/// One API: its key, its supported versions, and its handler.
pub struct Api {
    /// The key of the API.
    pub key: ApiKey,
    /// Lowest version answered.
    pub min: i16,
    /// Lowest version that `ApiVersions` advertises; never below `min`. Produce advertises versions 0 to 2 for older
    /// librdkafka (KAFKA-18659), although it answers them only with an error.
    pub advertised_min: i16,
    /// Highest version answered and advertised.
    pub max: i16,
    /// Decodes the body and begins the request.
    pub handle: fn(&mut Context<'_>, Bytes) -> Result<Step, WireError>,
}
