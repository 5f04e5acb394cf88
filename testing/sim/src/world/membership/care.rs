//! After the faults, the simulated operator repairs the cluster as the manual describes, until it has fully recovered.

use millrace_metadata::membership::{Feature, MembershipCommand, Operation, OperationKind};
use millrace_metadata::{CONSUMER_OFFSETS, Image, acceptor_count};
use millrace_types::BrokerId;

use crate::broker::{Entry, Process};
use crate::options::Ending;
use crate::world::machine::{Duty, Machine};
use crate::world::{Phase, World};

/// How often the simulated operator inspects the cluster, in microseconds.
const CARE: u64 = 100_000;

impl World {
    /// Lets the simulated operator take the next step of repairing the cluster, if one is needed.
    pub(in crate::world) fn care(&mut self) {
        if self.options.membership.is_none() || self.phase == Phase::Safety || self.micros() < self.operator.next_care {
            return;
        }
        self.operator.next_care = self.micros() + CARE;
        // Switch off removed brokers during the setup too. If a broker starts slowly, the cluster may declare it lost
        // and remove it.
        self.retire_removed();
        let Some(image) = self.newest.clone().filter(|_| self.phase != Phase::Setup) else {
            return self.wipe_abandoned();
        };
        self.expel_intruders();
        self.renew_seeds(&image);
        let has_had_clone = self.operator.changes.intruders > 0;
        for at in
            self.members_where(|machine| has_had_clone && machine.process.as_deref().is_some_and(Process::is_cloned))
        {
            self.crash(at, false);
        }
        for at in self.members_where(|machine| !machine.is_upgraded) {
            self.change_release(at, true);
        }
        if self.awaits_answer() || self.members().any(|machine| !machine.is_upgraded) {
            return;
        }
        // A lost broker of the old release prevents the finalization, so the operator removes it first if it can.
        let lost = self.lost(&image);
        if self.is_upgrading(&image) && (lost.is_empty() || !image.membership().supports(Feature::Operations)) {
            return self.submit(MembershipCommand::Finalize);
        }
        let operations = &image.membership().operations;
        if let Some(operation) = operations.values().find(|operation| self.is_over(&image, operation, &lost)) {
            return self.submit(MembershipCommand::Cancel(operation.number));
        }
        match lost.first() {
            Some(lost) => self.replace_lost(&image, *lost),
            None if self.lacks_brokers_for_groups(&image) => {
                self.spare().into_iter().for_each(|at| self.enlist(at, Duty::Member, None));
            }
            // The cluster must not shrink again before the group's members have had their topic created.
            None if operations.is_empty() && self.awaits_offsets_topic(&image) => {}
            None if operations.is_empty() => self.pursue_ending(&image),
            None => self.add_receiver(&image),
        }
    }

    /// Whether the run has a consumer group, and `__consumer_offsets` does not exist yet.
    fn awaits_offsets_topic(&self, image: &Image) -> bool {
        self.options.clients[3] > 0 && image.topic(CONSUMER_OFFSETS).is_none()
    }

    /// Whether a group waits for `__consumer_offsets`, which has more replicas than there are brokers. A single broker
    /// creates it with one replica.
    fn lacks_brokers_for_groups(&self, image: &Image) -> bool {
        let staying = self.members_where(|machine| !image.membership().is_leaving(machine.broker)).len();
        let needed = usize::try_from(image.defaults().offsets_topic_replication_factor).unwrap_or(0);
        self.awaits_offsets_topic(image) && (2..needed).contains(&staying)
    }

    /// Adds a broker if too few would remain to take the replicas of the leaving brokers.
    ///
    /// This happens if a decommission was going to move replicas to an empty broker, and the operator has since
    /// unregistered the empty broker.
    fn add_receiver(&mut self, image: &Image) {
        let permits = |one: &Operation| matches!(one.kind, OperationKind::Decommission { reduce_replicas: true, .. });
        let may_reduce = image.membership().operations.values().any(permits);
        let topics = image.topics().filter(|topic| !topic.internal && !may_reduce);
        let needed =
            topics.flat_map(|topic| &topic.partitions).map(|one| one.target_replicas().len()).fold(1, usize::max);
        if self.members_where(|machine| !image.membership().is_leaving(machine.broker)).len() < needed {
            self.spare().into_iter().for_each(|at| self.enlist(at, Duty::Member, None));
        }
    }

