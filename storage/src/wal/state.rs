//! The state that results from replaying the write-ahead log.

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_types::{BrokerId, DirectoryId, Incarnation, LeaderEpoch, Offset, TopicPartition, restoration_of};

use super::record::{
    CompactionState, Configuration, ProcessStart, Record, ReportedStart, SeenStart, TierState, WalHeartbeat,
};

/// Number of recent process starts to keep.
///
/// When it connects to a peer, a broker sends these starts, plus the one that the peer last recorded. The peer can then
/// detect a data directory that was restored or copied (rule W8).
pub(super) const STARTS_KEPT: usize = 32;

/// The hard state of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HardState {
    /// The latest epoch that this replica was in.
    pub epoch: LeaderEpoch,
    /// The candidate that this replica voted for in `epoch`.
    pub voted_for: Option<(BrokerId, DirectoryId)>,
    /// Leader epochs and their first offsets. Invariant: epochs strictly increase, and offsets never decrease.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The nonces of the epochs. Those that an earlier release has led or stored have none.
    pub nonces: BTreeMap<LeaderEpoch, u32>,
    /// The log end offset and last epoch after the latest truncation.
    ///
    /// Cleared once records above that offset are flushed. They were appended only after the truncation was durable, so
    /// it need not be remembered any longer (rule W3).
    pub truncated: Option<(Offset, LeaderEpoch)>,
    /// The target log end offset and last epoch of a truncation that was begun but may not have finished.
    pub truncating: Option<(Offset, LeaderEpoch)>,
    /// All records below this offset are flushed; the true flushed offset may be higher. `None` if no flush is
    /// recorded.
    pub flushed: Option<Offset>,
    /// Whether the replica may have acknowledged records before flushing them.
    pub volatile: bool,
    /// Whether acknowledged records may be lost and have not been fetched again.
    pub recovering: bool,
    /// Whether a flush failed in this boot of the operating system. Records above `flushed` may then be readable from
    /// the page cache but missing on disk, so they must be truncated.
    pub suspect: bool,
    /// Whether the page cache may have been lost since the log was last opened, by a reboot or a new mount. This covers
    /// all process starts, including the current one. An `Epoch` or `Recovering` record clears the flag, since it shows
    /// that the log was opened.
    pub(super) lost_cache: bool,
    /// Whether `lost_cache` was set already before the current process start. An earlier process then started after
    /// the loss of the page cache, but missed it, because it never opened the log.
    ///
    /// No recovery has handled that loss yet. So the log may lack records, even if there was no reboot between the
    /// previous process and this one.
    pub missed_loss: bool,
    /// The log start offset, or `None` if none is recorded and the log starts with its first segment.
    pub log_start: Option<Offset>,
    /// The log end offset that a witness (a voter that stores no records) uses in elections; `None` for a replica with
    /// a log.
    pub witness_end: Option<Offset>,
    /// The latest configuration.
    pub configuration: Option<Configuration>,
    /// How far the log is compacted.
    pub compacted: CompactionState,
    /// The tiered offset and the local start.
    pub tier: TierState,
}

/// The starts of the broker's process on this data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessStarts {
    /// The current start.
    pub current: ProcessStart,
    /// Up to 31 previous process starts, oldest first.
    pub earlier: Vec<ProcessStart>,
}

impl ProcessStarts {
    /// Whether the machine has not rebooted since the previous process start. If so, everything that the previous
    /// process wrote is still in the page cache or on disk.
    #[must_use]
    pub fn same_boot(&self) -> bool {
        self.earlier.last().is_some_and(|earlier| !has_lost_cache(earlier, &self.current))
    }
}

/// Whether the page cache may have been lost between two starts.
///
/// A boot id has the form `BOOT/FILESYSTEM MOUNT`, and a change of any part counts. Earlier releases wrote no mount, so
/// their boot id is compared with the part before the space.
fn has_lost_cache(earlier: &ProcessStart, later: &ProcessStart) -> bool {
    earlier.boot_id != later.boot_id && later.boot_id.split(' ').next() != Some(&earlier.boot_id)
}

