//! All that the services need of the process around them.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, LocalBoxFuture, select};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::concern::Concern;
use millrace_cluster::keys::KeyRing;
use millrace_host::Brokers;
use millrace_metadata::{Command, CommandResult};
use millrace_mirror::report::Report;
use millrace_node::audit::AuditEvent;
use millrace_storage::Disk;
use millrace_types::{BrokerId, DirectoryId, Instant, Now, Principal};
use tokio::sync::oneshot;

use crate::error::{Reply, ServiceError};

/// The client in whose name a service acts.
#[derive(Debug, Clone)]
pub struct Requester {
    /// Its identity.
    pub principal: Principal,
    /// Its IP address.
    pub host: Arc<str>,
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

/// Creates a future on the thread that polls it.
pub type Task = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// One broker. Every future ends within a time limit.
pub trait Host: Send + Sync {
    /// Reads the monotonic clock and the cluster's time (rule V9).
    fn now(&self) -> Now;
    /// The milliseconds by which that time may be ahead (rule V10).
    fn clock_doubt(&self) -> i64 {
        0
    }
    /// Reads the monotonic clock.
    fn instant(&self) -> Instant;
    /// Waits.
    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()>;
    /// Returns random bytes that are fit for a nonce.
    fn random(&self) -> [u8; 24];

    /// Polls `task` on the calling thread, until one of them ends.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);
    /// Runs `task` on a thread of its own, until the result is dropped.
    fn spawn_apart(&self, name: &str, task: Task) -> Result<Box<dyn Any + Send>, ServiceError>;
    /// Queues `job`, or drops it if the pool cannot take it.
    fn execute(&self, pool: Pool, job: Job);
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
    /// Changes the metadata. After a success, this broker's image has the change.
    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult>;
    /// Calls the leader of a partition.
    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer>;
    /// Connects to another cluster. With `cluster_id`, it must be that one. The error is a text for the operator.
    fn connect(&self, addresses: &[String], cluster_id: Option<&str>) -> Result<Box<dyn Brokers>, String>;

    /// The data directory.
    fn disk(&self) -> Arc<dyn Disk>;
    /// Calls the remote store.
    fn store(&self, call: millrace_tier::Call);
    /// Writes to the audit log.
    fn audit(&self, event: AuditEvent);
    /// The cluster keys, if there are any.
    fn keys(&self) -> Option<Arc<KeyRing>>;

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
    /// The adopted partitions that this broker leads.
    fn mirror_reports(&self) -> Vec<Report>;
    /// The 99th percentile of the times of Produce requests since the last call.
    fn take_produce_p99(&self) -> Option<Duration>;
}

impl dyn Host {
    /// Returns `None` if `work` takes longer than `time`.
    pub(crate) async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), self.sleep(time)).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    /// Queues `job` at once. It is skipped if the future is dropped before its turn.
    pub(crate) fn work<T: Send + 'static>(
        &self,
        pool: Pool,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Reply<'static, T> {
        let (reply, result) = oneshot::channel();
        let job = move || {
            if !reply.is_closed() {
                let _given_up = reply.send(job());
            }
        };
        self.execute(pool, Box::new(job));
        let dropped = "the broker has no thread for this work; its log has the cause";
        Box::pin(async move { result.await.map_err(|_| ServiceError::internal(dropped.to_owned())) })
    }
}
