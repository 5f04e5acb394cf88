//! Disk replacement: a disk is wiped or restored from an old copy, and the broker restarts with its old id.
//!
//! A wiped disk gets a new directory id, so the broker's replicas have a new identity (rule R20). These replicas are
//! not voters, and the votes of the old replicas do not bind them. The broker also loses its vote in the metadata log.
//!
//! A restored disk keeps its directory id, but has forgotten its latest votes. So the peers reject its broker until the
//! operator wipes the disk.
//!
//! Other brokers detect a restore only if they have seen the broker start after the copy was taken. Any other restore
//! looks like a crash, so the simulator does not inject it.

use millrace_storage::{CrashKind, SimDisk};
use millrace_types::BrokerId;

use super::machine::Duty;
use super::{Phase, World};
use crate::ghost::Mirror;

/// The progress of the disk replacement. A run replaces at most one disk.
#[derive(Debug, Default)]
pub(super) enum Replacement {
    /// Nothing has happened.
    #[default]
    None,
    /// Holds a copy of this broker's disk, taken just before a start, to be restored later.
    Copied(BrokerId, SimDisk),
    /// The broker runs on the old copy, and other brokers reject it.
    Restored(BrokerId),
    /// The broker runs on a wiped disk.
    Wiped,
}

impl World {
    /// Takes the backup of machine `at`'s disk, if this run restores a disk and has no backup yet. This is called just
    /// before the broker starts, so peers will see a start that the backup lacks, and can detect the restore.
    pub(super) fn copy_disk(&mut self, at: usize) {
        let wanted = self.options.cluster.replaced.is_some_and(|replaced| replaced.restore);
        if wanted && self.phase == Phase::Safety && matches!(self.replacement, Replacement::None) {
            let machine = &self.brokers[at];
            self.replacement = Replacement::Copied(machine.broker, machine.disk.crash(CrashKind::Process));
        }
    }

    /// Begins the disk replacement, or advances it to its next step.
    pub(super) fn replace_disk(&mut self, at: usize) {
        let Some(replaced) = self.options.cluster.replaced else { return };
        let replacement = std::mem::take(&mut self.replacement);
        self.replacement = match replacement {
            Replacement::None if !replaced.restore && self.brokers[at].may_restart() => self.wipe(at),
            Replacement::Copied(broker, disk) => match self.place_of(broker) {
                Some(at) if self.is_known_to_all(at) => self.restore(at, disk),
                _ => Replacement::Copied(broker, disk),
            },
            Replacement::Restored(broker) => match self.place_of(broker) {
                Some(at) => self.wipe(at),
                None => Replacement::Wiped,
            },
            other => other,
        };
    }

    /// Wipes the disk if the broker still runs on an old copy.
    pub(super) fn end_replacement(&mut self) {
        if matches!(self.replacement, Replacement::Restored(_)) {
            self.replace_disk(0);
        }
    }

    /// Whether every other broker has had contact with the current process of machine `at`.
    pub(super) fn is_known_to_all(&self, at: usize) -> bool {
        self.brokers[at].process.is_some() && self.brokers[at].missed_starts.values().all(|starts| *starts == 0)
    }

    fn wipe(&mut self, at: usize) -> Replacement {
        let seed = self.fault_dice.number();
        self.swap(at, SimDisk::new(seed, self.plan.clone()));
        Replacement::Wiped
    }

    fn restore(&mut self, at: usize, disk: SimDisk) -> Replacement {
        self.swap(at, disk);
        Replacement::Restored(self.brokers[at].broker)
    }

    /// Powers the machine off and replaces its disk.
    pub(super) fn swap(&mut self, at: usize, disk: SimDisk) {
        let broker = self.brokers[at].broker;
        self.trace.line(self.micros(), format_args!("the disk of {broker} is replaced"));
        // `crash` also schedules the restart. If the broker is already down, its restart is already scheduled.
        if self.brokers[at].number() > 0 {
            self.crash(at, true);
        }
        let machine = &mut self.brokers[at];
        if machine.duty == Duty::Member {
            self.epochs.forget(broker);
        }
        (machine.disk, machine.cluster_id) = (disk, None);
        if let Some(key) = machine.key.take() {
            self.gone.insert(key);
            self.ghosts.values_mut().for_each(|ghost| drop(ghost.held.remove(&key)));
        }
        machine.mirrors.values_mut().for_each(|mirror| *mirror = Mirror::default());
        machine.reopened.clear();
        machine.opened_in.clear();
        machine.unflushable.clear();
        machine.missed_starts.clear();
        (machine.disk_fault, machine.earlier_disk_fault) = (false, false);
    }
}