    /// Wipes the brokers that joined a cluster whose founder lost its disk before the cluster opened (membership,
    /// section 6).
    fn wipe_abandoned(&mut self) {
        let Some(abandoned) = self.operator.abandoned.clone() else { return };
        for at in self.members_where(|machine| machine.cluster_id.as_ref() == Some(&abandoned)) {
            self.wipe_as_founder(at);
        }
    }

    /// Restarts an unregistered broker with new `--join` addresses if none of its current ones leads to a registered
    /// broker.
    fn renew_seeds(&mut self, image: &Image) {
        let is_registered = |machine: &Machine| machine.key.is_some_and(|key| image.broker(key.broker).is_some());
        for at in self.members_where(|machine| !is_registered(machine)) {
            let Entry::Join { seeds, id } = self.brokers[at].entry.clone() else { continue };
            if self.members_where(|machine| is_registered(machine) && seeds.contains(&machine.peer)).is_empty() {
                self.brokers[at].entry = Entry::Join { seeds: self.draw_seeds(), id };
                self.crash(at, false);
            }
        }
    }

    /// Whether `operation` is a drain whose broker is fully drained or is in `lost`. A drain never ends by itself, so
    /// the operator must cancel it.
    fn is_over(&self, image: &Image, operation: &Operation, lost: &[BrokerId]) -> bool {
        let OperationKind::Drain { broker } = operation.kind else { return false };
        lost.contains(&broker) || self.is_drained(image, broker)
    }

    /// Whether `broker` leads no partition that another broker could lead.
    fn is_drained(&self, image: &Image, broker: BrokerId) -> bool {
        let Some(process) = self.place_of(broker).and_then(|at| self.brokers[at].process.as_deref()) else {
            return false;
        };
        let could_lead = |id: &BrokerId| image.membership().operation_of(*id).is_none() && self.place_of(*id).is_some();
        process.views().filter(|view| view.leader_epoch().is_some()).all(|view| {
            let topic = image.topic_by_id(view.partition.topic);
            let assignment = topic.and_then(|topic| topic.assignment(view.partition.partition));
            assignment.is_none_or(|assignment| !assignment.replicas.iter().any(could_lead))
        })
    }

    /// Takes the next step to replace the broker `lost`. First adds a broker if too few would remain for some
    /// partition. Then begins to remove `lost`, unless the cluster will do that by itself.
    fn replace_lost(&mut self, image: &Image, lost: BrokerId) {
        let staying = self.members_where(|machine| !image.membership().is_leaving(machine.broker));
        let assignments = image.topics().flat_map(|topic| &topic.partitions);
        if staying.len() < assignments.map(|assignment| assignment.target_hosts().count()).fold(3, usize::max) {
            // Without a spare machine, a leaving broker must stay: its moves may wait for the lost one.
            let stays = |one: &&Operation| one.kind.leaving().is_some_and(|id| self.place_of(id).is_some());
            let leaving = image.membership().operations.values().find(stays).map(|one| one.number);
            return match (self.spare(), leaving) {
                (Some(at), _) => self.enlist(at, Duty::Member, None),
                (None, Some(number)) => self.submit(MembershipCommand::Cancel(number)),
                (None, None) => {}
            };
        }
        let is_registered = |machine: &Machine| image.broker(machine.broker).is_some();
        if image.membership().is_leaving(lost) || !self.members().all(is_registered) || self.heals_itself(image) {
            return;
        }
        let new = self.draw(&staying).map_or(lost, |at| self.brokers[at].broker);
        let kinds = [
            OperationKind::Replace { old: lost, new },
            OperationKind::Decommission { broker: lost, reduce_replicas: false },
        ];
        let kind = self.fault_rng.pick(&kinds);
        self.begin_operation(kind);
    }

