//! Follows the compaction of each replica: checks its durable offsets and its segments, and aims faults at its steps.

use std::path::Path;

use millrace_raft::{Compacted, ReplicaKey, Settings};
use millrace_replica::PartitionView;
use millrace_storage::wal::{CompactionState, Wal};
use millrace_storage::{Disk, WAL_DIR, partition_dir};
use millrace_types::{LeaderEpoch, Offset};

use crate::invariant::{claims, periods};
use crate::ledger::Batch;
use crate::observed::Part;
use crate::world::World;

/// A replica as the checkers have last seen it.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The offsets after the replica's last step. The compared one rises just before a pass replaces segments.
    progress: Compacted,
    /// The epoch that the replica led after its last step.
    led: Option<LeaderEpoch>,
    /// The log end offset after the replica's last step, and the highest one that it has ever had.
    end: Offset,
    highest_end: Offset,
    /// The offsets in the write-ahead log when that was last read.
    durable: CompactionState,
    /// The process and the sealed segments at the last check of the whole log.
    segments: (u64, Vec<periods::Sealed>),
}

impl World {
    /// Handles the state of the replica `view` on machine `at` after a step.
    pub(super) fn follow_progress(
        &mut self,
        at: usize,
        view: &PartitionView,
        progress: Compacted,
    ) -> Result<(), String> {
        let partition = view.partition;
        let end = view.log.log_end();
        let led = view.leader_epoch();
        let seen = self.exactly_once.seen.entry((at, partition)).or_default();
        let before = std::mem::replace(&mut seen.progress, progress);
        let previous_end = std::mem::replace(&mut seen.end, end);
        let has_led = std::mem::replace(&mut seen.led, led) == led && led.is_some();
        seen.highest_end = seen.highest_end.max(end);
        if end < previous_end {
            *seen = Seen { durable: CompactionState::default(), segments: (0, Vec::new()), ..*seen };
            let raft = self.brokers[at].process.as_deref().and_then(|process| process.consensus(partition));
            self.history.reached.recopied += u64::from(raft.is_some_and(|raft| raft.is_reset_for_purge(previous_end)));
        }
        // A repair takes over the purged offset of its repair source.
        let has_purged = has_led && before.purged < progress.purged && !self.brokers[at].corrupted.contains(&partition);
        // With a short timeout, a leader gives up members that are merely slow.
        let has_purged = has_purged && self.options.cluster.timing.copy_timeout >= Settings::default().copy_timeout;
        let waited =
            if has_purged { claims::check_waited(progress.purged, self.ends_of_members(at, view)) } else { Ok(()) };
        if before.compared < progress.compared {
            self.interrupt_swap(at);
        }
        if end > previous_end && led.is_some() {
            // The next leader will lack this marker, so this replica has to truncate it.
            let aborted = view.log.aborted_transactions(previous_end.max(view.log.high_watermark())..end);
            if aborted.iter().any(|one| one.marker_offset >= previous_end) {
                self.cut_off(at);
            }
        } else if end > previous_end && end < progress.purged && self.cut_off(at) {
            self.replace_source(view);
        }
        waited
    }

    /// Hands the leadership over in some cases, while the copy of the replica `view` is interrupted.
    fn replace_source(&mut self, view: &PartitionView) {
        let leader = view.leader().and_then(|(broker, _)| self.place_of(broker));
        if let Some(leader) = leader.filter(|at| self.brokers[*at].paused.is_none() && self.exactly_once.rng.chance(60))
        {
            self.transfer_partition(leader, view.partition);
        }
    }

    /// The highest log end offset of each data replica that the leader `view` on machine `at` can reach.
    fn ends_of_members(&self, at: usize, view: &PartitionView) -> impl Iterator<Item = Offset> {
        let raft = self.brokers[at].process.as_deref().and_then(|process| process.consensus(view.partition));
        let members = raft.into_iter().flat_map(|raft| {
            let is_waited_for =
                move |key: &ReplicaKey| raft.is_reachable(*key) && !raft.configuration().is_witness(*key);
            raft.configuration().members().filter(is_waited_for)
        });
        let seen = move |key: ReplicaKey| self.exactly_once.seen.get(&(self.place_of(key.broker)?, view.partition));
        members.filter_map(seen).map(|seen| seen.highest_end)
    }

    /// Compares the batches `held` of the replica `view` on machine `at` with its write-ahead log and its segment files.
    pub(super) fn check_files(
        &mut self,
        at: usize,
        part: &Part,
        view: &PartitionView,
        held: &[Batch],
    ) -> Vec<(&'static str, Result<(), String>)> {
        let machine = &self.brokers[at];
        let partition = view.partition;
        let start = view.log.local_start();
        // The write-ahead log records a reset before the old batches go.
        let raft = machine.process.as_deref().and_then(|process| process.consensus(partition));
        if raft.is_none_or(|raft| raft.status().is_busy) {
            return Vec::new();
        }
        let ledger = &self.history.ledgers[part];
        let seen = self.exactly_once.seen.entry((at, partition)).or_default();
        let is_corrupted = machine.corrupted.contains(&partition);
        let mut found = Vec::new();
        // Reading the write-ahead log is slow. Only a repair lowers an offset of a log that keeps its end.
        if (is_corrupted || claims::check_gaps(ledger, start, held, &seen.durable).is_err())
            && let Ok(contents) = Wal::inspect(&machine.disk, Path::new(WAL_DIR))
        {
            seen.durable = contents.partitions.get(&partition).map(|state| state.compacted).unwrap_or_default();
            found.push(("claims", claims::check_gaps(ledger, start, held, &seen.durable)));
            found.push(("claims", claims::check_cleaned(ledger, start, held, seen.durable.cleaned)));
        }
        let topic = self.options.topics.iter().find(|topic| topic.name == part.topic && !is_corrupted);
        let expires = topic.filter(|topic| matches!(topic.retention, Some(("retention.ms", _))));
        if let Some(period_ms) = expires.and_then(|topic| topic.segment_ms) {
            let files = machine.disk.list(&partition_dir(partition)).unwrap_or_default();
            let mut bases: Vec<Offset> =
                files.iter().filter_map(|file| file.name.strip_suffix(".log")?.parse().ok()).collect();
            bases.sort_unstable();
            let (process, before) =
                std::mem::replace(&mut seen.segments, (machine.number(), periods::sealed(&bases, held)));
            if process == machine.number() {
                found.push(("periods", periods::check(&before, &bases, held, period_ms)));
            }
        }
        found
    }
}
