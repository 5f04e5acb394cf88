//! Writes the corrupt and missing segments of a partition's only replica again. Intact batches keep their offsets, and
//! fillers take the place of the others (rule W12).
//!
//! Before it writes fillers, the repair raises the log's compared offset past them in the write-ahead log, as if
//! compaction had removed those records.
//!
//! The repair aborts the transactions that are open at the lost offsets, even one whose commit marker was among them.
//! A transaction that continued past those offsets loses its earlier records, and can still commit the later ones. Each
//! abort marker needs one of the lost offsets, so if more transactions are open than offsets are lost, some get none.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN, marker_batch};
use millrace_types::{LeaderEpoch, Marker, Offset, Producer, ProducerId, Timestamp};
use millrace_types::{TopicPartition, TransactionFlow, TransactionOutcome};

use crate::config::LogConfig;
use crate::disk::{Disk, DiskError, read_around_errors, write_durably};
use crate::intact_runs::is_one_data_batch;
use crate::layout::{SetAside, keep_original, partition_dir};
use crate::recovery::{RecoveryInput, intact_batch, salvage};
use crate::segment::{FileKind, Walk, file_name, parse_file_name};
use crate::swap::finish_interrupted;

/// One wrong bit is corrected within this many bytes of a batch: its header, and all of a marker. Other corruption
/// passes for that once in four million times.
const CORRECTED_BYTES: usize = 128;
/// A larger batch is not corrected, since each attempt computes its checksum.
const MAX_CORRECTED_BATCH: usize = 4 << 20;

/// The changes that make a log readable again.
#[derive(Debug)]
pub struct LogRepair {
    /// The offsets whose records are given up.
    pub lost: Vec<SetAside>,
    /// The transactions whose markers may be among the lost records, each from its first offset to its new abort marker.
    pub aborted: Vec<Range<Offset>>,
    /// The first offset of each such transaction for whose marker the lost offsets have no room.
    pub undecided: Vec<Offset>,
    tp: TopicPartition,
    known: RecoveryInput,
    /// The new segments by their base offsets.
    segments: Vec<(Offset, Vec<Bytes>)>,
}

/// The state of the log at the batch that the plan has reached.
struct Planner<'a> {
    known: &'a RecoveryInput,
    now: Timestamp,
    epoch: LeaderEpoch,
    /// The open transactions, each with its first offset.
    open: BTreeMap<ProducerId, (Producer, Offset)>,
    repair: LogRepair,
}

fn files(disk: &dyn Disk, tp: TopicPartition) -> Result<Vec<(Offset, FileKind)>, DiskError> {
    match disk.list(&partition_dir(tp)) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        entries => Ok(entries?.iter().filter_map(|entry| parse_file_name(&entry.name)).collect()),
    }
}

/// The base offsets of a log's segments, sorted.
pub(super) fn bases(disk: &dyn Disk, tp: TopicPartition) -> Result<Vec<Offset>, DiskError> {
    Ok(files(disk, tp)?.into_iter().filter(|(_, kind)| *kind == FileKind::Log).map(|(base, _)| base).collect())
}

/// The bytes of a segment. A missing file has none.
pub(super) fn read(disk: &dyn Disk, tp: TopicPartition, base: Offset) -> Result<Bytes, DiskError> {
    match disk.open(&partition_dir(tp).join(file_name(base, FileKind::Log)), 0) {
        Err(error) if error.is_not_found() => Ok(Bytes::new()),
        file => read_around_errors(&file?, 0..u64::MAX),
    }
}

impl LogRepair {
    /// Reads all flushed records of a log, and changes nothing. `disk` must show an interrupted swap as
    /// finished, as the overlay of a check does.
    ///
    /// # Errors
    /// The disk fails.
    pub fn plan(disk: &dyn Disk, tp: TopicPartition, known: &RecoveryInput, now: Timestamp) -> Result<Self, DiskError> {
        let mut bases = bases(disk, tp)?;
        let start = known.local_start();
        let first = bases.iter().copied().rfind(|base| *base <= start).unwrap_or(start);
        bases.retain(|base| *base > start);
        bases.insert(0, first);
        let repair = Self {
            lost: Vec::new(),
            aborted: Vec::new(),
            undecided: Vec::new(),
            tp,
            known: known.clone(),
            segments: Vec::new(),
        };
        let mut planner = Planner { known, now, epoch: 0, open: BTreeMap::new(), repair };
        for (at, base) in bases.iter().enumerate().filter(|(_, base)| Some(**base) < known.flushed) {
            planner.segment(*base..bases.get(at + 1).copied().unwrap_or(Offset::MAX), &read(disk, tp, *base)?);
        }
        Ok(planner.repair)
    }

