//! Carries the requests of services: to their own broker's Kafka front, and to the services of another broker.
//!
//! A call between brokers takes the time of their network. It waits while its route is blocked, and fails with their
//! session. The receiver learns late that the caller has given up, so a request can take effect after its timeout.

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{Either, select};
use millrace_services::caller::Caller;
use millrace_services::error::{ServiceError, StatusCode};
use millrace_services::host::{RequestContext, Requester};
use millrace_types::BrokerId;
use tokio::sync::oneshot;

use super::within;
use crate::queue::Micros;
use crate::world::World;
use crate::world::tasks::{Handle, Owner};

/// The time between two looks at a blocked route.
const BLOCKED_POLL: Micros = 20_000;

type Answer = Result<Bytes, ServiceError>;

/// Gives `call` the time limit of `context`.
pub(super) async fn limited(
    handle: &Handle,
    context: RequestContext<'_>,
    call: impl Future<Output = Answer>,
) -> Answer {
    let RequestContext { to, timeout, .. } = context;
    let limit = Micros::try_from(timeout.as_micros()).unwrap_or(Micros::MAX);
    within(handle, limit, call).await.unwrap_or_else(|| {
        let text = format!("broker {to} has not answered within {timeout:?}");
        Err(ServiceError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", text))
    })
}

/// A connection for one request. It closes when it is dropped, which cancels a request that still waits.
struct OwnConnection<'a> {
    handle: &'a Handle,
    process: u64,
    link: u64,
}

impl Drop for OwnConnection<'_> {
    fn drop(&mut self) {
        let Self { process, link, .. } = *self;
        self.handle.act(move |world| {
            world.tasks.requests.remove(&link);
            if let Some(at) = world.machine_of(process) {
                world.with_process(at, |process, port| process.hung_up(port, link));
            }
        });
    }
}

/// Lets the Kafka front of `process` serve a request of its own services.
pub(super) async fn serve_own(handle: &Handle, process: u64, requester: Requester, frame: Bytes) -> Answer {
    let link = handle.with(move |world| world.new_link(world.machine_of(process).unwrap_or(0))).await;
    let _connection = OwnConnection { handle, process, link };
    let response = handle.wait(move |world, promise| {
        if let Some(at) = world.machine_of(process) {
            world.tasks.requests.insert(link, promise);
            world.with_process(at, |process, port| process.serve_own(port, link, requester, frame));
        }
    });
    response.await.ok_or_else(|| ServiceError::internal("the broker has refused its own request".to_owned()))
}

/// Runs `job` in `process`, and returns `None` if that dies first. A job that is given up ends a little later.
pub(super) async fn run_in<T: 'static>(
    handle: &Handle,
    process: u64,
    job: impl AsyncFnOnce(Caller) -> T + 'static,
) -> Option<T> {
    let find = move |world: &mut World| world.brokers[world.machine_of(process)?].process.as_deref()?.caller.clone();
    let broker = handle.with(find).await?;
    let (mut reply, result) = oneshot::channel();
    let own_handle = handle.clone();
    handle.spawn(Owner::Process(process), async move {
        let cancelled = async {
            reply.closed().await;
            own_handle.sleep(own_handle.with(World::delay_of_call).await).await;
        };
        let outcome = match select(pin!(job(broker)), pin!(cancelled)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(_) => return,
        };
        let _has_given_up = reply.send(outcome);
    });
    result.await.ok()
}

/// Lets the process `from` run `job` on the broker `to`.
pub(super) async fn call_other(
    handle: &Handle,
    from: u64,
    to: BrokerId,
    job: impl AsyncFnOnce(Caller) -> Answer + 'static,
) -> Answer {
    let answer = async {
        let receiver = handle.with(move |world| Some(world.brokers[world.place_of(to)?].number())).await?;
        travel(handle, from, receiver).await?;
        let answer = run_in(handle, receiver, job).await?;
        travel(handle, receiver, from).await?;
        Some(answer)
    };
    answer.await.unwrap_or_else(|| {
        let text = format!("there is no session with broker {to}");
        Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", text))
    })
}

/// Waits for a message from one process to another. Returns `None` if they have no session.
async fn travel(handle: &Handle, from: u64, to: u64) -> Option<()> {
    while handle.with(move |world| world.is_route_blocked(from, to)).await? {
        handle.sleep(BLOCKED_POLL).await;
    }
    handle.sleep(handle.with(World::delay_of_call).await).await;
    Some(())
}

impl World {
    fn delay_of_call(&mut self) -> Micros {
        let (shortest, longest) = self.options.cluster.wire_delay;
        self.net_rng.between(shortest, longest).max(1)
    }

    /// Returns `None` if the two processes have no session.
    fn is_route_blocked(&self, from: u64, to: u64) -> Option<bool> {
        let sender = self.machine_of(from)?;
        let receiver = self.machine_of(to)?;
        let has_session = self.brokers[sender].process.as_deref()?.has_session(self.brokers[receiver].broker);
        has_session.then(|| self.wires.is_blocked(sender, receiver))
    }
}
