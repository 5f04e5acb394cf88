//! All that the services need of the process around them.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, LocalBoxFuture, select};
use kafka_protocol::protocol::Request;
use millrace_cluster::concern::Concern;
use millrace_host::{Host, Pool};
use millrace_node::audit::AuditEvent;
use millrace_storage::Disk;
use millrace_types::{BrokerId, DirectoryId, Instant, Principal};

use crate::codec;
use crate::error::{Reply, ServiceError};

/// The client in whose name a service acts.
#[derive(Debug, Clone)]
pub struct Requester {
    /// Its identity.
    pub principal: Principal,
    /// Its IP address.
    pub host: Arc<str>,
}

impl Requester {
    /// The broker itself, to which no ACL applies.
    pub(crate) fn broker() -> Self {
        Self { principal: Principal::broker(), host: "127.0.0.1".into() }
    }
}

/// The receiver, the user and the time limit of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'a> {
    /// The broker to ask.
    pub to: BrokerId,
    /// The user whose ACLs apply.
    pub requester: &'a Requester,
    /// How long to wait for the answer.
    pub timeout: Duration,
}

/// Creates a future on the thread that polls it.
pub type Task = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// A [`Host`] that also acts for users, and reports its own condition. Its clock shows the cluster's time (rule V9).
pub trait ServiceHost: Host + Send + Sync {
    /// The milliseconds by which the cluster's time may be ahead (rule V10).
    fn clock_doubt(&self) -> i64 {
        0
    }
    /// Reads the monotonic clock.
    fn instant(&self) -> Instant;
    /// Polls `task` on the calling thread, until one of them ends.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);
    /// Runs `task` on a thread of its own, until the result is dropped.
    fn spawn_apart(&self, name: &str, task: Task) -> Result<Box<dyn Any + Send>, ServiceError>;
    /// Lets other threads run in the middle of a long job.
    fn give_way(&self) {}

    /// Sends a Kafka request to a broker, which may be this one. Neither frame has a length prefix.
    fn request<'a>(&'a self, request_context: RequestContext<'a>, frame: Bytes) -> Reply<'a, Bytes>;
    /// Sends a question to another broker. It `is_guarded` if it carries records or a change.
    fn question<'a>(
        &'a self,
        request_context: RequestContext<'a>,
        kind: &'a str,
        is_guarded: bool,
        body: Bytes,
    ) -> Reply<'a, Bytes>;
    /// The data directory.
    fn disk(&self) -> Arc<dyn Disk>;
    /// Starts a call of the remote store that has its own receiver.
    fn start_store_call(&self, call: millrace_tier::Call);
    /// Writes to the audit log.
    fn audit(&self, event: AuditEvent);
    /// Whether clients can be served.
    fn is_ready(&self) -> bool;
    /// The reason why the readiness probe fails, if it does.
    fn why_not_ready(&self) -> Option<String> {
        None
    }
    /// The time that flushes of records have taken lately, if this is the only broker.
    fn single_broker_flush_time(&self) -> Option<Duration> {
        None
    }
    /// The problems with this broker's certificates, keys and pools.
    fn concerns(&self) -> Vec<Concern> {
        Vec::new()
    }
    /// This broker and all that it dials, each with its data directory while it is reachable.
    fn sessions(&self) -> Vec<(BrokerId, Option<DirectoryId>)>;
    /// The number of client connections.
    fn connections(&self) -> usize;
    /// The id, the user and the address of the `count` clients with the most connections, and the number of these.
    fn busiest_clients(&self, count: usize) -> Vec<([String; 3], usize)>;
    /// The 99th percentile of the times of Produce requests since the last call.
    fn take_produce_p99(&self) -> Option<Duration>;
}

impl dyn ServiceHost + '_ {
    /// Returns `None` if `work` takes longer than `time`.
    pub async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), self.sleep(time)).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    /// Queues `job` at once. It is skipped if the future is dropped before its turn.
    pub fn work<T: Send + 'static>(&self, pool: Pool, job: impl FnOnce() -> T + Send + 'static) -> Reply<'static, T> {
        let result = millrace_host::work(self, pool, job);
        let dropped = "the broker has no thread for this work; its log has the cause";
        Box::pin(async move { result.await.ok_or_else(|| ServiceError::internal(dropped.to_owned())) })
    }

    /// Sends a Kafka request, and decodes its response.
    pub(crate) async fn exchange<R: Request>(
        &self,
        request_context: RequestContext<'_>,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ServiceError> {
        let malformed = |error| ServiceError::internal(format!("broker {}: {error}", request_context.to));
        let frame = codec::encode(request, version).map_err(malformed)?;
        let response = self.request(request_context, frame).await?;
        codec::decode::<R>(response, version).map_err(malformed)
    }
}
