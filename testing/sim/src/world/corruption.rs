//! Corrupts log files while the broker is down.
//!
//! With a single broker, the fault flips one bit. A flip in the unused space after the last batch must be harmless. A
//! flip in flushed records must be reported by the broker.
//!
//! In a cluster, a sealed segment of one replica gets a flipped bit, a range of zeros or a truncated end. The broker's
//! background scan (the scrub) must find the corruption, and the replica must be repaired without losing a record.

use std::path::{Path, PathBuf};

use millrace_protocol::BatchHeader;
use millrace_storage::wal::Wal;
use millrace_storage::{Disk, DiskError, TOPICS_DIR, WAL_DIR, parse_partition_dir};
use millrace_types::TopicPartition;

use super::{HEAL, Phase, World};
use crate::ledger;
use crate::observed::Part;
use crate::options::{COPIES, PAYMENTS};

/// The layout of a segment file: the end of the flushed batches, the end of all batches, and the file's length.
struct Extent {
    flushed: u64,
    used: u64,
    len: u64,
}

impl World {
    /// Corrupts a log file on machine `at` with probability `corruption_percent`. Does nothing outside the fault phase.
    pub(super) fn maybe_corrupt(&mut self, at: usize) {
        let percent = self.options.faults.corruption_percent;
        if self.phase != Phase::Safety || !self.fault_rng.chance(percent) {
            return;
        }
        if self.options.cluster.corrupts_all {
            return self.corrupt_copies(at);
        }
        if self.options.is_cluster() {
            // Each attempt picks a random segment, and most segments do not qualify for corruption. So try up to 60.
            let _none_found = (0..60).find(|_| self.corrupt_sealed_segment(at));
            return;
        }
        let Some((partition, path, first, last)) = self.draw_log_file(at) else { return };
        let Some(part) = self.names.get(&partition).cloned() else { return };
        let Some(extent) = self.extent(at, partition, &path, first) else { return };
        let bit = u8::try_from(self.fault_rng.below(8)).unwrap_or(0);
        let in_flushed = self.fault_rng.chance(50) && extent.flushed > 0;
        let position = if in_flushed {
            let Ok(()) = self.keep_flushed_offsets(at) else { return };
            self.fault_rng.below(extent.flushed)
        } else if last && extent.used < extent.len {
            // Pick a byte in the unused space after the last batch. To recovery, a flipped bit there looks like a torn
            // write.
            extent.used + self.fault_rng.below(extent.len - extent.used)
        } else {
            return;
        };
        self.trace
            .line(self.micros(), format_args!("corruption {} at {position} in_flushed={in_flushed}", path.display()));
        if self.brokers[at].disk.flip_bit(&path, position, bit).is_ok() && in_flushed {
            self.mark_corrupt(&part);
        }
    }

    /// Picks a random segment, and corrupts it if it is sealed, is on the run's `corrupt_machine`, and belongs to a
    /// topic that flushes on three replicas. Returns whether the segment met these conditions.
    fn corrupt_sealed_segment(&mut self, at: usize) -> bool {
        let Some((partition, path, first, last)) = self.draw_log_file(at) else { return false };
        let Some(part) = self.names.get(&partition).cloned() else { return false };
        let survives = self.is_durable(partition) && self.options.replicas_of(&part.topic) >= 3;
        // A corrupt base offset can mislead a consumer. The copiers would then rightly fail the check of their output.
        let is_copied = self.options.tiered.is_none() && [PAYMENTS, COPIES].contains(&part.topic.as_str());
        if self.options.cluster.corrupt_machine != Some(at) || !survives || last || is_copied {
            return false;
        }
        let extent = self.extent(at, partition, &path, first);
        let Some(extent) = extent.filter(|extent| extent.flushed > 0) else { return false };
        // Skip segments with unflushed batches, which a crash alone can lose.
        if extent.flushed < extent.used || self.keep_flushed_offsets(at).is_err() {
            return false;
        }
        let kind = self.fault_rng.below(3);
        let from = self.fault_rng.below(extent.flushed);
        let length = 1 + self.fault_rng.below(extent.flushed - from);
        let bit = u8::try_from(self.fault_rng.below(8)).unwrap_or(0);
        let disk = self.brokers[at].disk.clone();
        if let Ok(bytes) = disk.open(&path, 0).and_then(|file| file.copy(0..file.len())) {
            self.brokers[at].segment_copies.entry(partition).or_default().entry(path.clone()).or_insert(bytes);
        }
        let inject = || match kind {
            0 => disk.flip_bit(&path, from, bit),
            1 => disk.open(&path, 0).and_then(|file| file.zero(from..from + length).and_then(|()| file.flush())),
            _ => disk.open(&path, 0).and_then(|file| file.truncate(from).and_then(|()| file.flush())),
        };
        let injected = inject();
        self.trace.line(
            self.micros(),
            format_args!("corruption {kind} of {} at {from}, {length} bytes: {}", path.display(), injected.is_ok()),
        );
        self.brokers[at].corrupted.insert(partition);
        if let Some(known) = self.history.parts.get_mut(&part) {
            known.has_corrupt_replica = true;
        }
        true
    }

