//! Rebuilds a partition's state from its segments, after the write-ahead log has lost records (rule W10).
//!
//! A recovery truncates the batches that contradict the write-ahead log, and finishes the truncations that it names.
//! With an outdated state it would destroy intact records. So the new state describes exactly the files.
//!
//! The state is derived as follows:
//!
//! - The leader epochs are taken from the batches, and all intact batches count as flushed. Bad bytes between them are
//!   corruption. In a partition's only replica, a bad or missing end is corruption too.
//! - The epochs of records before the first segment are unknown. So tiered storage does not check that part of its
//!   manifest for divergence (B7), and the manifest keeps its own epochs there. If the salvaged replica leads, it
//!   cannot check a follower whose log ends in one of those epochs. That follower drops its log and copies it again
//!   (R6).
//! - A truncation that the old WAL had recorded as begun is not carried out.
//! - The log start offset is that of the first segment, unless a higher one is known. For a tiered topic, that segment
//!   gives only the *local start*, the first offset on this disk. If the metadata are damaged too, every log is treated
//!   that way until the other brokers have told whether its topic is tiered.
//! - Missing segments at the front of a log may have been deleted or lost. If the partition has other replicas, they
//!   count as corruption unless their deletion is recorded. That record can be in the rest of the WAL, in the
//!   partition's file `starts`, which repeats the log start and the local start, or in `start-snapshot`, the copy of
//!   the producer snapshot at the local start. A power loss can interrupt a recorded deletion, and leave a hole between
//!   the remaining segments. The log then begins after that hole.
//! - A log without any segment takes its end offset and epoch from `starts`. Failing that, a partition's only replica
//!   takes the offset of its last producer snapshot as the end.
//! - In a compacted topic, each offset without a record is assumed to have held a tombstone that compaction removed, so
//!   that no follower misses a deletion. The salvage reads all the topic's segments to find these offsets. If the
//!   metadata of a broker with peers are damaged too, any topic may be compacted, so it reads all logs.
//! - A witness, which has no segments, begins empty.
//!
//! The rebuilt state has these limits:
//!
//! - A rebuilt WAL may lack the Raft configuration that a forced recovery or a mirror's promotion gave a partition. If
//!   the partition has other replicas, the leader supplies it. A partition's only replica derives it from its leader
//!   epochs, unless the topic was adopted from another cluster or is lost from the metadata.
//! - If a partition's only replica loses its WAL and its first segment together, that segment counts as deleted.
//! - A replica that loses its WAL and its file `starts` forgets which segments it has deleted, and takes them for
//!   corruption. If no other replica has those records, it sets its log aside and copies the leader's.
//! - Without its WAL, a partition's only replica cannot tell a torn write from corruption, and waits for
//!   `millrace repair`.

use std::path::Path;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::{
    BrokerId, DirectoryId, FolderId, LeaderEpoch, Offset, SKIPPED_EPOCHS, Tiered, TopicPartition, generation_of,
    restore_epoch,
};

use super::names::partition_dir;
use crate::disk::{Disk, DiskError, FileRef, ReadAhead, load_short_end, read_around_errors};
use crate::producer_state::read_start_snapshot;
use crate::recovery::{RecoveryInput, salvage};
use crate::segment::offset_notes::NotedStart;
use crate::segment::{FileKind, FileWalk, Walk, file_name, index_file_head, parse_file_name};
use crate::wal::{CompactionState, Configuration, HardState, Record, SalvagedWal, TierState, Voter, VoterRole};

/// The properties of a partition in the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionFacts {
    /// Whether its topic may be compacted.
    pub is_compacted: bool,
    /// The folder of its topic in the store, if it is tiered.
    pub folder: Option<FolderId>,
    /// Whether it has no other voter.
    pub is_alone: bool,
    /// Its only voter, unless that is unknown or its configuration may have the cut of an adoption.
    pub only_voter: Option<BrokerId>,
}

