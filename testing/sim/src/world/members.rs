//! Checks the Raft configurations of partitions, their witnesses (voters without records), and the removal of replicas.

use std::path::Path;

use millrace_metadata::Topic;
use millrace_node::metadata_core;
use millrace_raft::{Raft, ReplicaKey, RoleKind, VoterRole};
use millrace_replica::ReplicaKind;
use millrace_storage::{Disk, TOPICS_DIR, parse_partition_dir};
use millrace_types::TopicPartition;

use super::World;
use super::machine::Machine;
use crate::broker::Process;
use crate::invariant::reassigned::{self, Held};
use crate::invariant::{configurations, deleted, spared, target, witness};

impl World {
    /// Checks the configuration of a replica or witness.
    pub(super) fn watch_members(&mut self, at: usize, partition: TopicPartition) {
        let Some(process) = &self.brokers[at].process else { return };
        let (key, Some(raft)) = (process.key(), process.consensus(partition)) else { return };
        let ghost = self.ghosts.entry(partition).or_default();
        // Ignore a replica whose disk was restored from an old copy. Its configuration is outdated, and the other
        // brokers refuse to talk to the broker that runs on that disk.
        if !self.gone.contains(&key) && ghost.holds(key, raft.configuration()) {
            let meet = configurations::check(ghost, &self.gone);
            self.judge("configurations", partition, meet);
            self.operator.changes.short += u64::from(!self.early_leavers(partition).is_empty());
        }
    }

    /// Checks that a partition's witness (a voter without records), if it has one, is not ahead of an in-sync replica.
    pub(super) fn watch_witness(&mut self, partition: TopicPartition) {
        if self.options.cluster.witnesses.is_empty() && !self.options.cluster.witness_any {
            return;
        }
        let Some(ghost) = self.ghosts.get(&partition) else { return };
        let Some(members) = &ghost.newest else { return };
        let Some(witness) = members.voters.iter().find(|voter| voter.role == VoterRole::Witness) else { return };
        let Some((_, witness)) = self.running(witness.key, partition) else { return };
        let status = witness.status();
        let keys = || members.data_voters().filter_map(|key| self.running(key, partition));
        let leads = |raft: &Raft| raft.role() == RoleKind::Leader && raft.epoch() == status.epoch;
        let leader = keys().map(|(_, raft)| raft).find(|raft| leads(raft));
        let mut found = vec![witness.check().map_err(|broken| format!("{} does not hold: {status:?}", broken.0))];
        if let Some(leader) = leader {
            let running = |key| self.running(key, partition);
            let is_intact = |(machine, _): &(&Machine, &Raft)| !machine.corrupted.contains(&partition);
            // Skip replicas on a disk restored from an old copy: they have lost records, and their votes are rejected.
            let kept = |key: &ReplicaKey| !self.gone.contains(key);
            let in_sync = leader.in_sync_full().into_iter().filter(kept).filter_map(running).filter(is_intact);
            let in_sync: Vec<_> = in_sync.map(|(_, raft)| (raft.me().key, raft.status())).collect();
            found.push(witness::check(ghost, &status, leader.me().key, &leader.status(), &in_sync));
        }
        for result in found {
            self.judge("witness", partition, result);
        }
    }

    /// Returns the machine and consensus state of a replica or witness, if it is running.
    fn running(&self, key: ReplicaKey, partition: TopicPartition) -> Option<(&Machine, &Raft)> {
        let machine = self.brokers.iter().find(|machine| machine.key == Some(key))?;
        Some((machine, machine.process.as_deref()?.consensus(partition)?))
    }

    /// Handles the removal of a replica from machine `at`, and checks that the removal was allowed. `retired` is `None`
    /// if the topic was deleted. The checkers forget the replica's log and acknowledgements, so that it starts afresh
    /// if it is added again.
    pub(super) fn removed(&mut self, at: usize, partition: TopicPartition, retired: Option<ReplicaKind>) {
        let own = self.brokers[at].process.as_deref().map(Process::durable_image).filter(|_| retired.is_none());
        if let Some((newest, own)) = self.newest.as_deref().zip(own) {
            let result = spared::check(newest, own, partition.topic);
            self.judge("spared", partition, result);
        }
        let machine = &mut self.brokers[at];
        machine.forget(partition);
        let image = machine.process.as_deref().map(Process::image);
        let is_there = retired.is_some() || image.is_some_and(|image| image.topic_by_id(partition.topic).is_some());
        self.retired += u64::from(retired.is_some());
        if let (true, Some(key)) = (is_there, machine.key) {
            let ghost = self.ghosts.entry(partition).or_default();
            ghost.former_acks.extend(ghost.acks.extract_if(.., |(_, replica), _| *replica == key));
            let result = deleted::check(ghost, key, retired.unwrap_or(ReplicaKind::Replica));
            self.judge("deleted", partition, result);
        }
    }

    /// Describes the first difference between the brokers and the metadata: an unregistered data directory, a
    /// configuration without the intended voters, an unfinished reassignment, or leftover data.
    pub(super) fn membership_mismatch(&self) -> Option<String> {
        self.brokers.iter().find_map(|machine| {
            let process = machine.process.as_deref()?;
            let key = process.key();
            let image = process.image();
            if image.broker(key.broker).is_none_or(|registered| registered.directory != key.directory) {
                return Some(format!("the directory of {key} is not registered"));
            }
            let membership_mismatch = image.topics().find_map(|topic| membership_mismatch(process, topic));
            membership_mismatch.or_else(|| reassigned::check(&image, key.broker, &held(machine, process)).err())
        })
    }
}

/// Describes the first replica of `topic` in `process` that is missing or has not reached its target configuration.
/// Returns `None` if all have.
fn membership_mismatch(process: &Process, topic: &Topic) -> Option<String> {
    let image = process.image();
    let broker = process.broker();
    topic.partitions_on(broker).chain(topic.witnessed_on(broker)).find_map(|partition: TopicPartition| {
        let target = metadata_core::target(topic, partition.partition, &image);
        let result = match process.consensus(partition) {
            Some(raft) => target::check(raft.configuration(), &target.voters),
            None => Err("there is no replica".to_owned()),
        };
        result.err().map(|why| format!("{} {}-{}: {why}", broker, topic.name, partition.partition))
    })
}

/// Lists the partitions that the machine has in memory and on disk.
fn held(machine: &Machine, process: &Process) -> Held {
    let (replicas, witnesses) = process.hosted();
    let entries = machine.disk.list(Path::new(TOPICS_DIR)).unwrap_or_default();
    let directories = entries.iter().filter_map(|entry| parse_partition_dir(&entry.name)).collect();
    let written = process.views().filter(|view| view.log.log_end() > view.log.local_start()).map(|view| view.partition);
    Held { replicas: replicas.collect(), witnesses: witnesses.collect(), written: written.collect(), directories }
}
