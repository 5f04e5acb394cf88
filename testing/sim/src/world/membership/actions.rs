//! The random actions of the fault phase: the operator's commands, and faults such as wiped, lost or cloned disks.

use millrace_metadata::membership::{FEATURE_LEVEL, Feature, MembershipCommand, OperationKind};
use millrace_metadata::{CONSUMER_OFFSETS, Command, Image, TRANSACTION_STATE};
use millrace_types::BrokerId;

use crate::broker::{Entry, Happening};
use crate::options::{Action, MembershipOptions, Origin};
use crate::world::machine::Duty;
use crate::world::{BEGIN, Phase, World};

/// The longest time between two faults while the first brokers form the cluster, in microseconds.
const FOUNDING_GAP: u64 = 300_000;

impl World {
    /// Takes the next action, and schedules the one after it.
    pub(in crate::world) fn act(&mut self) {
        let Some(membership) = &self.options.membership else { return };
        let gap = match self.phase {
            Phase::Setup => FOUNDING_GAP,
            Phase::Safety => 2_000 * membership.action_ms,
            Phase::Healing | Phase::Comparison | Phase::Done => return,
        };
        if self.phase == Phase::Safety {
            let action = self.fault_rng.pick(&membership.actions);
            self.operate(action);
        } else if self.is_founding_disturbed() {
            self.disturb_founding();
        }
        let delay = self.fault_rng.between(1, gap);
        self.after(delay, Happening::Action);
    }

    /// Whether faults are injected now, while the first brokers form the cluster.
    ///
    /// Such faults last for `founding_ms` from the start of the run. If join requests are lost, the cluster may be
    /// founded only after that time. So another period of `founding_ms` begins when the cluster is founded.
    pub(in crate::world) fn is_founding_disturbed(&self) -> bool {
        let length = self.options.membership.as_ref().map_or(0, |membership| membership.founding_ms);
        self.phase == Phase::Setup && self.micros() < BEGIN.max(self.operator.founded_at) + 1_000 * length
    }

    fn disturb_founding(&mut self) {
        let at = self.any_machine();
        let may_restart = self.brokers[at].may_restart() && self.brokers[at].number() > 0;
        match self.fault_rng.below(5) {
            0 if may_restart => self.crash(at, false),
            1 if may_restart => self.crash(at, true),
            2 => self.block_routes(at),
            3 => {
                let length = self.fault_rng.between(1_000, 1_000_000);
                self.pause(at, length);
            }
            _ => self.wipe_founder(at),
        }
    }

    /// Called when the broker on machine `at` founds the cluster on behalf of a group of new brokers. In some runs,
    /// cuts that broker off from the network at this moment.
    pub(super) fn cut_off_founder(&mut self, at: usize) {
        self.operator.founded_at = self.micros();
        if self.is_founding_disturbed() && self.fault_rng.chance(50) {
            self.block(|from, to| from == at || to == at, |rng| rng.between(1_000, 1_500_000));
        }
    }

    /// Wipes the disk of one of the brokers that found a cluster together, before the cluster opens (membership J8).
    ///
    /// The victim is the founder if no other broker has joined yet, and otherwise a broker that has not joined.
    fn wipe_founder(&mut self, at: usize) {
        let is_allowed = self.options.membership.as_ref().is_some_and(|membership| membership.origin == Origin::Seeds);
        let bound = self.members_where(|machine| machine.key.is_some());
        let at = if let [founder] = bound[..] { founder } else { at };
        // A run wipes at most one disk during the founding, and the founder's disk is preferred. So a broker that has
        // not joined is wiped with a chance of only 20%.
        let is_due = is_allowed && (bound == [at] || (!bound.contains(&at) && self.fault_rng.chance(20)));
        if !is_due || self.operator.has_wiped_founder {
            return;
        }
        self.operator.has_wiped_founder = true;
        self.operator.abandoned = self.brokers[at].cluster_id.clone();
        self.wipe_as_founder(at);
    }

    /// Starts one of the first brokers again with an empty disk and the same flags.
    pub(super) fn wipe_as_founder(&mut self, at: usize) {
        let entry = self.brokers[at].entry.clone();
        self.retire(at);
        self.enlist_with(at, Duty::Member, entry);
    }

