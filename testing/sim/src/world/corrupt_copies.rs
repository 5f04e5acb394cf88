//! Corrupts the active segments and the journal of any machine while it is down (rules W8, F7).
//!
//! A batch is hit only if another machine has acknowledged it, and was never hit there. So one good copy of each record
//! remains, and the usual checkers demand that no record is lost.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_storage::wal::Wal;
use millrace_storage::{Disk, DiskError, SimDisk, TOPICS_DIR, WAL_DIR, parse_partition_dir, partition_dir};
use millrace_types::{Offset, TopicPartition};

use super::World;
use crate::coverage::Case;

/// The layout of the shared journal (`docs/file_format.md`).
const JOURNAL_DIR: &str = "journal";
const FILE_HEAD: usize = 4_096;
const RECORD_HEAD: usize = 32;
const ENTRY_HEAD: usize = 36;

/// The attempts of one crash. Many would hit a last copy, and are left out.
const ATTEMPTS: usize = 6;

/// An intact batch in a file.
struct Batch {
    partition: TopicPartition,
    header: BatchHeader,
    /// The bytes without which recovery cannot find it in this file.
    needs: Range<usize>,
}

/// A file with batches.
struct Target {
    path: PathBuf,
    batches: Vec<Batch>,
    /// The bytes that may be hit.
    range: Range<usize>,
    /// A recovery takes bad bytes from this position on for a torn write, except below the flushed offsets.
    torn_from: usize,
}

impl World {
    /// Corrupts some files of machine `at`, which is down.
    pub(super) fn corrupt_copies(&mut self, at: usize) {
        let disk = self.brokers[at].disk.clone();
        let Ok(wal) = self.keep_flushed_offsets(at).map(|()| Wal::inspect(&disk, Path::new(WAL_DIR))) else { return };
        let partitions = wal.into_iter().flat_map(|wal| wal.partitions);
        let flushed = partitions.filter_map(|(partition, state)| Some((partition, state.flushed?))).collect();
        for _ in 0..ATTEMPTS {
            // After a crash of the process alone, the page cache would hide that the journal has the only durable copy.
            let in_journal = self.brokers[at].off && self.fault_rng.chance(30);
            if let Some(target) = if in_journal { self.draw_journal(&disk) } else { self.draw_active_segment(&disk) } {
                self.corrupt_file(at, &target, &flushed);
            }
        }
    }

    fn corrupt_file(&mut self, at: usize, target: &Target, flushed: &BTreeMap<TopicPartition, Offset>) {
        let from = target.range.start + self.fault_rng.below(target.range.len() as u64) as usize;
        let range = from..target.range.end.min(from + self.fault_rng.pick(&[1, 1, 8, 64, 512]));
        let is_flushed =
            |batch: &Batch| flushed.get(&batch.partition).is_some_and(|end| batch.header.last_offset() < *end);
        let is_hit = |batch: &&Batch| batch.needs.start < range.end && range.start < batch.needs.end;
        let hit: Vec<&Batch> = target.batches.iter().filter(is_hit).collect();
        let in_journal = target.path.starts_with(JOURNAL_DIR);
        let mut may_be_torn =
            target.batches.iter().filter(|batch| batch.needs.end > target.torn_from && (in_journal || is_hit(batch)));
        let is_known = range.end <= target.torn_from || may_be_torn.all(is_flushed);
        if !is_known || !hit.iter().all(|batch| self.has_good_copy(batch, at)) {
            return;
        }
        let disk = self.brokers[at].disk.clone();
        let path = &target.path;
        let bytes = range.start as u64..range.end as u64;
        let kind = self.fault_rng.below(2);
        let garbage: Vec<u8> = range.clone().map(|_| (self.fault_rng.below(256) * kind) as u8).collect();
        let injected = if range.len() == 1 {
            disk.flip_bit(path, bytes.start, self.fault_rng.below(8) as u8)
        } else {
            disk.open(path, 0).and_then(|file| file.write_at(bytes.start, &[&garbage]).and_then(|()| file.flush()))
        };
        let batches: Vec<_> = hit.iter().map(|batch| (batch.partition.to_string(), batch.header.base_offset)).collect();
        let broker = self.brokers[at].broker;
        let name = path.display();
        self.trace.line(self.micros(), format_args!("corruption {kind} on {broker} of {name} {bytes:?}: {batches:?}"));
        if in_journal && range.end > target.torn_from {
            // Deleted batches are not taken from a bad last record, so their logs begin with a gap.
            let last = target.batches.iter().filter(|batch| batch.needs.end > target.torn_from);
            self.brokers[at].corrupted.extend(last.map(|batch| batch.partition));
        }
        if in_journal {
            // The journal may have had the end of the segment before, so the start takes a torn end there for a gap.
            let has_later_segment = |partition: &TopicPartition| {
                let files = disk.list(&partition_dir(*partition)).unwrap_or_default();
                let mut bases = files.iter().filter_map(|file| file.name.strip_suffix(".log")?.parse::<Offset>().ok());
                bases.any(|base| base > flushed.get(partition).copied().unwrap_or(0))
            };
            let machine = &mut self.brokers[at];
            machine.corrupted.extend(machine.mirrors.keys().copied().filter(has_later_segment));
        }
        for Batch { partition, header, .. } in hit {
            self.brokers[at].corrupted.insert(*partition);
            self.brokers[at].corrupted_batches.insert(header.crc);
            let mut replicas = self.brokers.iter().filter(|machine| machine.mirrors.contains_key(partition));
            let is_everywhere = replicas.all(|machine| machine.corrupted.contains(partition));
            let case = if in_journal { Case::CorruptJournal } else { Case::CorruptSegment };
            self.history.coverage.count(case, injected.is_ok());
            self.history.coverage.count(Case::CorruptInternal, injected.is_ok() && self.is_internal(*partition));
            self.history.coverage.count(Case::AllCorrupt, is_everywhere);
        }
    }

