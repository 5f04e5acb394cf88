//! Disk replacement: a disk is wiped or restored from an old copy, and the broker restarts with its old id.
//!
//! A wiped disk gets a new directory id, so the broker's replicas have a new identity (rule R20). These replicas are
//! not voters, and the votes of the old replicas do not bind them. The broker also loses its vote in the metadata log.
//!
//! A restored disk keeps its directory id, but has forgotten its latest promises. Either it is marked as restored, or
//! its peers refuse it, and the broker starts again with that mark (rule R22).
//!
//! A restore that nobody notices can lose records, so the simulator does not inject it.
//! `core/replica/src/tests/restored.rs` does.

use std::path::Path;

use millrace_storage::restored::{self, Evidence};
use millrace_storage::wal::Wal;
use millrace_storage::{CrashKind, SetAside, SimDisk, WAL_DIR};
use millrace_types::{BrokerId, DirectoryId, Incarnation};

use super::machine::Duty;
use super::{Phase, World};
use crate::ghost::Mirror;
use crate::options::Replaced;

/// How long a broker is away around the snapshot and its restore, in microseconds.
const AWAY: u64 = 2_000_000;

/// The progress of the disk replacement. A run replaces at most one disk.
#[derive(Debug, Default)]
pub(super) enum Replacement {
    /// Nothing has happened.
    #[default]
    None,
    /// Holds a copy of this broker's disk, to be restored later.
    Copied(BrokerId, SimDisk),
    /// The broker runs on a backup, and is wiped later.
    Restored(BrokerId),
    /// The machine with this index loses parts of its journals.
    Damaged(usize),
    /// The broker runs on its last disk.
    Done,
}

impl World {
    /// Takes the backup of machine `at`'s disk, if this run restores one and has none yet. This is called just before
    /// the broker starts, so peers will see a start that the backup lacks, and can detect the restore.
    pub(super) fn copy_disk(&mut self, at: usize) {
        let wanted = self.options.cluster.replaced == Some(Replaced::Backup);
        if wanted && self.phase == Phase::Safety && matches!(self.replacement, Replacement::None) {
            let machine = &self.brokers[at];
            self.replacement = Replacement::Copied(machine.broker, machine.disk.crash(CrashKind::Process));
        }
    }

    /// Begins the disk replacement, or advances it to its next step.
    pub(super) fn replace_disk(&mut self, at: usize) {
        let Some(replaced) = self.options.cluster.replaced else { return };
        if let Replacement::Damaged(victim) = self.replacement {
            return self.stop_for_damage(victim);
        }
        let replacement = std::mem::take(&mut self.replacement);
        self.replacement = match replacement {
            Replacement::None if replaced == Replaced::Wiped && self.brokers[at].may_restart() => self.wipe(at),
            Replacement::None if replaced == Replaced::Journals => Replacement::Damaged(at),
            Replacement::None if matches!(replaced, Replaced::Snapshot | Replaced::MarkedSnapshot) => {
                self.take_snapshot(at, replaced)
            }
            Replacement::Copied(broker, disk) => match self.place_of(broker) {
                Some(at) if self.is_noticed(at, &disk, replaced) => self.restore(at, disk, replaced),
                _ => Replacement::Copied(broker, disk),
            },
            Replacement::Restored(broker) => match self.place_of(broker) {
                Some(at) => self.wipe(at),
                None => Replacement::Done,
            },
            other => other,
        };
    }

    /// Takes a snapshot of a running broker, as of a block device. Its neighbour is away from then on, so that the
    /// promises which the snapshot lacks are needed for majorities.
    fn take_snapshot(&mut self, at: usize, replaced: Replaced) -> Replacement {
        let machine = &self.brokers[at];
        let broker = machine.broker;
        let disk = machine.disk.crash(CrashKind::Power);
        disk.set_capacity(None);
        if !machine.is_ready()
            || (replaced == Replaced::MarkedSnapshot && restored::mark(&disk, Evidence::Copied).is_err())
        {
            return Replacement::None;
        }
        if replaced == Replaced::MarkedSnapshot {
            self.pause((at + 1) % self.brokers.len(), AWAY);
        }
        Replacement::Copied(broker, disk)
    }

    /// Whether there would be evidence against the `copy` of machine `at`'s disk, whichever broker it meets first.
    fn is_noticed(&self, at: usize, copy: &SimDisk, replaced: Replaced) -> bool {
        let Some(key) = self.brokers[at].key.filter(|_| replaced == Replaced::Snapshot) else {
            return replaced == Replaced::MarkedSnapshot || self.is_known_to_all(at);
        };
        let own = last_wal_heartbeat(copy, key.directory).unwrap_or_default();
        let mut others = self.brokers.iter().filter(|other| other.key != Some(key));
        others.all(|other| {
            last_wal_heartbeat(&other.disk.crash(CrashKind::Power), key.directory).is_some_and(|heard| heard > own)
        })
    }

