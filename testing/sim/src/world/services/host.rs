//! The host of the services in a simulated process.
//!
//! A real host is shared by threads, so it must be `Send`, which a [`Handle`] is not. This one finds its handle in the
//! thread's state instead, which [`enter`] sets before each turn of a task. Work for a pool runs at once.

use std::any::Any;
use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_host::{Brokers, Clock, ClusterAccess, Host, Job, Pool};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_node::Call;
use millrace_node::audit::AuditEvent;
use millrace_services::caller::Caller;
use millrace_services::caller_client::ask_as_broker;
use millrace_services::error::{Reply, ServiceError};
use millrace_services::host::{RequestContext, ServiceHost, Task};
use millrace_storage::Disk;
use millrace_support::SeededRng;
use millrace_tier::{Outcome, Request};
use millrace_types::{BrokerId, DirectoryId, ErrorCode, Instant, Now};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::calls;
use crate::broker::{self, Process};
use crate::world::machine::Machine;
use crate::world::tasks::{Boxed, Handle, Owner};

/// The state of the process whose task has its turn.
#[derive(Default)]
struct Turn {
    handle: Handle,
    clock: broker::Clock,
    is_ready: bool,
    sessions: Vec<(BrokerId, Option<DirectoryId>)>,
}

thread_local! {
    static TURN: RefCell<Turn> = RefCell::default();
}

/// Prepares the turn of a task on `machine`.
pub(in crate::world) fn enter(handle: &Handle, machine: &Machine) {
    if let Some(process) = machine.process.as_deref().filter(|process| process.caller.is_some()) {
        let sessions = process.reachable_directories();
        TURN.set(Turn { handle: handle.clone(), clock: machine.clock, is_ready: process.is_ready(), sessions });
    }
}

fn handle() -> Handle {
    TURN.with_borrow(|turn| turn.handle.clone())
}

fn machine_time() -> Now {
    TURN.with_borrow(|turn| turn.clock.now(turn.handle.micros()))
}

pub(super) struct SimulatedHost {
    process: u64,
    me: BrokerId,
    directory: Arc<Directory>,
    disk: Arc<dyn Disk>,
    rng: Mutex<SeededRng>,
}

impl SimulatedHost {
    pub(super) fn new(process: &Process, rng: SeededRng) -> Self {
        Self {
            process: process.number(),
            me: process.broker(),
            directory: Arc::clone(process.directory()),
            disk: process.disk(),
            rng: Mutex::new(rng),
        }
    }

    /// Runs `job` on the broker and for the user of `context`, within its time limit.
    async fn on_other_broker(
        &self,
        context: RequestContext<'_>,
        job: impl AsyncFnOnce(Caller) -> Result<Bytes, ServiceError> + 'static,
    ) -> Result<Bytes, ServiceError> {
        let requester = context.requester.clone();
        let as_user = async move |broker| job(Caller { requester, ..broker }).await;
        let handle = handle();
        calls::limited(&handle, context, calls::call_other(&handle, self.process, context.to, as_user)).await
    }
}

impl Clock for SimulatedHost {
    fn now(&self) -> Now {
        self.directory.clock().correct(machine_time())
    }

    fn sleep(&self, time: Duration) -> Boxed<'_, ()> {
        Box::pin(async move { handle().sleep_for(time).await })
    }
}

impl Brokers for SimulatedHost {
    fn ask(&self, to: Target, request: RequestKind) -> Boxed<'_, Result<ResponseKind, ClientError>> {
        ask_as_broker(self, self.me, to, request)
    }
}

impl ClusterAccess for SimulatedHost {
    fn image(&self) -> Arc<Image> {
        self.directory.image()
    }

    fn submit(&self, command: Command) -> Boxed<'_, CommandResult> {
        Box::pin(async move { handle().submit(self.process, command).await })
    }

    fn call(&self, call: RoutedCall) -> Boxed<'_, RoutedAnswer> {
        Box::pin(async move {
            let handle = handle();
            match handle.with(|world| world.disturb_lease_call(call)).await {
                Some(call) => handle.call(self.process, Call::Routed(call)).await.routed(),
                None => RoutedAnswer::Failed(ErrorCode::RequestTimedOut),
            }
        })
    }
}

impl Host for SimulatedHost {
    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn is_executor(&self) -> bool {
        millrace_node::host::is_executor(&self.directory)
    }

    fn store(&self, request: Request) -> Boxed<'_, Outcome> {
        handle().store(self.process, request)
    }

    fn execute(&self, _: Pool, job: Job) {
        job();
    }

    fn keys(&self) -> Option<Arc<KeyRing>> {
        None
    }

    fn random(&self) -> [u8; 24] {
        let mut rng = self.rng.lock();
        std::array::from_fn(|_| rng.number().to_be_bytes()[0])
    }
}

impl ServiceHost for SimulatedHost {
    fn clock_doubt(&self) -> i64 {
        self.directory.clock().doubt(machine_time())
    }

    fn instant(&self) -> Instant {
        machine_time().instant
    }

    fn spawn(&self, task: Boxed<'static, ()>) {
        handle().spawn(Owner::Process(self.process), task);
    }

    fn spawn_apart(&self, _name: &str, task: Task) -> Result<Box<dyn Any + Send>, ServiceError> {
        let (guard, dropped) = oneshot::channel::<()>();
        self.spawn(Box::pin(async move { drop(select(pin!(dropped), task()).await) }));
        Ok(Box::new(guard))
    }

    fn request<'a>(&'a self, context: RequestContext<'a>, frame: Bytes) -> Reply<'a, Bytes> {
        Box::pin(async move {
            let RequestContext { to, requester, timeout } = context;
            if to == self.me {
                let handle = handle();
                let served = calls::serve_own(&handle, self.process, requester.clone(), frame);
                return calls::limited(&handle, context, served).await;
            }
            let serve = async move |caller: Caller| {
                caller.host.request(RequestContext { to, requester: &caller.requester, timeout }, frame).await
            };
            self.on_other_broker(context, serve).await
        })
    }

    fn question<'a>(&'a self, context: RequestContext<'a>, kind: &'a str, _: bool, body: Bytes) -> Reply<'a, Bytes> {
        let kind = kind.to_owned();
        let answer = async move |caller: Caller| match caller.answer(&kind, true, body).await {
            Ok(frame) => Ok(frame.to_bytes()),
            Err(refusal) => panic!("a simulated broker refuses the question {kind}: {refusal:?}"),
        };
        Box::pin(self.on_other_broker(context, answer))
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    fn start_store_call(&self, call: millrace_tier::Call) {
        handle().start_store_call(self.process, call);
    }

    fn audit(&self, _: AuditEvent) {}

    fn is_ready(&self) -> bool {
        TURN.with_borrow(|turn| turn.is_ready)
    }

    fn sessions(&self) -> Vec<(BrokerId, Option<DirectoryId>)> {
        TURN.with_borrow(|turn| turn.sessions.clone())
    }

    fn connections(&self) -> usize {
        0
    }

    fn busiest_clients(&self, _: usize) -> Vec<([String; 3], usize)> {
        Vec::new()
    }

    fn take_produce_p99(&self) -> Option<Duration> {
        None
    }
}
