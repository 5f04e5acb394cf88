//! The course of an upgrade with all features: to this release, back, to this release again, and the finalization.

use millrace_metadata::membership::{FEATURE_LEVEL, MembershipCommand};
use millrace_metadata::{Command, Image};
use millrace_types::Timestamp;

use super::host::{self, Host};
use super::machine::Machine;
use super::tasks::{Handle, Owner};
use super::{Phase, World, greedy, jobs, restore};
use crate::coverage::Case;
use crate::invariant::returnable;
use crate::options::UpgradeOptions;
use crate::queue::Micros;

/// The length of the lasting fault, which is a little more than a verdict takes.
const LASTING: Micros = 10_000_000;
/// The faults go on for so long after the finalization.
const AFTERMATH: Micros = 1_500_000;
/// The faults end after this time, even if they have held the upgrade up.
const LONGEST: Micros = 20_000_000;
/// The operator waits for so long for a broker to stop, or to get ready.
const MAX_WAIT: Micros = 1_000_000;
const POLL: Micros = 20_000;

/// The state that only these runs have.
#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// Whether the operator has asked for the finalization.
    is_asked: bool,
    /// The wall time since which all brokers know of the finalization.
    finalized_at: Option<Timestamp>,
}

impl World {
    pub(super) fn prepare_upgrade(&mut self) {
        let Some(own) = self.options.upgrade else { return };
        self.brokers.iter_mut().for_each(|machine| machine.is_upgraded = false);
        self.history.jobs.own = own.jobs;
        let sender = jobs::send_through_upgrade(self.tasks.handle.clone(), own.jobs, self.rng.split());
        self.tasks.handle.spawn(Owner::Run("the sender of slow jobs"), sender);
    }

    pub(super) fn plan_upgrade(&mut self, own: UpgradeOptions) {
        self.later(1_000 * self.options.safety_ms, Self::end_ordinary_faults);
        self.later(LONGEST, Self::calm_once);
        let handle = &self.tasks.handle;
        handle.spawn(Owner::Run("the careless operator"), restore::err_through_upgrade(handle.clone()));
        handle.spawn(Owner::Run("the greedy user or its neighbour"), greedy::run(handle.clone()));
        handle.spawn(Owner::Run("the upgrade"), run(handle.clone(), own));
    }

    fn calm_once(&mut self) {
        if self.phase == Phase::Safety {
            self.degraded.present = None;
            self.calm();
        }
    }

    /// Whether the cluster must still be able to return to release 0.1.3.
    pub(super) const fn may_return(&self) -> bool {
        self.options.upgrade.is_some() && !self.upgrade.is_asked
    }

    pub(super) const fn has_upgraded(&self) -> bool {
        self.upgrade.finalized_at.is_some()
    }

    /// Whether a broker may have lacked the features of this release at the wall time `at`.
    pub(super) fn was_upgrading(&self, at: Timestamp) -> bool {
        self.options.upgrade.is_some() && self.upgrade.finalized_at.is_none_or(|since| at <= since)
    }

    pub(super) fn watch_return(&mut self, image: &Image) {
        if self.may_return() {
            self.history.check(returnable::check_image(image));
        }
    }

    fn runs_its_release(&self, at: usize) -> bool {
        let machine = &self.brokers[at];
        let level = machine.process.as_deref().map(|process| process.image().local().release_level);
        level == Some(machine.release_level(&self.options))
    }
}

async fn run(handle: Handle, own: UpgradeOptions) {
    let degrade = |rolls: usize| {
        handle.act(move |world| {
            if rolls == own.rolls_before_fault && world.phase == Phase::Safety {
                world.degrade_briefly(own.degraded, LASTING);
            }
        });
    };
    degrade(0);
    for (rolls, is_upgraded) in (1..).zip([true, false, true]) {
        // The clients leave data of each release.
        handle.pause(500_000).await;
        let draw_order = |world: &mut World| {
            let mut order = world.members_where(|_| true);
            world.fault_rng.shuffle(&mut order);
            order
        };
        for at in handle.with(draw_order).await {
            restart(&handle, at, is_upgraded).await;
        }
        handle.act(move |world| world.history.coverage.count(Case::Downgraded, !is_upgraded));
        degrade(rolls);
    }
    handle.until(|world| world.degraded.is_quiet).await;
    handle.act(move |world| {
        world.upgrade.is_asked = true;
        if own.has_late_faults {
            world.degraded.is_quiet = false;
            world.plan_faults();
            world.later(AFTERMATH, World::calm_once);
        }
    });
    finalize(&handle).await;
    handle.sleep(AFTERMATH).await;
    handle.until(|world| world.degraded.present.is_none()).await;
    handle.act(World::calm_once);
}

/// Restarts the broker on machine `at` with the other release. It is killed if it does not stop in time.
async fn restart(handle: &Handle, at: usize, is_upgraded: bool) {
    handle.act(move |world| {
        world.trace.line(world.micros(), format_args!("machine {} upgraded={is_upgraded}", at + 1));
        world.brokers[at].is_upgraded = is_upgraded;
        if world.brokers[at].may_restart() {
            world.stop(at);
        }
    });
    while !wait_for(handle, move |world| world.runs_its_release(at)).await {
        handle.act(move |world| {
            if world.brokers[at].number() > 0 && world.brokers[at].may_restart() {
                world.crash(at, false);
            }
        });
    }
    wait_for(handle, move |world| world.brokers[at].is_ready()).await;
}

/// Returns whether the condition `holds` within [`MAX_WAIT`].
async fn wait_for(handle: &Handle, holds: impl Fn(&World) -> bool + Copy + 'static) -> bool {
    for _ in 0..MAX_WAIT / POLL {
        handle.sleep(POLL).await;
        if handle.with(move |world| holds(world)).await {
            return true;
        }
    }
    false
}

async fn finalize(handle: &Handle) {
    let is_known = |machine: &Machine| {
        machine.image.as_deref().is_some_and(|image| image.membership().feature_level == FEATURE_LEVEL)
    };
    while !handle.with(move |world| world.brokers.iter().all(is_known)).await {
        let command = Command::Membership(MembershipCommand::Finalize);
        host::run(handle, async move |host: &Host| Ok::<_, String>(host.send_command(command).await)).await;
        handle.sleep(5 * POLL).await;
    }
    handle.act(|world| {
        world.trace.line(world.micros(), format_args!("the upgrade is finalized"));
        world.upgrade.finalized_at = Some(world.now.wall);
        world.history.coverage.count(Case::Finalized, true);
    });
}