    fn operate(&mut self, action: Action) {
        let Some(image) = self.newest.clone() else { return };
        if self.has_intruder() {
            // Take no action while an intruder (a broker that the cluster must refuse) runs. The intruder may run on a
            // copy of a member's disk, and a broker that joined now could not tell it from that member.
            if self.fault_rng.chance(50) {
                self.expel_intruders();
            }
            return;
        }
        if self.fault_rng.chance(50) {
            self.retire_removed();
        }
        let is_postponed = self.options.membership.as_ref().is_some_and(|own| own.postpones(action));
        if self.is_upgrading(&image) && (is_postponed || self.fault_rng.chance(80)) {
            return self.roll_upgrade();
        }
        self.trace.line(self.micros(), format_args!("action {action:?}"));
        match action {
            Action::Join => self.add_broker(),
            Action::Wipe | Action::Lose => self.destroy(action == Action::Wipe),
            Action::Clone => self.start_clone(),
            Action::Usurp => self.start_usurper(&image),
            Action::Isolate => self.isolate(),
            Action::Abandon => self.abandon(&image),
            Action::Readdress => self.readdress(&image),
            _ => self.command(action, &image),
        }
    }

    /// Submits the command for `action`, about random brokers. Many such commands are invalid, and are rightly refused.
    fn command(&mut self, action: Action, image: &Image) {
        let brokers: Vec<BrokerId> = image.brokers().keys().copied().collect();
        let (Some(broker), Some(other)) = (self.draw(&brokers), self.draw(&brokers)) else { return };
        // The logs of the coordinators are created only with all their replicas.
        let lacks_log = self.options.exactly_once.is_some()
            && [CONSUMER_OFFSETS, TRANSACTION_STATE].iter().any(|name| image.topic(name).is_none());
        let may_reduce = self.options.replicas_min() == 1 && self.options.moved_replicas_min() == 1 && !lacks_log;
        match action {
            Action::Drain => self.begin_operation(OperationKind::Drain { broker }),
            Action::Decommission => {
                let reduce_replicas = may_reduce && self.fault_rng.chance(60);
                self.begin_operation(OperationKind::Decommission { broker, reduce_replicas });
            }
            Action::Replace => {
                let newcomer = brokers.last().copied().filter(|_| self.fault_rng.chance(70));
                self.begin_operation(OperationKind::Replace { old: broker, new: newcomer.unwrap_or(other) });
            }
            Action::Rebalance => {
                let replicas = self.fault_rng.pick(&[None, None, Some(2), Some(3)]);
                // A run is seldom calm for as long as the trials take, so begin the automatic kind here too.
                let levels_itself = self.options.membership.as_ref().is_some_and(|own| own.levels_itself);
                self.begin_operation(match replicas {
                    None if levels_itself => OperationKind::AUTOMATIC_REBALANCE,
                    _ => OperationKind::Rebalance { replicas },
                });
            }
            Action::Cancel => {
                let numbers: Vec<u64> = image.membership().operations.keys().copied().collect();
                if let Some(number) = self.draw(&numbers) {
                    self.submit(MembershipCommand::Cancel(number));
                }
            }
            _ => self.submit(MembershipCommand::Forget(broker)),
        }
    }

    /// Starts a new broker on a spare machine. The last spare machine is not used: it is kept to replace a lost broker.
    fn add_broker(&mut self) {
        let spare = self.brokers.len() - self.members().count();
        if let Some(at) = self.spare().filter(|_| spare > 1) {
            self.enlist(at, Duty::Member, None);
        }
    }

    /// Destroys the disk of a random broker. If `returns` is set, the machine joins the cluster again with an empty
    /// disk, and in half of the cases asks for its old id.
    fn destroy(&mut self, returns: bool) {
        let at = self.any_machine();
        if !self.may_destroy() {
            return;
        }
        let id = self.brokers[at].key.map(|key| key.broker).filter(|_| self.fault_rng.chance(50));
        self.operator.changes.destroyed += 1;
        self.operator.found.clear();
        self.retire(at);
        if returns && self.fault_rng.chance(20) {
            // The broker lists only itself in `--join`, as the first pod of a Kubernetes StatefulSet often does. It
            // must not found a second cluster, but wait until a member contacts it (membership J5).
            self.enlist_with(at, Duty::Member, Entry::Join { seeds: vec![self.brokers[at].peer.clone()], id });
        } else if returns {
            self.enlist(at, Duty::Member, id);
        }
    }

