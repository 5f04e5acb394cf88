//! Intruders, which are brokers that the cluster must refuse: a clone that runs on a copy of a member's disk, and a new
//! broker that asks for a member's id.
//!
//! A peer can detect a clone only if the original broker has restarted since the copy was taken, and the peer has met
//! that new process. So the clone starts only when all brokers have met the original's current process. For the same
//! reason, no broker joins while the clone runs.
//!
//! The simulator keeps clients away from the clone. The copy may date from a time when the original was the only
//! broker, and such a clone would serve clients on its own.

use millrace_metadata::Image;
use millrace_storage::CrashKind;
use millrace_types::BrokerId;

use crate::options::Action;
use crate::world::machine::Duty;
use crate::world::{Phase, World};

impl World {
    /// Copies the disk of machine `at` just before a start, if this run has clones.
    pub(in crate::world) fn copy_for_clone(&mut self, at: usize) {
        let has_clones = self.options.membership.as_ref().is_some_and(|one| one.actions.contains(&Action::Clone));
        let machine = &self.brokers[at];
        if let Some(key) = machine.key.filter(|_| has_clones && self.phase == Phase::Safety) {
            self.operator.copy.get_or_insert_with(|| (key, machine.disk.crash(CrashKind::Process)));
        }
    }

    pub(super) fn has_intruder(&self) -> bool {
        self.brokers.iter().any(|machine| machine.duty == Duty::Intruder)
    }

    pub(super) fn expel_intruders(&mut self) {
        for at in 0..self.brokers.len() {
            if self.brokers[at].duty == Duty::Intruder {
                self.retire(at);
            }
        }
    }

    /// Starts a spare machine on the copied disk.
    pub(super) fn start_clone(&mut self) {
        let Some(key) = self.operator.copy.as_ref().map(|(key, _)| *key) else { return };
        let Some(original) = self.members_where(|machine| machine.key == Some(key)).pop() else {
            self.operator.copy = None;
            return;
        };
        let is_settled = self.members().all(|machine| machine.key.is_some() && machine.is_upgraded);
        let Some(at) = self.spare().filter(|_| is_settled && self.is_known_to_all(original)) else { return };
        let Some((_, disk)) = self.operator.copy.take() else { return };
        self.brokers[at].disk = disk;
        self.brokers[at].broker = key.broker;
        self.operator.changes.intruders += 1;
        self.enlist_with(at, Duty::Intruder, self.brokers[original].entry.clone());
    }

    /// Starts a new broker that asks for the `node.id` of a running member. Does so only while all members are
    /// connected.
    pub(super) fn start_usurper(&mut self, image: &Image) {
        let brokers: Vec<BrokerId> = image.brokers().keys().copied().collect();
        if let (true, Some(at), Some(id)) = (self.is_meshed(), self.spare(), self.draw(&brokers)) {
            self.operator.changes.intruders += 1;
            self.enlist(at, Duty::Intruder, Some(id));
        }
    }

    /// Checks that a new session of machine `at` with `peer` is not with a clone (I18).
    pub(in crate::world) fn watch_session(&mut self, at: usize, peer: BrokerId) {
        let is_cloned = self.brokers.iter().any(|machine| machine.duty == Duty::Intruder && machine.broker == peer);
        if is_cloned && !self.place_of(peer).is_some_and(|original| self.wires.connects(at, original)) {
            let text = format!("broker {} has a session with a clone of {peer}", self.brokers[at].broker);
            self.history.violated("fence", text);
        }
    }

    /// Checks that the metadata log has not given a member's broker id to an intruder (I25).
    pub(super) fn watch_intruders(&mut self, image: &Image) {
        for machine in self.brokers.iter().filter(|machine| machine.duty == Duty::Intruder) {
            let is_intruder = |id: &BrokerId| match (image.broker(*id), image.membership().admitted.get(id)) {
                (_, Some(admission)) => admission.peer == machine.peer && machine.entry.node_id() == Some(*id),
                (Some(broker), None) => broker.peer.as_ref() == Some(&machine.peer) && machine.broker == *id,
                (None, None) => false,
            };
            if let Some(id) = image.brokers().keys().copied().find(is_intruder) {
                self.history.violated("bound", format!("{} has got the id of the running broker {id}", machine.peer));
            }
        }
    }
}