/// The replayed state of the whole write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct State {
    pub(super) starts: Vec<ProcessStart>,
    pub(super) partitions: BTreeMap<TopicPartition, HardState>,
    /// The latest known process start of other brokers, per data directory.
    pub(super) seen: BTreeMap<DirectoryId, SeenStart>,
    /// For each peer, the latest process start of this broker that the peer has recorded.
    pub(super) reported: BTreeMap<BrokerId, ReportedStart>,
    /// The latest WAL heartbeat per data directory.
    pub(super) wal_heartbeats: BTreeMap<DirectoryId, WalHeartbeat>,
}

impl State {
    pub(super) fn apply(&mut self, record: &Record) {
        match record {
            Record::ProcessStart(start) => self.add_start(start),
            Record::Forget { tp } => {
                self.partitions.remove(tp);
            }
            Record::Seen(seen) => {
                self.seen.insert(seen.directory, *seen);
            }
            Record::WalHeartbeat(wal_heartbeat) => {
                self.wal_heartbeats.insert(wal_heartbeat.directory, *wal_heartbeat);
            }
            Record::Reported(reported) => {
                self.reported.insert(reported.broker, *reported);
            }
            Record::Vote { tp, .. }
            | Record::Epoch { tp, .. }
            | Record::EpochNonce { tp, .. }
            | Record::Truncated { tp, .. }
            | Record::Truncating { tp, .. }
            | Record::Configuration { tp, .. }
            | Record::Volatile { tp, .. }
            | Record::Recovering { tp, .. }
            | Record::Flushed { tp, .. }
            | Record::Suspect { tp }
            | Record::WitnessEnd { tp, .. }
            | Record::Compacted { tp, .. }
            | Record::Tiered { tp, .. }
            | Record::LogStart { tp, .. } => self.partitions.entry(*tp).or_default().apply(record),
        }
    }

    pub(super) fn peers(&self) -> BTreeSet<BrokerId> {
        self.seen.values().map(|seen| seen.broker).chain(self.reported.keys().copied()).collect()
    }

    /// The last WAL heartbeat of a process; 0 if none is known.
    pub(super) fn wal_heartbeats_of(&self, directory: DirectoryId, incarnation: Incarnation) -> u32 {
        self.wal_heartbeats
            .get(&directory)
            .filter(|wal_heartbeat| wal_heartbeat.incarnation == incarnation)
            .map_or(0, |wal_heartbeat| wal_heartbeat.count)
    }

    fn add_start(&mut self, start: &ProcessStart) {
        let is_cache_possibly_lost = self.starts.last().is_some_and(|last| has_lost_cache(last, start));
        // The mount can change although the page cache stays. Only the rest of the boot id proves a loss.
        let without_mount = |start: &ProcessStart| start.boot_id.split(' ').next().map(str::to_owned);
        let is_cache_certainly_lost =
            self.starts.last().is_some_and(|last| without_mount(last) != without_mount(start));
        for partition in self.partitions.values_mut() {
            partition.missed_loss = partition.lost_cache;
            partition.lost_cache |= is_cache_possibly_lost;
            // A reboot clears the suspect flag: the page cache is empty, so all data that reads back is on the disk.
            partition.suspect &= !is_cache_certainly_lost;
        }
        let restoration = restoration_of(start.incarnation);
        if self.starts.last().is_some_and(|last| restoration_of(last.incarnation) < restoration) {
            // The data directory was restored from an older copy of itself. That copy may know a peer by a start so old
            // that the peer no longer lists it. This broker would then refuse the peer.
            self.seen.clear();
        }
        self.starts.push(start.clone());
        let surplus = self.starts.len().saturating_sub(STARTS_KEPT);
        self.starts.drain(..surplus);
    }

