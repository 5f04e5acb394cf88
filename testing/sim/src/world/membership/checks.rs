//! Runs the checkers of cluster membership, after each change of the metadata and also periodically.

use millrace_cluster::{Liveness, Progress};
use millrace_metadata::membership::{Ended, Feature, OperationKind};
use millrace_metadata::{Command, ConfigOperation, ConfigResource, Image, ResourceChange, SetConfigs, Topic};
use millrace_raft::ReplicaKey;
use millrace_types::{Offset, TopicPartition};

use crate::ghost::{Ghost, Mirror};
use crate::invariant::in_sync::{self, Found};
use crate::invariant::progress::Wait;
use crate::invariant::{limits, removed};
use crate::world::machine::{Duty, Machine};
use crate::world::{Phase, World};

impl World {
    /// Checks the cluster id and broker id with which the broker on machine `at` has just started.
    pub(in crate::world) fn watch_binding(&mut self, at: usize) {
        let machine = &self.brokers[at];
        let (Some(key), Some(cluster)) = (machine.key, &machine.cluster_id) else { return };
        if self.options.membership.is_none() {
            return;
        }
        let has_node_id = machine.entry.node_id().is_some();
        self.history.check(self.operator.bindings.started(key.directory, cluster, key.broker, has_node_id));
        for other in self.brokers.iter_mut().filter(|other| other.key.is_some_and(|own| own != key)) {
            other.missed_starts.entry(key.broker).or_insert(1);
        }
    }

    /// Checks the change of the metadata from `before` to `image`, the newest state that any broker has applied.
    pub(in crate::world) fn watch_membership(&mut self, before: Option<&Image>, image: &Image) {
        let Some(before) = before.filter(|_| self.options.membership.is_some()) else { return };
        let membership = image.membership();
        let brokers = image.brokers().keys();
        let acceptors: Vec<i32> = image.acceptors().iter().map(|acceptor| acceptor.broker.0).collect();
        let epoch = image.epoch();
        let admitted = membership.admitted.keys();
        let operations = membership.operations.values();
        self.trace.line(
            self.now.instant.as_micros(),
            format_args!("epoch {epoch}: {brokers:?}, acceptors {acceptors:?}, admitted {admitted:?}, {operations:?}"),
        );
        self.count_changes(before, image);
        self.watch_intruders(image);
        self.fill_receivers(image);
        let was_disturbed = !self.options.faults.is_calm() || self.operator.changes.destroyed > 0;
        for operation in membership.operations.range(before.membership().last_operation + 1..).map(|(_, one)| one) {
            self.history.check(limits::check_heal(image, operation, was_disturbed));
        }
        let now = self.micros();
        self.history.check(self.operator.move_ages.check(image, now));
        self.watch_moves();
        let found = std::mem::take(&mut self.operator.found);
        for topic in image.topics().filter(|topic| topic.is_reassigned()) {
            for number in 0..topic.partition_count() {
                let known = found.get(&TopicPartition::new(topic.id, number)).copied();
                self.note_move(before, image, topic, number, known);
            }
        }
    }

    fn count_changes(&mut self, before: &Image, image: &Image) {
        let changes = &mut self.operator.changes;
        let membership = image.membership();
        changes.joins += image.brokers().keys().filter(|id| before.broker(**id).is_none()).count() as u64;
        changes.removals += before.brokers().keys().filter(|id| image.broker(**id).is_none()).count() as u64;
        changes.acceptors += u64::from(before.acceptors() != image.acceptors());
        for ended in membership.ended.iter().filter(|ended| !before.membership().ended.contains(ended)) {
            match (ended.ended, ended.operation.kind) {
                (Ended::Cancelled, _) => changes.cancelled += 1,
                (Ended::Done, OperationKind::Heal { .. }) => changes.healed += 1,
                (Ended::Done, _) => changes.operations += 1,
            }
        }
    }