/// The contents of a log's segments.
#[derive(Debug, Default)]
struct Segments {
    first: Offset,
    /// The offset after the last intact batch. Bad bytes below it count as corruption, so that nothing is truncated.
    end: Offset,
    /// The offset up to which the bad bytes behind that batch seem to have had records, or 0.
    damaged_end: Offset,
    /// Compaction has relied on no record from this offset on.
    untouched: Offset,
    /// The end of the last offsets that lack a record, or 0.
    thinned: Offset,
    epochs: Vec<(LeaderEpoch, Offset)>,
}

fn offsets_of(disk: &dyn Disk, dir: &Path, wanted: FileKind) -> Result<Vec<Offset>, DiskError> {
    let entries = match disk.list(dir) {
        Err(error) if error.is_not_found() => Vec::new(),
        entries => entries?,
    };
    let names = entries.iter().filter_map(|entry| parse_file_name(&entry.name));
    Ok(names.filter(|(_, kind)| *kind == wanted).map(|(base, _)| base).collect())
}

fn open(disk: &dyn Disk, dir: &Path, base: Offset) -> Result<FileRef, DiskError> {
    disk.open(&dir.join(file_name(base, FileKind::Log)), 0)
}

/// Returns the leader epoch of the last batch in the last segment of a log, if that has any at or above `from`.
pub(super) fn last_epoch(
    disk: &Arc<dyn Disk>,
    tp: TopicPartition,
    from: Offset,
) -> Result<Option<LeaderEpoch>, DiskError> {
    let dir = partition_dir(tp);
    let Some(base) = offsets_of(&**disk, &dir, FileKind::Log)?.pop() else { return Ok(None) };
    let file = open(&**disk, &dir, base)?;
    let has_batch = |(position, offset): &(u64, Offset)| {
        let front = file.copy(*position..position + HEADER_LEN as u64).unwrap_or_default();
        BatchHeader::parse(&front).is_ok_and(|header| header.base_offset == *offset)
    };
    // The index file of a recovery point saves the walk over its batches.
    let indexed = index_file_head(disk, &dir, base).filter(|head| head.summary.base == base);
    let known = match indexed {
        Some(head) if head.summary.next <= from => {
            let end = (head.summary.used, head.summary.next);
            if !has_batch(&end) {
                return Ok(None);
            }
            Some(end)
        }
        Some(head) => head.last.map(|last| (last.position.into(), base + i64::from(last.relative))).filter(has_batch),
        None => None,
    };
    let (position, mut next) = known.unwrap_or((0, base));
    load_short_end(&file, position);
    let bytes = file.read(0, usize::try_from(file.len()).unwrap_or(usize::MAX))?;
    let mut walk = FileWalk::new(bytes, Some(ReadAhead::new(file))).at(position);
    let mut epoch = None;
    // The recovery of the log reports bytes that cannot be read.
    while let Some(walked) = walk.next().ok().flatten().filter(|walked| walked.header.base_offset == next) {
        next = next.saturating_add(walked.header.last_offset_delta.into()).saturating_add(1);
        epoch = (next > from).then_some(walked.header.leader_epoch);
    }
    Ok(epoch)
}

/// The number of records that the bad bytes `rest` seem to have had; `None` if they are only zeros.
fn damaged_records(rest: &[u8]) -> Option<Offset> {
    // No checksum vouches for the header, so two of its fields must agree.
    let header = BatchHeader::parse(rest).ok().filter(|it| it.records > 0 && it.records - 1 == it.last_offset_delta);
    rest.iter().any(|byte| *byte != 0).then(|| header.map_or(1, |header| header.records.into()))
}

impl Segments {
    fn empty_at(offset: Offset) -> Self {
        Self { first: offset, end: offset, ..Self::default() }
    }