    /// Whether a machine other than `at` has acknowledged `batch`, and has never had it corrupted.
    fn has_good_copy(&self, Batch { partition, header, .. }: &Batch, at: usize) -> bool {
        self.brokers.iter().enumerate().filter(|(other, _)| *other != at).any(|(_, machine)| {
            let mirror = machine.mirrors.get(partition).filter(|mirror| header.last_offset() < mirror.acknowledged);
            let own = mirror.and_then(|mirror| mirror.batches.get(&header.base_offset));
            own.is_some_and(|own| (own.epoch, own.crc) == (header.leader_epoch, header.crc))
                && !machine.corrupted_batches.contains(&header.crc)
        })
    }

    /// Whether a running broker knows the partition as that of a coordinator.
    fn is_internal(&self, partition: TopicPartition) -> bool {
        let mut processes = self.brokers.iter().filter_map(|machine| machine.process.as_deref());
        processes.any(|process| process.image().topic_by_id(partition.topic).is_some_and(|topic| topic.internal))
    }

    /// The coordinators' logs are drawn more often, since only a change of leader makes anybody read them.
    fn draw_active_segment(&mut self, disk: &SimDisk) -> Option<Target> {
        let internal: Vec<TopicPartition> = self.ghosts.keys().copied().filter(|at| self.is_internal(*at)).collect();
        let dir = if !internal.is_empty() && self.fault_rng.chance(25) {
            partition_dir(self.fault_rng.pick(&internal))
        } else {
            self.draw_entry(disk, Path::new(TOPICS_DIR), "")?
        };
        let partition = parse_partition_dir(dir.file_name()?.to_str()?)?;
        let files = disk.list(&dir).ok()?;
        let path = dir.join(&files.iter().rfind(|file| file.name.ends_with(".log"))?.name);
        let bytes = contents(disk, &path).ok()?;
        let batches: Vec<Batch> =
            intact_batches(&bytes).map(|(needs, header)| Batch { partition, header, needs }).collect();
        Some(Target { path, range: 0..batches.last()?.needs.end, batches, torn_from: 0 })
    }

    /// Only a file that no earlier fault has hit is drawn, since its records can be walked.
    fn draw_journal(&mut self, disk: &SimDisk) -> Option<Target> {
        let path = self.draw_entry(disk, Path::new(JOURNAL_DIR), ".journal")?;
        let bytes = contents(disk, &path).ok()?;
        let number = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
        let mut batches = Vec::new();
        let mut starts = Vec::new();
        let mut at = FILE_HEAD;
        let tag = number(FILE_HEAD).filter(|tag| *tag != 0)?;
        while number(at) == Some(tag) {
            let end = at + RECORD_HEAD + number(at + 8)?;
            starts.push(at);
            at += RECORD_HEAD;
            while at < end {
                let head = at;
                let entry = at + ENTRY_HEAD..at + ENTRY_HEAD + number(at + ENTRY_HEAD - 4)?;
                let found: Vec<_> = intact_batches(bytes.get(entry.clone())?).collect();
                if found.iter().map(|(range, _)| range.len()).sum::<usize>() != entry.len().max(1) {
                    return None;
                }
                let topic = millrace_types::TopicId(uuid::Uuid::from_slice(&bytes[head..head + 16]).ok()?);
                let partition = TopicPartition::new(topic, i32::try_from(number(head + 16)?).ok()?);
                let batch = |(range, header): (Range<usize>, _)| Batch {
                    partition,
                    header,
                    needs: head..entry.start + range.end,
                };
                batches.extend(found.into_iter().map(batch));
                at = entry.end;
            }
            at = end.next_multiple_of(8);
        }
        // The very last record may be torn, so the one before it has no intact successor either.
        let torn_from = starts[starts.len().saturating_sub(2)];
        Some(Target { path, range: FILE_HEAD..batches.last()?.needs.end, batches, torn_from })
    }

    fn draw_entry(&mut self, disk: &SimDisk, dir: &Path, suffix: &str) -> Option<PathBuf> {
        let mut entries = disk.list(dir).ok()?;
        entries.retain(|entry| entry.name.ends_with(suffix));
        entries.get(self.fault_rng.below(entries.len() as u64) as usize).map(|entry| dir.join(&entry.name))
    }
}

fn contents(disk: &SimDisk, path: &Path) -> Result<Bytes, DiskError> {
    disk.open(path, 0).and_then(|file| file.copy(0..file.len()))
}

/// Finds the batches with a valid checksum, also behind corrupt bytes.
fn intact_batches(bytes: &[u8]) -> impl Iterator<Item = (Range<usize>, BatchHeader)> {
    const MAGIC_AT: usize = 16;
    let mut next = 0;
    std::iter::from_fn(move || {
        let batch_at = |at: usize| {
            let header = BatchHeader::parse(&bytes[at..]).ok()?;
            let range = at..at + header.size();
            header.is_checksum_valid(bytes.get(range.clone())?).then_some((range, header))
        };
        let mut starts = (next..bytes.len().saturating_sub(MAGIC_AT)).filter(|at| bytes[at + MAGIC_AT] == 2);
        starts.find_map(batch_at).inspect(|(range, _)| next = range.end)
    })
}
