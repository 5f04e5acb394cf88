//! White-box checks after each step of a replica.

use std::sync::Arc;

use millrace_metadata::CONSUMER_OFFSETS;
use millrace_raft::{ReplicaKey, RoleKind, Status};
use millrace_replica::PartitionView;
use millrace_types::{LeaderEpoch, Offset, TopicPartition};

use super::machine::Machine;
use super::{Phase, World};
use crate::broker::Process;
use crate::ghost::Mirror;
use crate::invariant::copies::{self, Copies};
use crate::invariant::{calm, completeness, election, kept, markers, matching, monotonic, recovering, unanimous};
use crate::observed::{Part, Violation};
use crate::workload::group_partition;

/// After the faults end, a partition with a live majority may lack a leader for at most this many microseconds.
const LEADER_WITHIN: u64 = 5_000_000;

impl World {
    pub(super) fn judge(&mut self, invariant: &'static str, partition: TopicPartition, result: Result<(), String>) {
        let violated = |text: String| Violation { invariant, text: format!("{partition}: {text}") };
        self.history.check(result.map_err(violated));
    }

    /// Checks the replica of `partition` on machine `at`.
    pub(super) fn watch(&mut self, at: usize, partition: TopicPartition) {
        self.watch_deliveries(at, partition);
        self.watch_jobs(at, partition);
        self.watch_keys(at, partition);
        self.watch_view(at, partition);
        self.watch_ledger(at, partition, false);
        let view = self.brokers[at].process.as_deref().and_then(|process| process.view(partition));
        if let Some(view) = view.cloned() {
            self.watch_recreated(at, &view);
            self.watch_tiers(at, &view);
            self.watch_adopted(at, &view);
        }
        if self.options.copies() > 1 {
            self.watch_replica(at, partition);
            self.watch_witness(partition);
        }
    }

    /// Records the epoch in which machine `at` coordinates the consumer group.
    fn watch_coordinator(&mut self, at: usize, partition: TopicPartition, epoch: LeaderEpoch) {
        let now = self.now.instant;
        let machine = &mut self.brokers[at];
        let Some(process) = &machine.process else { return };
        let is_known = machine.coordinated.last().is_some_and(|(_, known)| *known == epoch);
        if is_known || partition.partition != group_partition(self.options.offsets_partitions) {
            return;
        }
        if process.image().topic(CONSUMER_OFFSETS).is_some_and(|topic| topic.id == partition.topic) {
            machine.coordinated.push((now, epoch));
        }
    }

    /// Checks the high watermark and leader epoch in the replica's read view.
    fn watch_view(&mut self, at: usize, partition: TopicPartition) {
        let Some(process) = &self.brokers[at].process else { return };
        let number = process.number();
        let broker = process.broker();
        let Some(view) = process.view(partition).cloned() else { return };
        let votes_alone = process.consensus(partition).is_some_and(|raft| raft.configuration().voters.len() == 1);
        let follows = self.options.copies() > 1 && view.leader_epoch().is_none();
        // A follower's high watermark falls when it drops its log to copy it again, and it may be elected before it rises.
        if follows {
            self.brokers[at].watermarks.truncated(partition, view.log.log_end());
        } else {
            let result = self.brokers[at].watermarks.check(partition, view.log.high_watermark());
            self.history.check(result);
        }
        let intact = view.readable_end() == i64::MAX;
        let epoch = view.leader_epoch();
        if let Some(epoch) = epoch {
            self.watch_coordinator(at, partition, epoch);
        }
        let name = self.names.get(&partition);
        let alone = votes_alone || name.is_some_and(|part| self.options.is_alone(&part.topic));
        let part = name.and_then(|part| self.history.parts.get_mut(part));
        let corrupt = part.is_some_and(|part| {
            part.limited |= !intact && alone;
            part.corrupt
        });
        // Skip the epoch check for a corrupt log. After a restart, its replica holds no new election, and serves reads
        // in its old epoch. To the checker, the old and the new process would then both seem to lead that epoch.
        if let Some(epoch) = epoch.filter(|_| !corrupt) {
            let result = self.epochs.check(partition, epoch, broker, number);
            self.history.check(result);
        }
    }