    /// Reads the segments of a log, and flushes them. Returns `None` if it has none. An index file stands in for its
    /// segment. If the log `may_be_compacted`, it supplies only the epochs. The `recorded` local start may be outdated,
    /// so the segments below it are left out only as far as their removal has begun.
    fn read(
        disk: &Arc<dyn Disk>,
        tp: TopicPartition,
        may_be_compacted: bool,
        recorded: Offset,
    ) -> Result<Option<Self>, DiskError> {
        let dir = partition_dir(tp);
        let logs = offsets_of(&**disk, &dir, FileKind::Log)?;
        let Some((&first, &last)) = logs.first().zip(logs.last()) else { return Ok(None) };
        let beginning_at = |first| Self { untouched: last, ..Self::empty_at(first) };
        let mut found = beginning_at(first);
        let any_batch = RecoveryInput { flushed: Some(Offset::MAX), ..RecoveryInput::default() };
        for (at, &base) in logs.iter().enumerate() {
            let file = open(&**disk, &dir, base)?;
            file.flush()?;
            let summary = index_file_head(disk, &dir, base).map(|head| head.summary);
            let sealed = summary.filter(|it| it.base == base && Some(&it.next) == logs.get(at + 1));
            // A power loss can undo the removal of one file, and keep that of a later one.
            if let Some(&next) = logs.get(at + 1).filter(|next| sealed.is_none() && **next <= recorded) {
                found = beginning_at(next);
                continue;
            }
            for (epoch, start) in sealed.iter().flat_map(|sealed| &sealed.epochs) {
                found.begin(*epoch, *start);
            }
            if !may_be_compacted && let Some(sealed) = sealed {
                found.end = found.end.max(sealed.next);
                continue;
            }
            let bytes = read_around_errors(&file, 0..u64::MAX)?;
            let runs = salvage(&bytes, base, &any_batch);
            let (position, next) = runs.last().map_or((0, base), |run| (run.positions.end, run.offsets.end));
            found.damaged_end = damaged_records(&bytes[position..]).map_or(0, |count| next + count);
            for run in runs {
                // Corrupt bytes may hide that records were removed.
                if run.offsets.start > found.end {
                    found.thinned = run.offsets.start;
                }
                for walked in Walk::new(&bytes[run.positions.clone()]) {
                    found.begin(walked.header.leader_epoch, walked.header.base_offset);
                    // A restart makes the last file the active segment, even if it is compacted.
                    if walked.header.records <= walked.header.last_offset_delta {
                        found.untouched = found.untouched.max(run.offsets.end);
                        found.thinned = walked.header.last_offset() + 1;
                    }
                }
                found.end = found.end.max(run.offsets.end);
            }
        }
        disk.sync_dir(&dir)?;
        Ok(Some(found))
    }

    fn begin(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.epochs.last().is_none_or(|last| last.0 < epoch && last.1 <= start) {
            self.epochs.push((epoch, start));
        }
    }

    /// The epochs of the batches, after those of earlier records if the `exact` state is known to have led to them.
    #[mutation(TrustStaleEpochs => exact.epochs.clone())]
    fn epochs_after(&self, exact: &HardState) -> Vec<(LeaderEpoch, Offset)> {
        let own = self.epochs.first().map_or(LeaderEpoch::MAX, |first| first.0);
        let is_same_log = exact.epochs.iter().any(|(epoch, start)| *epoch == own && *start <= self.first)
            || RecoveryInput::from_state(exact, false).local_start() >= self.first;
        let is_earlier = |(epoch, start): &(LeaderEpoch, Offset)| is_same_log && *epoch <= own && *start < self.first;
        let mut all = Self { epochs: exact.epochs.iter().copied().filter(is_earlier).collect(), ..Self::default() };
        for (epoch, start) in &self.epochs {
            all.begin(*epoch, *start);
        }
        all.epochs
    }
}