    /// Cuts one or two machines off from all others, unless a route is blocked already.
    fn isolate(&mut self) {
        let first = self.any_machine();
        let other = self.any_machine();
        let group = [first, self.fault_rng.pick(&[first, other])];
        if self.wires.are_open() {
            self.block(
                |from, to| group.contains(&from) != group.contains(&to),
                |rng| rng.between(6_000_000, 12_000_000),
            );
        }
    }

    /// Cuts a broker off and decommissions it, if two others stay.
    fn abandon(&mut self, image: &Image) {
        let at = self.any_machine();
        let broker = self.brokers[at].broker;
        let others = self.members_where(|machine| {
            machine.broker != broker && machine.process.as_deref().is_some_and(|one| one.is_listening())
        });
        let is_due = self.wires.are_open() && image.staying_brokers().count().min(image.acceptors().len()) >= 3;
        if let Some(other) = self.draw(&others).filter(|_| is_due) {
            self.block(|from, to| from == at || to == at, |rng| rng.between(2_000_000, 5_000_000));
            let kind = OperationKind::Decommission { broker, reduce_replicas: true };
            self.submit_at(other, Command::Membership(MembershipCommand::Begin { kind, bytes_per_second: None }));
        }
    }

    /// Restarts a broker at a new peer address, which it must then announce (membership G7). Brokers that are listed in
    /// a cluster file keep their address.
    fn readdress(&mut self, image: &Image) {
        let at = self.any_machine();
        let machine = &self.brokers[at];
        let is_movable =
            !self.cluster.brokers.contains(&machine.broker) && machine.process.is_some() && machine.may_restart();
        // Move a broker only when all members know all current addresses. If all brokers moved before they learned of
        // each other's moves, they could find each other only through a `--join` address that never changes.
        let is_known = |image: &Image| {
            self.members().all(|one| image.broker(one.broker).is_some_and(|it| it.peer.as_ref() == Some(&one.peer)))
        };
        let are_known = self.members().all(|one| one.image.as_deref().is_some_and(is_known));
        if is_movable && are_known && image.membership().supports(Feature::DynamicMembership) {
            self.crash(at, false);
            self.brokers[at].peer.port += 1;
        }
    }

    /// Whether a member runs the old release, or the upgrade is not finalized.
    pub(super) fn is_upgrading(&self, image: &Image) -> bool {
        image.membership().feature_level < FEATURE_LEVEL || self.members().any(|machine| !machine.is_upgraded)
    }

    /// Restarts one broker with the other release, or tries to finalize the upgrade.
    fn roll_upgrade(&mut self) {
        let old = self.members_where(|machine| !machine.is_upgraded);
        if self.fault_rng.chance(20) || old.is_empty() {
            return self.submit(MembershipCommand::Finalize);
        }
        // A broker may be downgraded only while no finalization can be under way. That is certain as long as some
        // broker has never run this release.
        let is_certain = !self.members_where(|machine| !machine.is_upgraded && !machine.was_upgraded).is_empty();
        let upgraded = self.members_where(|machine| machine.is_upgraded && machine.entry == Entry::File);
        let has_downgrades = self.options.membership.as_ref().is_some_and(MembershipOptions::has_downgrades);
        let goes_back = has_downgrades && is_certain && self.fault_rng.chance(15);
        // Upgrade the last broker that never ran this release only after all downgraded brokers are upgraded again.
        // Otherwise the upgrade could be finalized while a broker is downgraded. A real broker of the previous release
        // would then stop (membership U6), but the simulated one would keep running.
        let set_back = self.members_where(|machine| !machine.is_upgraded && machine.was_upgraded);
        let next = if old.len() == set_back.len() + 1 && !set_back.is_empty() { &set_back } else { &old };
        if let Some(at) = self.draw(if goes_back { &upgraded } else { next }) {
            self.change_release(at, !goes_back);
        }
    }

    pub(super) fn change_release(&mut self, at: usize, is_upgraded: bool) {
        let machine = &mut self.brokers[at];
        if !machine.may_restart() || machine.paused.is_some() {
            return;
        }
        machine.is_upgraded = is_upgraded;
        machine.was_upgraded = true;
        let level = self.options.old_level();
        if is_upgraded && self.newest.as_ref().is_some_and(|image| image.membership().feature_level == level) {
            self.operator.changes.upgrades[usize::from(level)] += 1;
        }
        self.trace.line(self.micros(), format_args!("machine {} upgraded={is_upgraded}", at + 1));
        self.stop(at);
    }
}