    /// Checks the replica's log and consensus state.
    fn watch_replica(&mut self, at: usize, partition: TopicPartition) {
        let durable = self.is_durable(partition);
        let machine = &mut self.brokers[at];
        let Some(process) = &machine.process else { return };
        let (Some(view), Some(raft)) = (process.view(partition).cloned(), process.consensus(partition)) else { return };
        let mut reopened = machine.reopened.remove(&partition);
        let has_started = reopened.is_some();
        let mirror = machine.mirrors.entry(partition).or_default();
        let is_corrupted = machine.corrupted.contains(&partition);
        if is_corrupted {
            // Any step may have repaired batches of a corrupted log. Treat the log as reopened, so that the checkers
            // read all of it again.
            reopened = Some(true);
        }
        let before = reopened.map(|lossy| (lossy, mirror.reopen()));
        let ghost = self.ghosts.entry(partition).or_default();
        let mut added = mirror.follow(&view);
        if process.image().topic_by_id(partition.topic).is_some_and(|topic| topic.settings.compact) {
            added = added.map(|added| ghost.restore_originals(mirror, added, raft.compacted().compared));
        }
        let kept = match &before {
            Some((lossy, before)) if (durable || !lossy) && !is_corrupted => kept::check(before, mirror),
            _ => Ok(()),
        };
        let status = raft.status();
        ghost.record_acknowledged(process.key(), mirror, &status);
        let is_known = !is_corrupted || matching::knows(ghost, mirror);
        let followed = added.and_then(|added| matching::check(ghost, mirror, &added));
        let begins = matching::check_epochs(ghost, raft, self.options.rebuilds_states());
        let marked = if has_started { markers::check(raft, view.log.log_end()) } else { Ok(()) };
        let state = raft.check().map_err(|broken| format!("{} does not hold: {status:?}", broken.0));
        // Skip the log checks if a failed or corrupt disk cannot return the batches that were in the log.
        // Until its crash, a process without power can still append to a write buffer.
        let is_off = machine.power_armed && followed.as_ref().is_err_and(|why| why.ends_with("the power is off"));
        let is_unreadable = is_off || (is_corrupted && (followed.is_err() || !is_known));
        let intact = view.readable_end() == Offset::MAX && !is_unreadable;
        if intact {
            self.judge("matching", partition, followed);
            self.judge("kept", partition, kept);
        }
        self.judge("matching", partition, begins);
        self.judge("markers", partition, marked);
        self.judge("state", partition, state);
        if status.role == RoleKind::Leader && intact {
            self.watch_leader(at, partition, &view);
        }
        if status.role == RoleKind::Resigned && intact && status.epoch >= self.ghosts[&partition].forced {
            // Check a resigned leader too: it may have acknowledged records in the same step in which it resigned.
            let copied = self.copied(at, partition, &status);
            self.judge("copies", partition, copied);
        }
    }

    /// Whether records are flushed before they are acknowledged.
    pub(super) fn is_durable(&self, partition: TopicPartition) -> bool {
        let part = self.names.get(&partition);
        part.and_then(|part| self.history.parts.get(part)).is_none_or(|known| known.durable)
    }