    /// Returns the records that rebuild this state from scratch.
    ///
    /// The `lost_cache` flag has no record of its own. Replay sets it on all partitions known so far when it reaches a
    /// `ProcessStart` record with a new boot id. To reproduce the flag, the partitions that have it are written before
    /// the first `ProcessStart` of the latest boot, and the others after it.
    ///
    /// This has a limit. Only `STARTS_KEPT` process starts are kept, so a partition loses a flag that it still has
    /// after so many starts without another reboot.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        let differ = |pair: &[ProcessStart]| matches!(pair, [a, b] if has_lost_cache(a, b));
        let reboot = self.starts.windows(2).rposition(differ);
        let (before, after) = self.starts.split_at(reboot.map_or(0, |at| at + 1));
        let starts = |starts: &[ProcessStart]| starts.iter().cloned().map(Record::ProcessStart).collect::<Vec<_>>();
        let partitions = move |lost: bool| {
            let chosen =
                self.partitions.iter().filter(move |(_, state)| (state.lost_cache && reboot.is_some()) == lost);
            chosen.flat_map(|(tp, state)| state.records(*tp))
        };
        let seen = self.seen.values().copied().map(Record::Seen);
        let reported = self.reported.values().copied().map(Record::Reported);
        let brokers = seen.chain(reported).chain(self.wal_heartbeats.values().copied().map(Record::WalHeartbeat));
        starts(before).into_iter().chain(partitions(true)).chain(starts(after)).chain(partitions(false)).chain(brokers)
    }
}

impl HardState {
    /// Whether the page cache was lost, and no record shows that a recovery has dealt with that.
    pub(crate) const fn has_unhandled_reboot(&self) -> bool {
        self.lost_cache
    }