    /// The files that the repair writes.
    pub fn files(&self) -> impl Iterator<Item = PathBuf> {
        self.segments.iter().map(|(base, _)| partition_dir(self.tp).join(file_name(*base, FileKind::Log)))
    }

    /// Durably writes the segments, and returns the copies of the originals. Each segment is replaced in one step, so
    /// another plan finds the rest after a crash.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn apply(&self, disk: &Arc<dyn Disk>) -> Result<Vec<PathBuf>, DiskError> {
        let Some((first, _)) = self.segments.first() else { return Ok(Vec::new()) };
        let dir = partition_dir(self.tp);
        finish_interrupted(
            &LogConfig::default().home(disk, &dir, self.tp),
            self.known.compacted,
            self.known.local_start(),
        )?;
        let disk = &**disk;
        let originals = self.keep_originals(disk)?;
        self.lost.iter().try_for_each(|lost| lost.note(disk))?;
        // A new marker changes the aborted transactions and the producer state of all later offsets.
        let is_outdated = |(offset, kind): &(Offset, FileKind)| match kind {
            FileKind::Log => false,
            FileKind::Index if self.segments.iter().any(|(base, _)| base == offset) => true,
            FileKind::Index | FileKind::Snapshot => !self.aborted.is_empty() && offset > first,
        };
        for (offset, kind) in files(disk, self.tp)?.into_iter().filter(is_outdated) {
            disk.remove_if_there(&dir.join(file_name(offset, kind)))?;
        }
        disk.create_dir(&dir)?;
        dir.ancestors().try_for_each(|dir| disk.sync_dir(dir))?;
        for (path, (_, parts)) in self.files().zip(&self.segments) {
            // The name is that of a swap's file, so that it may take space from the reserve.
            write_durably(disk, &path.with_extension("log.0.tmp"), &path, parts)?;
            disk.sync_dir(&dir)?;
        }
        Ok(originals)
    }

    #[mutation(RepairWithoutOriginals => Ok(Vec::new()))]
    fn keep_originals(&self, disk: &dyn Disk) -> Result<Vec<PathBuf>, DiskError> {
        self.files().filter_map(|path| keep_original(disk, &path).transpose()).collect()
    }
}