    /// Checks a partition's reassignment if an operation has begun it since `before`, and records how many voters are
    /// in sync at that point (I27).
    ///
    /// If the reassignment began earlier, `known` is the state that was recorded then, and is kept unchanged.
    fn note_move(&mut self, before: &Image, image: &Image, topic: &Topic, number: i32, known: Option<Found>) {
        let partition = TopicPartition::new(topic.id, number);
        let Some(assignment) = topic.assignment(number) else { return };
        let Some((epoch, operation)) = assignment.reassignment.as_ref().and_then(|it| Some((it.epoch, it.operation?)))
        else {
            return;
        };
        if epoch <= before.epoch() {
            return self.operator.found.extend(known.map(|found| (partition, found)));
        }
        // The previous assignment is known only if `before` is the epoch directly before `image`. If not, skip the
        // check.
        let previous = before.topic_by_id(topic.id).filter(|_| before.epoch() + 1 == image.epoch());
        let previous = previous.and_then(|topic| topic.assignment(number));
        if let (Some(operation), Some(previous)) = (image.membership().operations.get(&operation), previous) {
            let target = assignment.target_replicas();
            self.judge("in_sync", partition, in_sync::check_target(image, topic, previous, target, operation.kind));
        }
        // Do not count copies if a replica can lose records through a power loss or corruption. The checker would
        // wrongly attribute that loss to the reassignment.
        let keeps_records = self.is_durable(partition) && self.options.cluster.corrupt_machine.is_none();
        let Some(ghost) = self.ghosts.get(&partition).filter(|_| keeps_records || self.options.faults.is_calm()) else {
            return;
        };
        let high_watermark = ghost.passed.last_key_value().map_or(0, |(_, (batch, _))| batch.last + 1);
        let ends = self.ends_of_voters(partition, high_watermark);
        let surplus = ends.len().saturating_sub(assignment.target_replicas().len());
        let copies = in_sync::copies(&ends, high_watermark).saturating_sub(surplus);
        self.operator.found.insert(partition, Found { epoch, high_watermark, copies });
    }

    /// The replicas that have lost their vote early, in a move to the broker of the partition's witness.
    pub(in crate::world) fn early_leavers(&self, partition: TopicPartition) -> Vec<ReplicaKey> {
        let topic = self.newest.as_deref().and_then(|image| image.topic_by_id(partition.topic));
        let assignment = topic.and_then(|topic| topic.assignment(partition.partition));
        let members = self.ghosts.get(&partition).and_then(|ghost| ghost.newest.as_ref());
        let Some((assignment, members)) = assignment.zip(members) else { return Vec::new() };
        let is_short = assignment.witness.is_some_and(|id| assignment.has_replica(id))
            && members.data_voters().count() < assignment.replicas.len().min(assignment.target_replicas().len());
        let has_left = |key: &ReplicaKey| assignment.replicas.contains(&key.broker) && !members.is_data_voter(*key);
        self.members().filter_map(|machine| machine.key).filter(|key| is_short && has_left(key)).collect()
    }

    /// For each data voter of the newest configuration, the offset up to which it has acknowledged the leader's log.
    /// A voter whose disk is destroyed has -1.
    fn ends_of_voters(&self, partition: TopicPartition, high_watermark: Offset) -> Vec<Offset> {
        let Some(ghost) = self.ghosts.get(&partition) else { return Vec::new() };
        let mirror = |key| self.members().find(|machine| machine.key == Some(key))?.mirrors.get(&partition);
        let voters = ghost.newest.iter().flat_map(|members| members.data_voters());
        // Only a fault lets a replica leave early, so it was not in sync. It must keep its log until the move ends.
        let voters = voters.chain(self.early_leavers(partition).into_iter().filter(|_| !self.options.faults.is_calm()));
        let end = |key| mirror(key).map_or(0, |mirror| acknowledged(ghost, mirror, high_watermark));
        voters.map(|key| if self.gone.contains(&key) { -1 } else { end(key) }).collect()
    }

    fn watch_moves(&mut self) {
        for (partition, found) in self.operator.found.clone() {
            if self.newest.as_ref().is_some_and(|image| image.topic_by_id(partition.topic).is_some()) {
                let result = in_sync::check(found, &self.ends_of_voters(partition, found.high_watermark));
                self.judge("in_sync", partition, result);
            }
        }
    }

