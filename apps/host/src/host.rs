//! The time and the network, as a broker or the simulator provides them.

use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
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

/// Runs a bounded number of `futures` at a time, and returns their outputs in order.
pub async fn together<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut futures = futures.into_iter().peekable();
    let mut outputs = Vec::new();
    while futures.peek().is_some() {
        outputs.extend(join_all(futures.by_ref().take(MAX_IN_FLIGHT)).await);
    }
    outputs
}
