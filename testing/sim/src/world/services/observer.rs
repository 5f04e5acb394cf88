//! An operator who asks any broker for the health, explanations and the lag of the groups.
//!
//! - `observed`: each such request ends within [`LIMIT`]. The health is not "healthy" while a broker is down, once its
//!   session has ended. Until then, a survey from the last second may be reused.
//! - After the faults, the health names no failure. Moves of the administrator may have left a bad spread over racks.

use millrace_services::caller::Caller;
use millrace_services::error::ServiceError;
use millrace_services::verdict::{Cause, Status, Verdict};
use millrace_services::{explain, groups, verdict};
use millrace_support::SeededRng;
use millrace_types::BrokerId;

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
    let is_harmless = |cause: &Cause| cause.status == Status::Healthy || cause.kind == "rack-spread";
    while !health(&handle).await.is_some_and(|causes| causes.iter().all(is_harmless)) {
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

/// The brokers without a process, each with the number of all starts so far.
fn stopped(world: &mut World) -> Vec<(BrokerId, u64)> {
    let machines = world.brokers.iter().filter(|machine| machine.process.is_none());
    machines.map(|machine| (machine.broker, world.starts)).collect()
}

async fn health(handle: &Handle) -> Option<Vec<Cause>> {
    let stopped_before = handle.with(stopped).await;
    let judge = async |caller: Caller| {
        let sessions = caller.host.sessions();
        Ok((sessions, verdict::judge(&caller).await?))
    };
    let (sessions, Verdict { status, causes, .. }) = ask(handle, judge).await?;
    let summaries: Vec<String> = causes.iter().map(|cause| cause.summary.clone()).collect();
    handle.act(move |world| {
        world.trace.line(world.micros(), format_args!("health: {status:?} {summaries:?}"));
        for (broker, starts) in stopped(world) {
            let was_known = stopped_before.contains(&(broker, starts)) && sessions.contains(&(broker, None));
            if was_known && status == Status::Healthy {
                world.history.violated("observed", format!("the cluster is called healthy without broker {broker}"));
            }
        }
    });
    Some(causes)
}