impl Planner<'_> {
    /// Plans the segment with `bytes`, whose `offsets` end where the next file begins.
    fn segment(&mut self, offsets: Range<Offset>, bytes: &Bytes) {
        let mut parts = Vec::new();
        let mut next = offsets.start;
        let mut at = 0;
        let mut is_changed = false;
        for run in salvage(bytes, offsets.start, self.known) {
            // A swap whose note was lost leaves segments that overlap.
            let own = Walk::new(&bytes[run.positions.clone()]).take_while(|it| it.header.last_offset() < offsets.end);
            let last = own.last();
            is_changed |= next < run.offsets.start || last.is_none_or(|last| last.end() < run.positions.len());
            let Some(last) = last else { break };
            parts.extend(self.bridge(next..run.offsets.start, &bytes[at..run.positions.start]));
            next = last.header.last_offset() + 1;
            at = run.positions.start + last.end();
            parts.push(self.follow(bytes.slice(run.positions.start..at)));
        }
        let tail = self.bridge(next..offsets.end.min(self.known.flushed.unwrap_or(0)), &bytes[at..]);
        if is_changed || (at < bytes.len() && !tail.is_empty()) {
            self.repair.segments.push((offsets.start, [parts, tail].concat()));
        } else if !tail.is_empty() {
            // The file has only intact batches, and stays.
            self.repair.segments.push((next, tail));
        }
    }

    /// Takes note of the epochs and transactions of intact `batches`, and returns them.
    fn follow(&mut self, batches: Bytes) -> Bytes {
        for header in Walk::new(&batches).map(|walked| walked.header) {
            self.epoch = header.leader_epoch;
            if header.is_control() {
                self.open.remove(&header.producer_id);
            } else if header.is_transactional() {
                let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
                self.open.entry(producer.id).or_insert((producer, header.base_offset));
            }
        }
        batches
    }

    /// Returns the batches for `offsets`, in whose place the file has the corrupt `bytes`.
    fn bridge(&mut self, offsets: Range<Offset>, bytes: &[u8]) -> Vec<Bytes> {
        if offsets.is_empty() {
            return Vec::new();
        }
        if let Some(batch) = corrected(&offsets, bytes, self.known) {
            return vec![self.follow(batch)];
        }
        let partition = self.repair.tp;
        let from = offsets.start.max(self.known.local_start());
        let to = offsets.end;
        let epoch = self.epoch_at(to - 1);
        self.repair.lost.extend((from < to).then_some(SetAside { partition, from, to, epoch }));
        let mut parts = if is_one_data_batch(bytes, &offsets) { Vec::new() } else { self.abort_open(&offsets, bytes) };
        let mut next = offsets.start + parts.len() as i64;
        while next < offsets.end {
            // A filler has one epoch, and the epochs of deleted records are forgotten.
            let borders = self.known.epochs.iter().map(|(_, start)| *start).chain(self.known.log_start);
            let most = offsets.end.min(next.saturating_add(i32::MAX.into()));
            let end = borders.filter(|border| *border > next).fold(most, Offset::min);
            self.epoch = self.epoch_at(next);
            parts.push(Bytes::copy_from_slice(&BatchHeader::filler(&(next..end), self.epoch)));
            next = end;
        }
        parts
    }

    /// Returns abort markers for the open transactions, from the first of `offsets` on. Without its lost marker, an
    /// aborted transaction would commit with the next one of its producer.
    #[mutation(RepairWithoutMarkers => Vec::new())]
    fn abort_open(&mut self, offsets: &Range<Offset>, bytes: &[u8]) -> Vec<Bytes> {
        let named = BatchHeader::parse(bytes).ok().map(|header| header.producer_id);
        let mut open: Vec<(Producer, Offset)> = std::mem::take(&mut self.open).into_values().collect();
        open.sort_by_key(|(producer, _)| Some(producer.id) != named);
        self.repair.aborted.extend(offsets.clone().zip(&open).map(|(marker, (_, first))| *first..marker));
        self.repair.undecided.extend(open.iter().skip(offsets.clone().count()).map(|(_, first)| *first));
        let abort = |(base_offset, (producer, _)): (Offset, (Producer, Offset))| {
            let outcome = TransactionOutcome::Abort;
            let flow = TransactionFlow::V1;
            let marker = Marker { producer, outcome, flow, coordinator_epoch: -1, decided_at: None };
            let batch = marker_batch(&marker, self.now).ok()?;
            let leader_epoch = self.epoch_at(base_offset);
            let header = BatchHeader { base_offset, leader_epoch, ..BatchHeader::parse(&batch).ok()? };
            Some(Bytes::from([&header.to_bytes()[..], &batch[HEADER_LEN..]].concat()))
        };
        offsets.clone().zip(open).map_while(abort).collect()
    }

    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        if Some(offset) < self.known.log_start {
            return self.epoch;
        }
        let known = self.known.epochs.iter().rfind(|(_, start)| *start <= offset);
        known.map_or(self.epoch, |(epoch, _)| *epoch)
    }
}

/// Returns the batch with exactly `offsets`, if it differs from the beginning of `bytes` in one bit.
fn corrected(offsets: &Range<Offset>, bytes: &[u8], known: &RecoveryInput) -> Option<Bytes> {
    let mut batch = bytes[..bytes.len().min(MAX_CORRECTED_BATCH)].to_vec();
    let header = (0..8 * batch.len().min(CORRECTED_BYTES)).find_map(|bit| {
        batch[bit / 8] ^= 1 << (bit % 8);
        let found = intact_batch(&batch, offsets.start, known).filter(|it| it.last_offset() + 1 == offsets.end);
        if found.is_none() {
            batch[bit / 8] ^= 1 << (bit % 8);
        }
        found
    })?;
    Some(Bytes::copy_from_slice(&batch[..header.size()]))
}
