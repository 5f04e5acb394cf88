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
    /// The milliseconds by which this host's wall clock may be ahead of the true time (rule V10). It is 0 once other
    /// brokers have confirmed the time.
    fn clock_doubt(&self) -> i64 {
        0
    }
    /// Reads the monotonic clock.
    fn instant(&self) -> Instant;
    /// Runs `task` in the background on the calling thread, until the task or the thread ends.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);
    /// Runs `task` on a thread of its own, until the task ends or the returned handle is dropped.
    fn spawn_apart(&self, name: &str, task: Task) -> Result<Box<dyn Any + Send>, ServiceError>;
    /// Lets other threads run in the middle of a long job.
    fn give_way(&self) {}

    /// Sends a Kafka request to a broker, which may be this one. Neither frame has a length prefix.
    fn request<'a>(&'a self, request_context: RequestContext<'a>, frame: Bytes) -> Reply<'a, Bytes>;
    /// Sends a question, a request outside Kafka's protocol, to another broker. `kind` selects the
    /// [`Question`](crate::caller::Question) that handles it there.
    ///
    /// A question `is_guarded` if it carries records or a change. It is then refused unless the connections between
    /// brokers are trusted with those (security S23).
    fn question<'a>(
        &'a self,
        request_context: RequestContext<'a>,
        kind: &'a str,
        is_guarded: bool,
        body: Bytes,
    ) -> Reply<'a, Bytes>;
    /// The data directory.
    fn disk(&self) -> Arc<dyn Disk>;
    /// Starts a call of the remote store, and returns at once. The outcome goes to `call.done`.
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
    /// This broker and the brokers that it dials. Each has the id of its data directory, or `None` if unreachable.
    fn sessions(&self) -> Vec<(BrokerId, Option<DirectoryId>)>;
    /// The number of client connections.
    fn connections(&self) -> usize;
    /// The `count` clients with the most connections: each as `[id, user, address]`, with its number of connections.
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