    /// Whether the cluster is certain to replace a single lost broker by itself (membership P6).
    ///
    /// In runs with racks, automatic replacement depends on the lost broker's rack, and is not certain. This function
    /// then returns `false`, and the operator replaces the broker.
    fn heals_itself(&self, image: &Image) -> bool {
        let has_timeout = self.options.membership.as_ref().is_some_and(|one| one.lost_timeout.is_some());
        has_timeout && self.options.cluster.racks == 0 && image.brokers().len() > 3
    }

    /// Takes the next step towards the run's `Ending`: shrinking the cluster to one broker, or replacing its first
    /// brokers.
    fn pursue_ending(&mut self, image: &Image) {
        let leaving = self.leaving_at_the_end(image);
        let Some(broker) = self.draw(&leaving) else { return };
        if self.options.membership.as_ref().is_some_and(|membership| membership.ending == Ending::Shrink) {
            return self.begin_operation(OperationKind::Decommission { broker, reduce_replicas: true });
        }
        let is_empty = |id: &BrokerId| {
            image.topics().all(|topic| topic.partitions_on(*id).chain(topic.witnessed_on(*id)).next().is_none())
        };
        let new = image.brokers().keys().copied().filter(|id| !leaving.contains(id)).find(is_empty);
        let are_registered = self.members().all(|machine| image.broker(machine.broker).is_some());
        match (new, self.spare()) {
            (Some(new), _) => self.begin_operation(OperationKind::Replace { old: broker, new }),
            (None, Some(at)) if are_registered => self.enlist(at, Duty::Member, None),
            (None, None) => self.begin_operation(OperationKind::Decommission { broker, reduce_replicas: false }),
            (None, Some(_)) => {}
        }
    }

    /// The brokers that may be removed next to reach the run's `Ending`. Empty once it is reached.
    fn leaving_at_the_end(&self, image: &Image) -> Vec<BrokerId> {
        let Some(membership) = &self.options.membership else { return Vec::new() };
        let leaves = |id: &BrokerId| match membership.ending {
            Ending::Stay => false,
            Ending::Shrink => image.brokers().len() > 1,
            Ending::Renew => usize::try_from(id.0).is_ok_and(|id| id <= membership.first),
        };
        image.brokers().keys().copied().filter(leaves).collect()
    }

    /// Describes the first change of membership that has not ended.
    pub(in crate::world) fn unsettled_membership(&self) -> Option<String> {
        let image = self.newest.as_deref().filter(|_| self.options.membership.is_some())?;
        let membership = image.membership();
        let acceptors = image.acceptors();
        if let Some(operation) = membership.operations.values().next() {
            return Some(format!("{operation:?} has not ended: {:?}", self.progress_of(operation.number)));
        }
        let is_registered = |id, directory| image.broker(id).is_some_and(|broker| broker.directory == directory);
        let has_acceptors = acceptors.len() == acceptor_count(image.brokers().len())
            && acceptors.iter().all(|acceptor| is_registered(acceptor.broker, acceptor.directory));
        let factor = self.options.cluster.offsets_replicas;
        let mut offsets = image.topic(CONSUMER_OFFSETS).into_iter().flat_map(|topic| &topic.partitions);
        let is_short = image.brokers().len() >= factor && offsets.any(|known| known.replicas.len() < factor);
        let mut processes = self.members().filter_map(|machine| machine.process.as_deref());
        let causes = [
            (self.is_upgrading(image), "the upgrade is not finalized"),
            (!self.lost(image).is_empty(), "a lost broker is registered"),
            (!membership.admitted.is_empty(), "an admitted broker has neither registered nor been forgotten"),
            (!has_acceptors, "the acceptors do not suit the brokers"),
            (is_short, "__consumer_offsets has too few replicas"),
            (!self.leaving_at_the_end(image).is_empty(), "brokers have yet to leave"),
            (self.has_intruder() || self.awaits_answer(), "the operator is busy"),
            (processes.any(Process::has_incomplete_session), "a session lacks a connection"),
            (self.gossip_waits().next().is_some(), "gossip differs from the members"),
        ];
        let (_, cause) = causes.into_iter().find(|(holds, _)| *holds)?;
        Some(format!("{cause}: brokers {:?}, acceptors {acceptors:?}", image.brokers().keys()))
    }
}