    /// Updates the state with a record of its partition.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::Vote { epoch, voted_for, .. } if *epoch >= self.epoch => {
                self.epoch = *epoch;
                self.voted_for = *voted_for;
            }
            Record::Epoch { epoch, start, .. } => self.begin_epoch(*epoch, *start),
            Record::EpochNonce { epoch, nonce, .. } => drop(self.nonces.insert(*epoch, *nonce)),
            Record::Truncated { to, epoch, .. } => {
                self.truncate(*to, *epoch);
                self.truncated = Some((*to, *epoch));
                self.truncating = None;
                self.suspect = false;
            }
            Record::Truncating { to, epoch, .. } => {
                self.truncate(*to, *epoch);
                self.truncating = Some((*to, *epoch));
            }
            Record::Configuration { configuration, .. }
                if self.configuration.as_ref().is_none_or(|known| known <= configuration) =>
            {
                self.configuration = Some(configuration.clone());
            }
            Record::Volatile { volatile, .. } => self.volatile = *volatile,
            Record::Recovering { recovering, .. } => {
                self.recovering = *recovering;
                // The `recovering` flag now says whether records may be lost. It replaces the two flags that track a
                // lost page cache, so clear them.
                self.lost_cache = false;
                self.missed_loss = false;
            }
            // Ignore flushed offsets that follow a failed flush: the kernel then reports success even for pages that it
            // never wrote (rule W7).
            Record::Flushed { .. } if self.suspect => {}
            Record::Flushed { upto, .. } => {
                self.flushed = self.flushed.max(Some(*upto));
                self.truncated = self.truncated.filter(|(to, _)| upto <= to);
            }
            Record::Suspect { .. } => self.suspect = true,
            Record::LogStart { offset, .. } => self.raise_log_start(*offset),
            Record::WitnessEnd { end, .. } => self.witness_end = Some(*end),
            Record::Compacted { state, .. } => self.compacted = *state,
            Record::Tiered { state, .. } => self.tier = *state,
            // An older epoch or configuration than the known one changes nothing.
            Record::Vote { .. } | Record::Configuration { .. } => {}
            // These records do not update a single partition's hard state.
            Record::Forget { .. }
            | Record::ProcessStart(_)
            | Record::Seen(_)
            | Record::Reported(_)
            | Record::WalHeartbeat(_) => {}
        }
    }

    /// Records that `epoch` begins at `start`. Conflicting earlier entries are dropped, as in Kafka's epoch cache
    /// (KIP-101).
    fn begin_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        // A new epoch proves that the log was opened, so recovery has handled any page cache loss.
        self.lost_cache = false;
        self.missed_loss = false;
        self.epochs.retain(|known| known.0 < epoch && known.1 <= start);
        self.epochs.push((epoch, start));
        self.drop_ended_epochs();
    }

    fn truncate(&mut self, to: Offset, epoch: LeaderEpoch) {
        self.epochs.retain(|known| survives_truncation(*known, to, epoch));
        self.nonces.retain(|known, _| self.epochs.binary_search_by_key(known, |kept| kept.0).is_ok());
        // Flushed records above the truncation are gone on purpose; a later start must not report them as missing.
        self.flushed = self.flushed.map(|flushed| flushed.min(to));
        self.witness_end = self.witness_end.map(|end| end.min(to));
        self.compacted.truncate(to);
        self.tier = self.tier.truncated(to);
        // A log that is reset may begin below its old start.
        self.log_start = self.log_start.map(|start| start.min(to));
    }

    fn raise_log_start(&mut self, offset: Offset) {
        self.log_start = self.log_start.max(Some(offset));
        self.drop_ended_epochs();
    }

    /// Drops the epochs that ended below the log start offset. The last epoch that began below that offset stays, since
    /// the first record may belong to it.
    fn drop_ended_epochs(&mut self) {
        let Some(start) = self.log_start else { return };
        let last_below = self.epochs.iter().rposition(|known| known.1 < start).unwrap_or(0);
        if let Some((ended, _)) = self.epochs.drain(..last_below).next_back() {
            self.nonces.retain(|known, _| *known > ended);
        }
    }

    fn records(&self, tp: TopicPartition) -> Vec<Record> {
        let mut records = Vec::with_capacity(4 + self.epochs.len());
        // `Truncated` must come first. Replayed later, it would drop newer epochs and lower the flushed offset.
        records.extend(self.truncated.map(|(to, epoch)| Record::Truncated { tp, to, epoch }));
        records.extend(self.truncating.map(|(to, epoch)| Record::Truncating { tp, to, epoch }));
        records.push(Record::Vote { tp, epoch: self.epoch, voted_for: self.voted_for });
        let configuration = self.configuration.clone();
        records.extend(configuration.map(|configuration| Record::Configuration { tp, configuration }));
        records.extend(self.epochs.iter().map(|(epoch, start)| Record::Epoch { tp, epoch: *epoch, start: *start }));
        records.extend(self.log_start.map(|offset| Record::LogStart { tp, offset }));
        records.extend(self.nonces.iter().map(|(&epoch, &nonce)| Record::EpochNonce { tp, epoch, nonce }));
        records.extend(self.witness_end.map(|end| Record::WitnessEnd { tp, end }));
        // Releases without compaction refuse this kind of record, so it is written only for compacted logs.
        let compacted = Some(self.compacted).filter(|state| *state != CompactionState::default());
        records.extend(compacted.map(|state| Record::Compacted { tp, state }));
        records.extend((self.tier != TierState::default()).then_some(Record::Tiered { tp, state: self.tier }));
        records.extend(self.volatile.then_some(Record::Volatile { tp, volatile: true }));
        records.extend(self.recovering.then_some(Record::Recovering { tp, recovering: true }));
        records.extend(self.flushed.map(|upto| Record::Flushed { tp, upto }));
        // `Suspect` comes last, since replay ignores `Flushed` records that follow it.
        records.extend(self.suspect.then_some(Record::Suspect { tp }));
        records
    }
}

/// Whether the entry `known` (epoch, start offset) survives a truncation. It is dropped if it is newer than `epoch` or
/// starts above the new log end offset `to` (rule W5).
#[mutation(TruncVoidsNothing => true)]
fn survives_truncation(known: (LeaderEpoch, Offset), to: Offset, epoch: LeaderEpoch) -> bool {
    known.0 <= epoch && known.1 <= to
}