/// Returns the records of a partition's new state. `facts` is `None` if the metadata lack the partition.
pub(super) fn rebuild(
    disk: &Arc<dyn Disk>,
    me: DirectoryId,
    tp: TopicPartition,
    wal: &SalvagedWal,
    facts: Option<PartitionFacts>,
) -> Result<Vec<Record>, DiskError> {
    let none = HardState::default();
    let known = wal.partition(tp).unwrap_or(&none);
    let exact = wal.exact(tp).unwrap_or(&none);
    let start = RecoveryInput::from_state(known, false).local_start();
    let may_be_compacted =
        facts.is_some_and(|facts| facts.is_compacted) || known.compacted != CompactionState::default();
    let dir = partition_dir(tp);
    let is_alone = facts.is_some_and(|facts| facts.is_alone);
    let noted = NotedStart::read(disk, &dir);
    // The copy of a snapshot is durable before the uploaded segments below it go.
    let is_tiered = facts.is_some_and(|facts| facts.folder.is_some());
    let uploaded = match read_start_snapshot(disk, &dir)? {
        Some((offset, _)) if is_tiered => offset,
        _ => 0,
    };
    let recorded = noted.map_or(0, |noted| noted.local_start).max(start).max(uploaded);
    let mut found = Segments::read(disk, tp, may_be_compacted, recorded)?;
    // The producers are saved at a stop, and at the end of a segment before it is removed.
    let saved_end = offsets_of(&**disk, &dir, FileKind::Snapshot)?.pop().unwrap_or(0);
    if found.is_none() {
        let emptied = noted.filter(|noted| noted.epoch > 0 && noted.local_start >= start.max(saved_end));
        if let Some(NotedStart { local_start: end, epoch, .. }) = emptied {
            found = Some(Segments { epochs: vec![(epoch, end)], ..Segments::empty_at(end) });
        } else if is_alone && (facts.is_some_and(|facts| facts.folder.is_none()) || known.epoch > 0) {
            // Otherwise other replicas tell where the log ends. So does the store, to a log without an epoch (B22).
            found = (saved_end > start).then(|| Segments::empty_at(saved_end));
        }
    }
    // A start removes the log of a witness, so an outdated role must not stay.
    let is_witness = |voter: &Voter| voter.directory == me && voter.role == VoterRole::Witness;
    let configuration = known.configuration.clone().filter(|it| found.is_none() || !it.voters.iter().any(is_witness));
    let epochs = found.as_ref().map_or_else(Vec::new, |found| found.epochs_after(exact));
    let has_records = found.as_ref().is_some_and(|found| found.first > 0);
    let mut epoch = known.epoch.max(epochs.last().map_or_else(|| has_records.into(), |last| last.0));
    // An only voter skips the epochs that it may have led (rule R22). The start does that only for a state with a
    // configuration and an epoch marker.
    if epoch > 0 && (configuration.is_none() || epochs.is_empty()) && is_alone {
        epoch = epoch.saturating_add(LeaderEpoch::try_from(SKIPPED_EPOCHS).unwrap_or(0));
    }
    let voted_for = if epoch == known.epoch { known.voted_for } else { None };
    let mut records = vec![Record::Vote { tp, epoch, voted_for }];
    let forced = facts.and_then(|facts| facts.only_voter).and_then(|broker| configuration_for(epoch, broker, me));
    let forced =
        forced.filter(|forced| configuration.as_ref().is_none_or(|known| known.generation < forced.generation));
    records.extend(forced.or(configuration).map(|configuration| Record::Configuration { tp, configuration }));
    if found.is_none() && known.witness_end.is_some() {
        return Ok(records);
    }
    // The bad end of an only replica may have been acknowledged, so it must not pass for a torn tail.
    let lost_end = match &found {
        Some(found) if is_alone => found.damaged_end.max(saved_end),
        _ => 0,
    };
    // The snapshot at the local start is gone after a later skip to the tail. The leader then sends its own (B8).
    let start_of_empty = if is_alone || saved_end == start { start } else { known.log_start.unwrap_or(0) };
    let found = found.unwrap_or_else(|| Segments::empty_at(start_of_empty));
    for (epoch, start) in found.epochs_after(exact) {
        records.push(Record::Epoch { tp, epoch, start });
        if exact.epochs.contains(&(epoch, start))
            && let Some(&nonce) = exact.nonces.get(&epoch)
        {
            records.push(Record::EpochNonce { tp, epoch, nonce });
        }
    }
    // A leader would follow a higher start (R21). Below the true one, a missing segment is corruption and gets repaired.
    // An only replica has nobody to ask, and after a power loss the note may lack a deletion.
    let first = if facts.is_some_and(|facts| !facts.is_alone) { found.first.min(recorded) } else { found.first };
    let deleted = noted.map(|noted| noted.log_start).filter(|start| *start <= found.end).max(known.log_start);
    records.extend(starts(tp, known, deleted.unwrap_or(0), first, facts));
    if may_be_compacted && let Some(state) = compaction(known, &found) {
        records.push(Record::Compacted { tp, state });
    }
    let upto = found.end.max(lost_end);
    records.extend((upto > 0).then_some(Record::Flushed { tp, upto }));
    Ok(records)
}

