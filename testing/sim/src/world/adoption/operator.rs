//! The operator links the clusters, and promotes during the faults. Each job runs on a broker, and dies with it.

use millrace_metadata::adoption::Promotion;
use millrace_mirror::error::Result;
use millrace_mirror::{plan, promotion};

use super::host::TIMING;
use crate::coverage::Case;
use crate::options::AdoptionOptions;
use crate::workload::BOOTSTRAP;
use crate::world::host::{Host, run};
use crate::world::machine::Machine;
use crate::world::tasks::{Handle, Owner};
use crate::world::{Phase, World};

impl World {
    pub(super) fn start_operator(&self, own: AdoptionOptions) {
        let handle = &self.tasks.handle;
        handle.spawn(Owner::Run("the operator"), operate(handle.clone(), own, 1_000 * self.options.safety_ms));
    }

    pub(super) fn is_promoted(&self) -> bool {
        let mut topics = self.newest.iter().flat_map(|image| image.topics());
        topics.any(|topic| topic.adopted.is_some() && !topic.is_mirror())
    }
}

async fn operate(handle: Handle, own: AdoptionOptions, safety: u64) {
    handle.until(|world| world.members().all(Machine::is_ready)).await;
    handle.until(|world| world.adoption.source.cluster.iter().all(|source| source.phase != Phase::Setup)).await;
    while run(&handle, link).await.is_none() {
        handle.sleep(200_000).await;
    }
    handle.until(|world| world.phase != Phase::Setup).await;
    handle.act(move |world| world.start_applications(own));
    let Some(mut kind) = own.promotion else { return };
    handle.sleep(safety / 4).await;
    handle.pause(safety / 2).await;
    if kind == Promotion::Forced && !own.aims {
        handle.act(|world| world.adoption.is_cut_off = world.dice.chance(50));
    }
    while !handle.with(|world| world.is_promoted()).await {
        if let Some(promoted) = run(&handle, async move |host| promote(host, kind).await).await {
            return handle.act(move |world| world.check_cuts(&promoted));
        }
        handle.act(|world| world.history.coverage.count(Case::FailedPromotion, true));
        if handle.with(|world| world.reports(0).values().any(|report| report.stop.is_some())).await {
            kind = Promotion::Forced;
        }
        handle.sleep(100_000).await;
    }
}

async fn link(host: &Host) -> Result<plan::Plan> {
    plan::start(&host.connect().await, host, "source", &[BOOTSTRAP.to_owned()], "table|payments").await
}

async fn promote(host: &Host, kind: Promotion) -> Result<promotion::Promoted> {
    match kind {
        Promotion::Checked => promotion::promote(&host.connect().await, host, TIMING, None, false).await,
        Promotion::Forced => promotion::force(host, TIMING, None).await,
    }
}
