//! Typed requests to a cluster, in batches. Nothing here retries one.

mod abort;
mod configs;
mod ends;
mod groups;
mod members;
mod request;
mod security;
mod topics;
mod topologies;
mod transaction_log;
mod transactions;

pub(crate) use self::abort::abort;
pub(crate) use self::configs::group_configs;
pub use self::configs::{Config, broker_config, configs};
pub use self::ends::{End, Ends, ends, epoch_ends};
pub(crate) use self::groups::confirmed_offsets;
pub use self::groups::{Committed, Group, groups, groups_in_use};
pub use self::members::readers;
pub(crate) use self::request::{ITEMS_PER_REQUEST, ask, check, explain, failed_read};
pub use self::security::{acls, create_acls, delete_acls, quotas, users};
pub use self::topics::{
    Cluster, Leader, SourceTopic, cluster, cluster_with_operations, cluster_without_topics, may_describe, sizes,
};
pub(crate) use self::topologies::topologies;
pub(crate) use self::transaction_log::{logged_ids, open_ids};
pub use self::transactions::committing;
pub(crate) use self::transactions::{Ids, described_ids, hidden_ids};