    /// Does as a broker that a peer has shown a later state of its disk: marks the disk, and starts again.
    pub(super) fn start_as_restored(&mut self, at: usize) {
        let machine = &self.brokers[at];
        let known = machine.process.as_deref().and_then(crate::broker::Process::later_state);
        let Some(known) = known.filter(|_| self.options.cluster.replaced.is_some() && machine.paused.is_none()) else {
            return;
        };
        if machine.key.is_some_and(|key| !self.gone.contains(&key)) {
            self.history
                .violated("fence", format!("the intact disk of {} is taken for a restored one", machine.broker));
        }
        let machine = &self.brokers[at];
        // After a failed write the broker is refused again.
        let _marked = restored::mark(&machine.disk, Evidence::Refused(known));
        self.crash(at, machine.power_went_off());
    }

    /// Checks that no replica has set records aside, unless the run may lose committed ones (rule R23).
    pub(super) fn check_set_aside(&mut self) {
        let may_lose = self.options.faults.flush_ms > 0 || self.options.cluster.corrupt_machine.is_some();
        let may_lose = may_lose || self.options.tiered.is_some_and(|own| own.forces);
        let mut files = self.members().flat_map(|machine| SetAside::list(&machine.disk).unwrap_or_default());
        let is_kept =
            |file: &SetAside| !may_lose && self.names.contains_key(&file.partition) && self.is_durable(file.partition);
        // A replica with a gap cannot know whether the leader lacks its records because they were never committed.
        let is_committed = |file: &SetAside| {
            let first = self.ghosts.get(&file.partition).and_then(|ghost| {
                let epoch = ghost.committed.get(&file.from)?.0.epoch;
                let has_one_epoch = ghost.starts.get(&file.epoch).is_some_and(|start| *start <= file.from);
                Some(epoch == file.epoch || (epoch < file.epoch && !has_one_epoch))
            });
            !self.options.cluster.corrupts_all || first == Some(true)
        };
        // Nor can it know that the others have deleted them meanwhile.
        let is_deleted = |file: &SetAside| {
            let mut mirrors = self.brokers.iter().filter_map(|machine| machine.mirrors.get(&file.partition));
            self.options.cluster.corrupts_all && mirrors.any(|mirror| mirror.start > file.from)
        };
        let found = files.find(|file| is_kept(file) && is_committed(file) && !is_deleted(file));
        drop(files);
        if let Some(file) = found {
            self.history.violated("completeness", format!("committed records were set aside: {file:?}"));
        }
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
        let seed = self.fault_rng.number();
        self.swap(at, SimDisk::new(seed, self.plan.clone()));
        Replacement::Done
    }

    fn restore(&mut self, at: usize, disk: SimDisk, replaced: Replaced) -> Replacement {
        self.swap(at, disk);
        if replaced == Replaced::MarkedSnapshot {
            // The neighbour returns, and a broker that has all promises is away in its place.
            self.resume(self.brokers[(at + 1) % self.brokers.len()].number());
            self.pause((at + 2) % self.brokers.len(), AWAY);
        }
        if replaced == Replaced::Backup { Replacement::Restored(self.brokers[at].broker) } else { Replacement::Done }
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
        machine.disk = disk;
        machine.cluster_id = None;
        if let Some(key) = machine.key.take() {
            self.gone.insert(key);
            self.ghosts.values_mut().for_each(|ghost| drop(ghost.held.remove(&key)));
        }
        machine.mirrors.values_mut().for_each(|mirror| *mirror = Mirror::default());
        machine.reopened.clear();
        machine.opened_in.clear();
        machine.unflushable.clear();
        machine.missed_starts.clear();
        machine.disk_fault = false;
        machine.earlier_disk_fault = false;
    }
}

/// The process on `directory` and its last WAL heartbeat, as the write-ahead log on `disk` has them.
fn last_wal_heartbeat(disk: &SimDisk, directory: DirectoryId) -> Option<(Incarnation, u32)> {
    let contents = Wal::inspect(disk, Path::new(WAL_DIR)).ok()?;
    let start = contents.starts.last().filter(|start| start.directory == directory).map(|start| (start.incarnation, 0));
    contents
        .wal_heartbeats
        .get(&directory)
        .map(|wal_heartbeat| (wal_heartbeat.incarnation, wal_heartbeat.count))
        .max(start)
}