    fn watch_leader(&mut self, at: usize, partition: TopicPartition, view: &Arc<PartitionView>) {
        let part = self.names.get(&partition).cloned();
        let machine = &self.brokers[at];
        let Some(raft) = machine.process.as_deref().and_then(|process| process.consensus(partition)) else { return };
        let status = raft.status();
        let latest = raft.latest();
        let Some(mirror) = machine.mirrors.get(&partition) else { return };
        let ghost = self.ghosts.entry(partition).or_default();
        let elected = election::check(ghost, status.epoch, machine.number());
        let is_new = elected.as_ref().is_ok_and(|is_new| *is_new);
        // The last voter of a move must flush. Under random moves, it may be left from a target with one replica.
        let must_flush = || is_new && self.options.cluster.moves_ms == 0 && !self.early_leavers(partition).is_empty();
        let durable = self.is_durable(partition) || (raft.configuration().data_voters().count() == 1 && must_flush());
        let ghost = self.ghosts.entry(partition).or_default();
        let mut found = vec![("election", elected.map(drop))];
        let is_forced = is_new && self.tiering.forced.remove(&partition);
        if is_forced || (is_new && status.unanimous && !durable) {
            // Too many voters may have lost unflushed data, so this election needed the votes of all data voters. Such
            // an election may lose committed records. Check that no voter still has a committed record that the new
            // leader lacks. Then write the missing records off as lost.
            let end = unanimous::end(ghost, mirror).min(status.epoch_start.unwrap_or(mirror.end));
            let kept = |key: &ReplicaKey| !self.gone.contains(key);
            let log = |key| log_of(&self.brokers, key, partition);
            let voters: Vec<_> = raft.configuration().data_voters().filter(kept).filter_map(log).collect();
            found.push(("unanimous", unanimous::check(ghost, end, &voters)));
            ghost.lose(end);
            ghost.forced = if is_forced { status.epoch } else { ghost.forced };
            self.tiering.lose(partition, end, is_forced, &mut self.history.coverage);
            if let Some(part) = &part {
                let loses = self.history.ledgers.get(part).is_some_and(|ledger| ledger.end > end);
                let excused = self.history.reached.excused;
                self.history.lost(part, end);
                if is_forced {
                    // The bound on excused records guards against losses that no operator has asked for.
                    self.history.reached.excused = excused;
                }
                if let Some(ledger) = self.history.ledgers.get_mut(part).filter(|_| loses || is_forced) {
                    ledger.valid_from = status.epoch;
                    ledger.was_tiered = self.options.tiered.is_some() || is_forced;
                }
            }
        }
        if is_new {
            found.push(("completeness", completeness::check_leader(ghost, mirror, status.epoch)));
        }
        found.push(("completeness", completeness::check_commit(ghost, mirror, &status)));
        found.push(("recovering", recovering::check(&status)));
        found.push(("copies", self.copied(at, partition, &status)));
        let ghost = self.ghosts.entry(partition).or_default();
        if let Some(known) = part.as_ref().and_then(|part| self.history.parts.get_mut(part)) {
            known.high_watermarks.clone_from(&ghost.high_watermarks);
        }
        if let Some(latest) = latest.filter(|_| view.reports_latest()) {
            found.push(("monotonic", monotonic::check(ghost, status.epoch, latest)));
        }
        if self.options.leaders_stay() {
            found.push(("calm", calm::check(ghost)));
        }
        for (invariant, result) in found {
            self.judge(invariant, partition, result);
        }
    }

    /// Checks that the records below the high watermark of the leader on machine `at` have enough copies.
    fn copied(&mut self, at: usize, partition: TopicPartition, status: &Status) -> Result<(), String> {
        let machine = &self.brokers[at];
        let raft = machine.process.as_deref().and_then(|process| process.consensus(partition));
        let (Some(raft), Some(mirror)) = (raft, machine.mirrors.get(&partition)) else { return Ok(()) };
        let log = |key: ReplicaKey| {
            let machine = self.brokers.iter().find(|other| other.key == Some(key));
            let is_corrupted = machine.is_some_and(|machine| machine.corrupted.contains(&partition));
            let mirror = machine.and_then(|machine| machine.mirrors.get(&partition));
            (key, mirror, is_corrupted || self.gone.contains(&key))
        };
        let logs: Vec<_> = raft.configuration().data_voters().map(log).collect();
        let needed = self.min_in_sync(self.names.get(&partition)).min(logs.len());
        let copies = Copies { logs: &logs, durable: self.is_durable(partition), needed };
        let ghost = self.ghosts.entry(partition).or_default();
        copies::check(ghost, mirror, status, &copies)
    }

