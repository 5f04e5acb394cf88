//! An operator who asks any broker for the health, explanations and the lag of the groups.
//!
//! - `observed`: each such request ends within [`LIMIT`], and the health is not "healthy" while a broker is down.
//! - After the faults, the health returns to "healthy".

use millrace_services::caller::Caller;
use millrace_services::error::ServiceError;
use millrace_services::verdict::{Status, Verdict};
use millrace_services::{explain, groups, verdict};
use millrace_support::SeededRng;

use super::{request, within};
use crate::queue::Micros;
use crate::workload::GROUP;
use crate::world::tasks::Handle;
use crate::world::{Phase, World};

/// The longest time of a request. It includes the pauses of its broker.
const LIMIT: Micros = 60_000_000;
/// The longest pause between two requests.
const GAP: Micros = 300_000;

pub(super) async fn run(handle: Handle, mut rng: SeededRng) {
    let topic = handle.with(|world| world.options.topics[0].name).await;
    while handle.with(|world| world.phase == Phase::Safety).await {
        match rng.below(4) {
            0 => _ = ask(&handle, async move |caller| explain::explanation(&caller, topic, None).await).await,
            1 => _ = ask(&handle, async |caller| groups::describe_group(caller, GROUP.to_owned()).await).await,
            _ => _ = health(&handle).await,
        }
        handle.pause(GAP).await;
    }
    while health(&handle).await != Some(Status::Healthy) {
        handle.pause(GAP).await;
    }
}

async fn ask<T: 'static>(
    handle: &Handle,
    job: impl AsyncFnOnce(Caller) -> Result<T, ServiceError> + 'static,
) -> Option<T> {
    let Some(outcome) = within(handle, LIMIT, request(handle, job)).await else {
        handle.act(|world| world.history.violated("observed", "a request of the operator does not end".to_owned()));
        return None;
    };
    outcome?.ok()
}

/// The machines without a process, each with the number of all starts so far.
fn stopped(world: &mut World) -> Vec<(usize, u64)> {
    let machines = world.brokers.iter().enumerate();
    machines.filter(|(_, machine)| machine.process.is_none()).map(|(at, _)| (at, world.starts)).collect()
}

async fn health(handle: &Handle) -> Option<Status> {
    let stopped_before = handle.with(stopped).await;
    let Verdict { status, causes, .. } = ask(handle, async |caller| verdict::judge(&caller).await).await?;
    handle.act(move |world| {
        let summaries: Vec<&str> = causes.iter().map(|cause| cause.summary.as_str()).collect();
        world.trace.line(world.micros(), format_args!("health: {status:?} {summaries:?}"));
        let stayed_down = stopped(world).into_iter().find(|machine| stopped_before.contains(machine));
        if let (Status::Healthy, Some((at, _))) = (status, stayed_down) {
            let text = format!("the cluster is called healthy while broker {} is down", world.brokers[at].broker);
            world.history.violated("observed", text);
        }
    });
    Some(status)
}
