//! The services that the async jobs need. Every future ends within a time limit of its host.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_host::Clock;
use millrace_metadata::{Command, CommandResult, Image};
use millrace_types::BrokerId;

pub use crate::fence_lock::FenceLock;
use crate::report::Reports;

/// This cluster, from one of its brokers.
pub trait LocalCluster: Clock {
    /// This broker's metadata.
    fn image(&self) -> Arc<Image>;

    /// Changes the metadata. After a success, [`Self::image`] has the change.
    fn command(&self, command: Command) -> LocalBoxFuture<'_, CommandResult>;

    /// Calls a coordinator.
    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer>;

    /// Asks all brokers for the adopted partitions that they lead. A partition is missing if no leader answers.
    fn reports(&self) -> LocalBoxFuture<'_, Reports>;

    /// Asks all brokers for the bytes that fit beside the reserve of their disks. One that does not answer is missing.
    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>>;

    /// Asks all brokers whether one of them runs a `return`.
    fn is_returning(&self) -> LocalBoxFuture<'_, bool>;

    /// The lock that all tasks of this broker share.
    fn fence_lock(&self) -> &FenceLock;
}