    fn min_in_sync(&self, part: Option<&Part>) -> usize {
        let topic = part.and_then(|part| self.options.topics.iter().find(|topic| topic.name == part.topic));
        topic.map_or(1, |topic| usize::try_from(topic.min_in_sync).unwrap_or(1))
    }

    /// Checks that no partition lacks a leader for long after the faults end, even during a leadership transfer.
    pub(super) fn check_leaders(&mut self) {
        if !self.options.is_cluster() || self.phase != Phase::Healing {
            return;
        }
        let leaders = self.leaders();
        let now = self.micros();
        self.leaderless.retain(|part, _| !leaders.contains_key(part));
        let intact = self.history.parts.iter().filter(|(_, known)| !known.corrupt).map(|(part, _)| part);
        for part in intact.filter(|part| !leaders.contains_key(*part)) {
            self.leaderless.entry(part.clone()).or_insert(now);
        }
        // A corrupt replica delays its candidacy by five seconds, to let an intact replica win. If no other replica can
        // win, the partition has no leader during that delay. So runs with corruption get twice the time limit.
        // So do runs with one election at a time, in which the split votes of all partitions add up.
        let is_slow = self.options.corrupts_replicas() || self.options.cluster.sessions.elections == 1;
        let within = if is_slow { 2 * LEADER_WITHIN } else { LEADER_WITHIN };
        let missing = self.leaderless.iter().find(|(_, since)| now >= **since + within);
        if let Some(part) = missing.map(|(part, _)| part.clone()) {
            let states = self.replicas_of(&part);
            self.history
                .violated("leader", format!("{part} has had no leader for too long after the faults: {states}"));
        }
    }

    /// Describes a partition whose replicas have not all caught up with the leader.
    pub(super) fn lagging_replicas(&self) -> Option<String> {
        let leaders = self.leaders();
        let is_intact = |part: &Part| self.history.parts.get(part).is_some_and(|known| !known.corrupt);
        let behind = |part: &Part, leader: &PartitionView| {
            let processes = self.brokers.iter().filter_map(|machine| machine.process.as_deref());
            let views = processes.filter_map(|process| process.view(leader.partition));
            let same = |view: &Arc<PartitionView>| {
                (view.log.log_end(), view.log.high_watermark()) == (leader.log.log_end(), leader.log.log_end())
            };
            let mut views = views.filter(|view| !same(view));
            views.next().map(|_| format!("replicas of {part} differ: {}", self.replicas_of(part)))
        };
        leaders.iter().filter(|(part, _)| is_intact(part)).find_map(|(part, leader)| behind(part, leader))
    }

    /// Formats the state of a partition's replicas for a violation message.
    pub(super) fn replicas_of(&self, part: &Part) -> String {
        let name = self.names.iter().find(|(_, name)| *name == part).map(|(partition, _)| *partition);
        let Some(partition) = name else { return "not known".to_owned() };
        let status =
            |process: &Process| process.consensus(partition).map(|raft| (raft.status(), raft.configuration().clone()));
        let one = |machine: &Machine| format!("{}: {:?}", machine.broker, machine.process.as_deref().and_then(status));
        self.brokers.iter().map(one).collect::<Vec<_>>().join("; ")
    }
}

/// Returns the log of a replica, if the replica is running and not corrupt.
fn log_of(machines: &[Machine], key: ReplicaKey, partition: TopicPartition) -> Option<(ReplicaKey, &Mirror)> {
    let machine = machines.iter().find(|machine| machine.key == Some(key))?;
    let is_intact =
        machine.process.as_deref()?.consensus(partition).is_some() && !machine.corrupted.contains(&partition);
    machine.mirrors.get(&partition).filter(|_| is_intact).map(|mirror| (key, mirror))
}
