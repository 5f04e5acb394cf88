//! All that background work needs of its broker, or of the simulator. Every future ends within a time limit.
//!
//! [`Host`] is the whole interface. Its parts are traits of their own, because some values have only one of them. An
//! adopted cluster is only [`Brokers`], and the rehearsal of an adoption is only a [`ClusterAccess`].

use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{LocalBoxFuture, join_all};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_metadata::{Command, CommandResult, Image};
use millrace_tier::{Outcome, Request};
use millrace_types::Now;

/// The most requests or calls that one step has in flight.
const MAX_IN_FLIGHT: usize = 24;

/// Real or virtual time.
pub trait Clock {
    /// The present time.
    fn now(&self) -> Now;

    /// Waits.
    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()>;
}

/// The brokers of a cluster.
pub trait Brokers {
    /// Sends a request once, and ends within a time limit of the host. A broker of another cluster can be the target
    /// after a Metadata response has named it.
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>>;
}

/// The metadata and the partition leaders of this cluster. No ACL applies.
pub trait ClusterAccess: Clock {
    /// This broker's metadata.
    fn image(&self) -> Arc<Image>;

    /// Changes the metadata. After a success, [`Self::image`] has the change.
    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult>;

    /// Calls the leader of a partition.
    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer>;
}

/// One broker. It asks the others in its own name.
pub trait Host: ClusterAccess + Brokers {
    /// The metadata, the leaders, and the state of the store.
    fn directory(&self) -> &Directory;

    /// Whether this broker does the cluster's scheduled work.
    fn is_executor(&self) -> bool;

    /// Calls the remote store.
    fn store(&self, request: Request) -> LocalBoxFuture<'_, Outcome>;

    /// Queues `job`, or drops it if the pool cannot take it.
    fn execute(&self, pool: Pool, job: Job);

    /// The cluster keys, if there are any.
    fn keys(&self) -> Option<Arc<KeyRing>>;

    /// Returns random bytes that are fit for a nonce.
    fn random(&self) -> [u8; 24];
}

/// The threads for work that takes long. No job waits for another, so a host may also run each at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// Threads that may block on the disk.
    Blocking,
    /// A few threads of low priority.
    Records,
    /// One thread with a bounded queue, which replays the registry's log and parses no schema.
    Registry,
    /// One thread with a large stack and a bounded queue, which parses schemas.
    Parser,
}

/// Work for a [`Pool`].
pub type Job = Box<dyn FnOnce() + Send>;

/// Queues `job` at once, and returns its result. That is `None` if the pool cannot take it.
///
/// The job is skipped if the future is dropped before its turn.
pub fn work<T: Send + 'static>(
    host: &dyn Host,
    pool: Pool,
    job: impl FnOnce() -> T + Send + 'static,
) -> LocalBoxFuture<'static, Option<T>> {
    let (reply, result) = oneshot::channel();
    let job = move || {
        if !reply.is_canceled() {
            let _given_up = reply.send(job());
        }
    };
    host.execute(pool, Box::new(job));
    Box::pin(async move { result.await.ok() })
}

/// Runs a bounded number of `futures` at a time, and returns their outputs in order.
pub async fn together<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut futures = futures.into_iter().peekable();
    let mut outputs = Vec::new();
    while futures.peek().is_some() {
        outputs.extend(join_all(futures.by_ref().take(MAX_IN_FLIGHT)).await);
    }
    outputs
}
