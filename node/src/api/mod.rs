//! One file per API key. Each handler decodes a request, calls other cores, and builds the response.
//!
//! A handler receives a [`Context`] and the request's body, and returns a [`Step`]: the response, no response, or a
//! [`Waiting`] that is resumed with each answer to its calls. Handlers keep no state between requests; the state of a
//! connection is in its [`ConnectionState`](crate::connection_state::ConnectionState).

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod answer;
mod api_versions;
mod authorized;
mod broker_loggers;
mod config_resource;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod context;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod elect_leaders;
mod elections;
mod end_txn;
mod features;
mod fetch;
mod find_coordinator;
mod gather;
mod groups;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leaders;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod lookup;
mod metadata;
mod metadata_call;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod outbox;
mod produce;
pub mod reports;
mod share;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod step;
mod sync_group;
mod table;
#[cfg(test)]
mod tests;
mod transaction_call;
mod txn_offset_commit;
mod unregister_broker;
mod write_txn_markers;

pub use answer::BuildJob;
pub use context::Context;
pub use elections::asks_for_leaders;
pub(crate) use outbox::Outbox;
pub(crate) use share::close_share_sessions;
pub use step::{Resume, Step, Waiting};
pub use table::{APIS, Api, api};
