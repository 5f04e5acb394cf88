//! A host without threads, whose clock moves only while a test waits. No broker answers it.

use std::any::Any;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_host::{Brokers, Clock, ClusterAccess, Host, Job, Pool};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_node::audit::AuditEvent;
use millrace_storage::{Disk, FaultPlan, SimDisk};
use millrace_tier::{Outcome, Request};
use millrace_types::{BrokerId, DirectoryId, Instant, Now};
use parking_lot::Mutex;

use crate::caller_client::ask_as_broker;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::host::{RequestContext, ServiceHost, Task};

thread_local! {
    static TASKS: RefCell<Vec<LocalBoxFuture<'static, ()>>> = RefCell::default();
}

/// The host.
pub struct Fake {
    micros: AtomicU64,
    /// The value of `ServiceHost::clock_doubt`.
    pub clock_doubt: AtomicI64,
    disk: Arc<SimDisk>,
    /// The receiver of each Kafka request.
    pub requests: Mutex<Vec<BrokerId>>,
}

pub(super) fn directory(broker: i32) -> DirectoryId {
    DirectoryId(uuid::Uuid::from_u128(broker as u128))
}

impl Fake {
    /// Starts at the time 0, with an empty disk.
    pub fn new() -> Arc<Self> {
        let disk = Arc::new(SimDisk::new(1, FaultPlan::default()));
        Arc::new(Self { micros: AtomicU64::new(0), clock_doubt: AtomicI64::new(0), disk, requests: Mutex::default() })
    }

    /// Polls `work` and the spawned tasks once in each virtual millisecond. Returns the result and its time.
    pub fn run<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let mut work = pin!(work);
        let began = self.instant();
        loop {
            if let Some(result) = work.as_mut().now_or_never() {
                return (result, self.instant().since(began));
            }
            let mut tasks = TASKS.take();
            tasks.retain_mut(|task| task.now_or_never().is_none());
            TASKS.with_borrow_mut(|spawned| spawned.append(&mut tasks));
            assert!(self.micros.fetch_add(1_000, Relaxed) < 600_000_000, "the work does not end");
        }
    }

    fn hang<'a>(&'a self, request_context: RequestContext<'a>) -> Reply<'a, Bytes> {
        let error = ServiceError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", "it hangs".to_owned());
        Box::pin(self.sleep(request_context.timeout).map(|()| Err(error)))
    }
}

impl Clock for Fake {
    fn now(&self) -> Now {
        Now { instant: self.instant(), wall: 1_800_000_000_000 + self.instant().as_micros() as i64 / 1_000 }
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        let end = self.instant().after(time);
        Box::pin(poll_fn(move |_| if self.instant() >= end { Poll::Ready(()) } else { Poll::Pending }))
    }
}

impl Brokers for Fake {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        ask_as_broker(self, BrokerId(1), to, request)
    }
}

impl ClusterAccess for Fake {
    fn image(&self) -> Arc<Image> {
        panic!("no test expects this call")
    }

    fn submit(&self, _: Command) -> LocalBoxFuture<'_, CommandResult> {
        panic!("no test expects this call")
    }

    fn call(&self, _: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        panic!("no test expects this call")
    }
}

impl Host for Fake {
    fn directory(&self) -> &Directory {
        panic!("no test expects this call")
    }

    fn is_executor(&self) -> bool {
        panic!("no test expects this call")
    }

    fn store(&self, _: Request) -> LocalBoxFuture<'_, Outcome> {
        panic!("no test expects this call")
    }

    fn execute(&self, _: Pool, job: Job) {
        job();
    }

    fn keys(&self) -> Option<Arc<KeyRing>> {
        None
    }

    fn random(&self) -> [u8; 24] {
        [0; 24]
    }
}

impl ServiceHost for Fake {
    fn clock_doubt(&self) -> i64 {
        self.clock_doubt.load(Relaxed)
    }

    fn instant(&self) -> Instant {
        Instant::from_micros(self.micros.load(Relaxed))
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        TASKS.with_borrow_mut(|tasks| tasks.push(task));
    }

    fn spawn_apart(&self, _: &str, _: Task) -> Result<Box<dyn Any + Send>, ServiceError> {
        panic!("no test expects this call")
    }

    fn request<'a>(&'a self, request_context: RequestContext<'a>, _: Bytes) -> Reply<'a, Bytes> {
        self.requests.lock().push(request_context.to);
        self.hang(request_context)
    }

    fn question<'a>(&'a self, request_context: RequestContext<'a>, _: &'a str, _: bool, _: Bytes) -> Reply<'a, Bytes> {
        self.hang(request_context)
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    fn start_store_call(&self, _: millrace_tier::Call) {
        panic!("no test expects this call")
    }

    fn audit(&self, _: AuditEvent) {}

    fn is_ready(&self) -> bool {
        true
    }

    fn sessions(&self) -> Vec<(BrokerId, Option<DirectoryId>)> {
        vec![(BrokerId(1), Some(directory(1)))]
    }

    fn connections(&self) -> usize {
        panic!("no test expects this call")
    }

    fn busiest_clients(&self, _: usize) -> Vec<([String; 3], usize)> {
        panic!("no test expects this call")
    }

    fn take_produce_p99(&self) -> Option<Duration> {
        None
    }
}