    /// The periodic checks.
    pub(in crate::world) fn check_membership(&mut self) {
        let Some(image) = self.newest.clone().filter(|_| self.options.membership.is_some()) else { return };
        self.watch_moves();
        self.history.check(removed::check(&image, &self.ghosts));
        if !matches!(self.phase, Phase::Healing | Phase::Comparison) {
            return;
        }
        let now = self.micros();
        let mut waits: Vec<(Wait, String)> = self.gossip_waits().collect();
        waits.extend(self.members_where(|_| true).into_iter().flat_map(|at| self.machine_waits(at, &image)));
        waits.extend(self.operator.probes.iter().map(|token| (Wait::Decision(*token), "a command waits".to_owned())));
        for operation in image.membership().operations.values() {
            let number = operation.number;
            let moved = operation.moved;
            let progress = self.progress_of(number);
            if progress.as_ref().is_none_or(|progress| progress.waits_for.is_none()) {
                waits.push((Wait::SilentOperation(number, moved), format!("{operation:?} stalls with {progress:?}")));
            }
        }
        self.history.check(self.operator.waits.check(now, waits));
    }

    /// Lists what the broker on machine `at` still waits for: its admission to the cluster (L5), or the newest entries
    /// of the metadata log (L3).
    fn machine_waits(&self, at: usize, newest: &Image) -> Vec<(Wait, String)> {
        let machine = &self.brokers[at];
        if machine.key.is_none() {
            let cause = machine.unformatted.as_ref().and_then(super::Unformatted::waits_for);
            let text = format!("the unformatted broker {} has not joined, and waits for {cause:?}", machine.peer);
            let silent = cause.is_none().then(|| (Wait::SilentJoin(at), text.clone()));
            return silent.into_iter().chain([(Wait::Join(at), text)]).collect();
        }
        let applied = machine.image.as_deref().map_or(0, Image::epoch);
        let epoch = self.operator.waits.epoch_of(at).filter(|epoch| applied < *epoch).unwrap_or_else(|| newest.epoch());
        let text = || format!("broker {} has applied epoch {applied} of {epoch}", machine.broker);
        (applied < epoch).then(|| (Wait::Epoch(at, epoch), text())).into_iter().collect()
    }

    /// Lists each member whose gossip state shows some other member as not alive (liveness rule L7). The list is empty
    /// until all members have sessions with each other.
    pub(super) fn gossip_waits(&self) -> impl Iterator<Item = (Wait, String)> + '_ {
        let gossips = |machine: &Machine| {
            machine.process.as_deref().is_some_and(|one| one.image().membership().supports(Feature::Gossip))
        };
        let is_due = self.members().all(gossips) && self.is_meshed();
        let members =
            self.brokers.iter().enumerate().filter(move |(_, machine)| is_due && machine.duty == Duty::Member);
        members.filter_map(|(at, machine)| {
            let observed = machine.process.as_deref()?.directory().observed();
            let mut others = self.members().map(|other| other.broker).filter(|id| *id != machine.broker);
            let other = others.find(|id| observed.gossip(*id).is_none_or(|seen| seen.liveness != Liveness::Alive))?;
            Some((Wait::Gossip(at), format!("broker {} sees {other} as {:?}", machine.broker, observed.gossip(other))))
        })
    }

    /// The progress of operation `number`, according to the first member that has a progress report for it.
    pub(super) fn progress_of(&self, number: u64) -> Option<Progress> {
        self.members().find_map(|machine| machine.process.as_deref()?.directory().observed().progress(number))
    }

    /// After the cluster has recovered, submits a configuration change through up to eight brokers at once. Each
    /// command must be answered in time (L2).
    pub(in crate::world) fn probe_decisions(&mut self) {
        let members = self.members_where(|_| self.options.membership.is_some());
        for at in members.into_iter().take(8) {
            let value = ("consumer.session.timeout.ms".to_owned(), Some("50000".to_owned()));
            let resource = ConfigResource::Group(format!("probe-{at}"));
            let resources = vec![ResourceChange { resource, operation: ConfigOperation::Replace(vec![value]) }];
            let token = self.submit_at(at, Command::SetConfigs(SetConfigs { resources, validate_only: false }));
            self.operator.probes.insert(token);
        }
    }
}

/// The offset up to which the replica with the log `mirror` has acknowledged records. Returns 0 if the replica's last
/// batch below `high_watermark` is missing or is not the committed one.
fn acknowledged(ghost: &Ghost, mirror: &Mirror, high_watermark: Offset) -> Offset {
    let last = ghost.passed.range(..high_watermark).next_back().map(|(base, (batch, _))| (*base, *batch));
    if mirror.start >= high_watermark {
        return mirror.start;
    }
    if mirror.holding(high_watermark - 1) == last { mirror.acknowledged } else { 0 }
}