    /// Restores corrupt segments from their copies, as the manual says for a partition that waits for an operator.
    ///
    /// That happens in one case: only the corrupt replica had the records, and another replica is recovering. That one
    /// may have acknowledged them, so no replica may truncate them, and no election can pass them.
    pub(super) fn restore_segments(&mut self) {
        let Some(at) = self.options.cluster.corrupt_machine.filter(|at| *at < self.brokers.len()) else { return };
        if self.phase != Phase::Healing || self.micros() + HEAL / 2 < self.deadline {
            return;
        }
        let mut partitions = self.brokers[at].segment_copies.keys().copied();
        let Some(partition) = partitions.find(|partition| self.needs_segments(at, *partition)) else { return };
        self.trace.line(self.micros(), format_args!("the operator restores the segments of {partition}"));
        self.crash(at, false);
        for (path, bytes) in self.brokers[at].segment_copies.remove(&partition).unwrap_or_default() {
            // The segment may have been deleted since.
            let Ok(file) = self.brokers[at].disk.open(&path, 0) else { continue };
            let written = file.allocate(bytes.len() as u64).and_then(|()| file.write_at(0, &[&bytes]));
            let _checked_by_liveness = written.and_then(|()| file.flush());
        }
    }

    fn needs_segments(&self, at: usize, partition: TopicPartition) -> bool {
        let replica = |at: usize| {
            let process = self.brokers[at].process.as_deref()?;
            Some((process.view(partition)?, process.consensus(partition)?.status().recovering))
        };
        let others = || (0..self.brokers.len()).filter(|other| *other != at).filter_map(replica);
        let Some(((own, _), end)) = replica(at).zip(others().map(|(view, _)| view.log.log_end()).max()) else {
            return false;
        };
        let is_only_copy_corrupt = ledger::read(&own.log, end..own.log.log_end()).is_err();
        is_only_copy_corrupt && others().any(|(_, is_recovering)| is_recovering)
    }

    /// Describes the first corrupted replica that still cannot be read in full. Returns `None` if there is none.
    pub(super) fn unrepaired(&self) -> Option<String> {
        self.brokers.iter().find_map(|machine| {
            machine.corrupted.iter().find_map(|partition| {
                let view = machine.process.as_deref()?.view(*partition)?;
                let why = ledger::read(&view.log, view.log.local_start()..view.log.high_watermark()).err()?;
                Some(format!("{partition} on {} is corrupted: {why:?}", machine.broker))
            })
        })
    }

    /// Makes the flushed offsets in the write-ahead log durable, as a broker does 100 ms after a flush. If a power loss
    /// took them, no recovery could tell the corruption from a torn write.
    pub(super) fn keep_flushed_offsets(&self, at: usize) -> Result<(), DiskError> {
        let disk = &self.brokers[at].disk;
        let dir = Path::new(WAL_DIR);
        disk.list(dir)?.iter().filter(|entry| entry.name.ends_with(".journal")).try_for_each(|entry| {
            let file = disk.open(&dir.join(&entry.name), 0)?;
            // After a failed flush, pages can be clean although the disk lacks them.
            file.write_at(0, &[&file.copy(0..file.len())?])?;
            file.flush()
        })
    }

    fn mark_corrupt(&mut self, part: &Part) {
        if let Some(known) = self.history.parts.get_mut(part) {
            known.corrupt = true;
        }
    }

    /// Draws a segment file. Returns its partition, path and base offset, and whether it is the active segment.
    fn draw_log_file(&mut self, at: usize) -> Option<(TopicPartition, PathBuf, i64, bool)> {
        let disk = self.brokers[at].disk.clone();
        let dirs = disk.list(Path::new(TOPICS_DIR)).ok()?;
        let chosen = usize::try_from(self.fault_rng.below(dirs.len() as u64)).ok()?;
        let dir = dirs.get(chosen)?;
        let partition = parse_partition_dir(&dir.name)?;
        let path = Path::new(TOPICS_DIR).join(&dir.name);
        let files = disk.list(&path).ok()?;
        let logs: Vec<&str> = files.iter().filter_map(|file| file.name.strip_suffix(".log")).collect();
        let chosen = usize::try_from(self.fault_rng.below(logs.len() as u64)).ok()?;
        let base = logs.get(chosen)?;
        Some((partition, path.join(format!("{base}.log")), base.parse().ok()?, chosen + 1 == logs.len()))
    }

    fn extent(&self, at: usize, partition: TopicPartition, path: &Path, first: i64) -> Option<Extent> {
        let disk = &self.brokers[at].disk;
        let contents = Wal::inspect(disk, Path::new(WAL_DIR)).ok()?;
        let known = contents.partitions.get(&partition).and_then(|state| state.flushed).unwrap_or(0);
        let file = disk.open(path, 0).ok()?;
        let bytes = file.read(0, usize::try_from(file.len()).ok()?).ok()?;
        let mut position = 0_usize;
        let mut flushed = 0;
        let mut next = first;
        while let Some(header) = bytes.get(position..).and_then(|rest| BatchHeader::parse(rest).ok()) {
            if header.base_offset != next || position + header.size() > bytes.len() {
                break;
            }
            position += header.size();
            next = header.last_offset() + 1;
            if next <= known {
                flushed = position;
            }
        }
        Some(Extent { flushed: flushed as u64, used: position as u64, len: file.len() })
    }
}
