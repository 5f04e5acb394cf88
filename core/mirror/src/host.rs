//! The services that the async jobs need. Every future ends within a time limit of its host.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_types::Now;

use crate::report::Reports;

/// The brokers of a cluster.
pub trait Brokers {
    /// Sends a request once. A broker can be the target after a Metadata response has named it.
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>>;
}

/// This cluster, from one of its brokers.
pub trait Here {
    /// The present time.
    fn now(&self) -> Now;

    /// Waits.
    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()>;

    /// This broker's metadata.
    fn image(&self) -> Arc<Image>;

    /// Changes the metadata. After a success, [`Self::image`] has the change.
    fn command(&self, command: Command) -> LocalBoxFuture<'_, CommandResult>;

    /// Calls a coordinator.
    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer>;

    /// Asks all brokers for the adopted partitions that they lead. A partition is missing if no leader answers.
    fn reports(&self) -> LocalBoxFuture<'_, Reports>;
}
