//! The services that the async jobs need. Every future ends within a time limit of its host.

use std::collections::BTreeMap;

use futures_util::future::LocalBoxFuture;
use millrace_host::ClusterAccess;
use millrace_types::BrokerId;

pub use crate::fence_lock::FenceLock;
use crate::report::Reports;

/// This cluster, with what its brokers know of the adoption.
pub trait LocalCluster: ClusterAccess {
    /// Asks all brokers for the adopted partitions that they lead. A partition is missing if no leader answers.
    fn reports(&self) -> LocalBoxFuture<'_, Reports>;

    /// Asks all brokers for the bytes that fit beside the reserve of their disks. One that does not answer is missing.
    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>>;

    /// Asks all brokers whether one of them runs a `return`.
    fn is_returning(&self) -> LocalBoxFuture<'_, bool>;

    /// The lock that all tasks of this broker share.
    fn fence_lock(&self) -> &FenceLock;
}
