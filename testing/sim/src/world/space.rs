//! Lets the brokers read their free disk space, and checks that copies keep the reserve.

use millrace_metadata::Image;
use millrace_metadata::moves::moving;

use super::{Phase, World};
use crate::broker::Process;
use crate::invariant::reserve::{self, Copies, RESERVE};

impl World {
    /// Publishes the present free space on each broker.
    pub(super) fn read_disk_space(&mut self) {
        // The repair of a corrupt log changes its size too.
        let checks = self.options.membership.is_some() && self.options.cluster.corrupt_machine.is_none();
        for machine in &mut self.brokers {
            machine.without_room = machine.process.as_deref().and_then(|process| {
                process.read_disk_space();
                let is_short = process.directory().space().free().is_some_and(|free| free < RESERVE);
                (checks && is_short).then(|| (process.number(), copies(process)))
            });
        }
    }

    /// Checks the step that the process on machine `at` has just taken, if it knows that its disk has no room.
    pub(super) fn watch_reserve(&mut self, at: usize) {
        let machine = &mut self.brokers[at];
        let (Some(process), Some((number, before))) = (machine.process.as_deref(), &mut machine.without_room) else {
            return;
        };
        if process.number() == *number {
            let after = copies(process);
            self.history.check(reserve::check(before, &after));
            *before = after;
        }
    }

    /// In runs with full disks, fills some of those that `image` has just given new replicas. A copy takes only
    /// milliseconds, so a disk that is filled at a random time rarely meets one.
    pub(super) fn fill_receivers(&mut self, image: &Image) {
        if self.phase != Phase::Safety || self.options.faults.full_ms == 0 {
            return;
        }
        let is_new = |epoch: u64| epoch == image.epoch();
        let begun =
            moving(image).filter(|(.., known)| known.reassignment.as_ref().is_some_and(|one| is_new(one.epoch)));
        let receiver = begun.flat_map(|(.., known)| known.adding()).find_map(|id| self.place_of(id));
        if let Some(at) = receiver.filter(|_| self.fault_rng.chance(50)) {
            self.fill_the_disk(at);
            self.read_disk_space();
        }
    }
}

/// The replicas that have no vote. One that is writing a configuration may just have got it, together with records.
fn copies(process: &Process) -> Copies {
    let has_vote = |partition| {
        let raft = process.consensus(partition);
        raft.is_some_and(|raft| raft.is_reconfiguring() || raft.configuration().is_data_voter(process.key()))
    };
    process
        .views()
        .filter(|view| !has_vote(view.partition))
        .map(|view| (view.partition, (view.log.log_end(), view.log.size_bytes())))
        .collect()
}
