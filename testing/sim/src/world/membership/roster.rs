//! Puts machines into service and takes them out of it.

use std::collections::BTreeSet;

use millrace_metadata::{Image, PeerAddress};
use millrace_storage::SimDisk;
use millrace_types::BrokerId;

use crate::broker::{Entry, Happening};
use crate::options::Origin;
use crate::world::World;
use crate::world::machine::{Duty, Machine, NO_BROKER};

impl World {
    /// Decides how the first brokers start. The other machines are spare.
    pub(in crate::world) fn prepare_roster(&mut self) {
        let Some(membership) = &self.options.membership else { return };
        let first = membership.first;
        let origin = membership.origin;
        let peers: Vec<PeerAddress> = self.brokers[..first].iter().map(|machine| machine.peer.clone()).collect();
        let is_ring = self.fault_rng.chance(30);
        let has_file = matches!(origin, Origin::File | Origin::OldRelease);
        self.cluster.brokers.truncate(if has_file { first } else { 0 });
        for (at, machine) in self.brokers.iter_mut().enumerate() {
            machine.is_upgraded = origin != Origin::OldRelease || at >= first;
            machine.entry = match origin {
                Origin::File | Origin::OldRelease => Entry::File,
                Origin::Alone if at == 0 => Entry::Alone,
                Origin::Alone => Entry::Join { seeds: peers[..1].to_vec(), id: None },
                Origin::Seeds if is_ring => Entry::Join { seeds: vec![peers[(at + 1) % first].clone()], id: None },
                Origin::Seeds => Entry::Join { seeds: peers.clone(), id: None },
            };
            if at >= first {
                machine.duty = Duty::Spare;
                machine.off = true;
            }
            if at >= first || matches!(machine.entry, Entry::Join { .. }) {
                machine.broker = NO_BROKER;
            }
        }
    }

    /// The indexes of the machines that belong to the cluster or try to join it, and satisfy `wanted`.
    pub(in crate::world) fn members_where(&self, wanted: impl Fn(&Machine) -> bool) -> Vec<usize> {
        let is_wanted = |at: &usize| self.brokers[*at].duty == Duty::Member && wanted(&self.brokers[*at]);
        (0..self.brokers.len()).filter(is_wanted).collect()
    }

    /// Draws a spare machine.
    pub(super) fn spare(&mut self) -> Option<usize> {
        let spare: Vec<usize> = (0..self.brokers.len()).filter(|at| self.brokers[*at].duty == Duty::Spare).collect();
        self.draw(&spare)
    }

    /// Draws the `--join` addresses of a new broker. They all belong to brokers that are already in the cluster, so
    /// that new brokers never found a cluster of their own.
    pub(super) fn draw_seeds(&mut self) -> Vec<PeerAddress> {
        let bound = self.members_where(|machine| machine.key.is_some());
        let chosen: BTreeSet<usize> = (0..self.fault_rng.between(1, 3)).filter_map(|_| self.draw(&bound)).collect();
        chosen.into_iter().map(|at| self.brokers[at].peer.clone()).collect()
    }

    /// Starts a new broker on the spare machine `at`. If `id` is set, the broker asks for it as its `node.id`.
    pub(super) fn enlist(&mut self, at: usize, duty: Duty, id: Option<BrokerId>) {
        let seeds = self.draw_seeds();
        self.enlist_with(at, duty, Entry::Join { seeds, id });
    }

    pub(super) fn enlist_with(&mut self, at: usize, duty: Duty, entry: Entry) {
        self.trace.line(self.micros(), format_args!("machine {} is a {duty:?}: {entry:?}", at + 1));
        let machine = &mut self.brokers[at];
        machine.duty = duty;
        machine.entry = entry;
        machine.is_upgraded = true;
        let delay = self.fault_rng.between(1, 50_000);
        self.after(delay, Happening::Start(at));
    }

    /// Switches machine `at` off, and destroys its disk.
    pub(super) fn retire(&mut self, at: usize) {
        let broker = self.brokers[at].broker;
        let duty = self.brokers[at].duty;
        let disk = SimDisk::new(self.fault_rng.number(), self.plan.clone());
        self.swap(at, disk);
        let machine = &mut self.brokers[at];
        machine.duty = Duty::Spare;
        machine.broker = NO_BROKER;
        machine.off = true;
        machine.image = None;
        machine.power_armed = false;
        machine.disk_hangs_until = 0;
        machine.corrupted.clear();
        machine.segment_copies.clear();
        if duty == Duty::Member {
            self.brokers.iter_mut().for_each(|other| other.missed_starts.retain(|id, _| *id != broker));
        }
    }

    /// Switches off the brokers that the cluster has removed.
    pub(super) fn retire_removed(&mut self) {
        let Some(image) = self.newest.clone() else { return };
        let is_removed =
            |machine: &Machine| machine.key.is_some_and(|key| image.membership().has_removed(key.directory));
        for at in self.members_where(is_removed) {
            self.retire(at);
        }
    }

    /// The registered brokers whose disks are destroyed, and whose ids no machine is about to take.
    pub(super) fn lost(&self, image: &Image) -> Vec<BrokerId> {
        let claims = |machine: &Machine, id: BrokerId| {
            machine.broker == id || matches!(machine.entry, Entry::Join { id: Some(wanted), .. } if wanted == id)
        };
        image.brokers().keys().copied().filter(|id| self.members_where(|one| claims(one, *id)).is_empty()).collect()
    }

    /// Whether all members have joined, are running, and have sessions with each other.
    pub(super) fn is_meshed(&self) -> bool {
        self.members().all(|machine| {
            let Some(process) = machine.process.as_deref() else { return false };
            self.members().all(|other| other.broker == machine.broker || process.has_session(other.broker))
        })
    }
}