/// The configuration in which an only voter can lead after `epoch`, if a force or a restore has raised its generation.
fn configuration_for(epoch: LeaderEpoch, broker: BrokerId, directory: DirectoryId) -> Option<Configuration> {
    let generation = generation_of(epoch.saturating_add(1));
    let voter = Voter { broker, directory, role: VoterRole::Data };
    (generation > 0).then(|| Configuration {
        generation,
        epoch: restore_epoch(generation),
        version: 1,
        voters: vec![voter],
        cut: None,
    })
}

/// The records that begin the log at its `first` segment, or after the `deleted` records. A tiered log has its earlier
/// records in the store.
fn starts(
    tp: TopicPartition,
    known: &HardState,
    deleted: Offset,
    first: Offset,
    facts: Option<PartitionFacts>,
) -> Vec<Record> {
    let folder = facts.map_or_else(|| Some(known.tier.tiered.folder).filter(|id| *id > 0), |facts| facts.folder);
    let offset = deleted.max(if folder.is_some() { 0 } else { first });
    let mut records = Vec::new();
    if offset > 0 {
        records.push(Record::LogStart { tp, offset });
    }
    if first > offset
        && let Some(folder) = folder
    {
        let state = TierState { tiered: Tiered { folder, offset: first }, local_start: first };
        records.push(Record::Tiered { tp, state });
    }
    records
}

/// Assumes that each removed record was a tombstone, so that followers never miss one. The purged offset must not be
/// higher: followers below it drop their logs, which is safe only because removed records were committed.
fn compaction(known: &HardState, found: &Segments) -> Option<CompactionState> {
    let old = known.compacted;
    let none = CompactionState::default();
    let upto = if found.thinned > 0 { found.untouched.max(found.thinned).min(found.end) } else { 0 };
    let cleaned = old.cleaned.min(found.end);
    let compared = old.compared.max(upto);
    let purged = old.purged.max(found.thinned);
    Some(CompactionState { cleaned, compared, purged, horizon: old.horizon, copied: None }).filter(|new| *new != none)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Log;
    use crate::disk::{FaultPlan, SimDisk};
    use crate::log::tests::{WALL, config, now, valid};

    const TP: TopicPartition = TopicPartition::new(millrace_types::TopicId(uuid::Uuid::from_u128(1)), 0);

    /// Returns a disk with a log that has one segment with one record in each epoch.
    fn log_of(epochs: LeaderEpoch) -> Arc<dyn Disk> {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
        let (mut log, _) =
            Log::open(&disk, &partition_dir(TP), TP, config(), &RecoveryInput::default(), now(0)).unwrap();
        for epoch in 1..=epochs {
            if epoch > 1 {
                log.seal(now(0));
            }
            log.append(valid(100, WALL), epoch, now(0)).unwrap();
            while let Some(job) = log.prepare() {
                log.prepared(job.run());
            }
        }
        disk
    }

    #[test]
    fn a_corrupt_segment_keeps_the_epochs_of_its_index_file() {
        let disk = log_of(2);
        open(&*disk, &partition_dir(TP), 0).unwrap().zero(0..100).unwrap();
        for may_be_compacted in [false, true] {
            assert_eq!(Segments::read(&disk, TP, may_be_compacted, 0).unwrap().unwrap().epochs, [(1, 0), (2, 1)]);
        }
    }

    #[test]
    fn a_log_begins_after_the_segments_that_a_recorded_deletion_has_begun_to_remove() {
        let disk = log_of(4);
        let read = |recorded| Segments::read(&disk, TP, false, recorded).unwrap().map(|it| (it.first, it.epochs[0]));
        assert_eq!(read(3), Some((0, (1, 0))), "no removal has begun");
        disk.remove_file(&partition_dir(TP).join(file_name(1, FileKind::Log))).unwrap();
        assert_eq!(read(1), Some((0, (1, 0))), "that segment is lost");
        assert_eq!([read(2), read(3)], [Some((2, (3, 2))); 2]);
    }
}
