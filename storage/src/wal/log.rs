//! The open write-ahead log: starting, writing, flushing, snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{
    BrokerId, DirectoryId, Offset, SKIPPED_EPOCHS, START_BITS, Timestamp, TopicPartition, first_epoch,
    generation_above, restoration_of,
};
use thiserror::Error;

use super::codec::{self, DecodeError};
use super::record::{ProcessStart, Record, ReportedStart, SeenStart, Voter, VoterRole, WalHeartbeat};
use super::state::{HardState, ProcessStarts, STARTS_KEPT, State};
use crate::disk::{Disk, DiskError};
use crate::journal::{Journal, JournalError, JournalFlush, JournalOptions, JournalReport, NotePlace};

/// Name of the journal in its directory.
pub(crate) const NAME: &str = "qstate";
/// WAL records are packed into journal records of about this many bytes.
const CHUNK: usize = 1 << 20;

/// Describes the current start of the broker's process. `Wal::open` adds the incarnation number, which counts the
/// starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewStart {
    /// Identity of the data directory; a WAL from another directory is refused.
    pub directory: DirectoryId,
    /// Identity of the operating system's boot.
    pub boot_id: String,
    /// A random number drawn for this start. The WAL heartbeats of the previous process are put into its lower half.
    pub nonce: u64,
}

/// Why the write-ahead log cannot be opened.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum WalError {
    /// The WAL's journal is missing, corrupt or on a failing disk.
    ///
    /// A lost WAL is never replaced by an empty one, because the broker would forget its votes (rule W6). It has to be
    /// salvaged first (rule W10).
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A record cannot be decoded.
    #[error("{}: record {number}: {error}", path.display())]
    Record {
        /// The journal's file.
        path: PathBuf,
        /// Number of the journal's record, from 0.
        number: usize,
        /// Why the record cannot be decoded.
        error: DecodeError,
    },
    /// The write-ahead log belongs to another data directory.
    #[error("the write-ahead log belongs to directory {found}, not to {expected}")]
    WrongDirectory {
        /// Identity of the data directory.
        expected: DirectoryId,
        /// The directory id recorded in the write-ahead log.
        found: DirectoryId,
    },
}

impl From<DiskError> for WalError {
    fn from(error: DiskError) -> Self {
        Self::Journal(JournalError::Disk(error))
    }
}

/// The contents of a write-ahead log, as read by an inspection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalContents {
    /// The last 32 process starts, oldest first.
    pub starts: Vec<ProcessStart>,
    /// Every known partition.
    pub partitions: BTreeMap<TopicPartition, HardState>,
    /// The latest known process start of other brokers, per data directory.
    pub seen: Vec<SeenStart>,
    /// The latest WAL heartbeat per data directory.
    pub wal_heartbeats: BTreeMap<DirectoryId, WalHeartbeat>,
    /// Result of reading the journal.
    pub report: JournalReport,
}

/// Replays `records`, which were read from `path`, and returns the resulting state.
pub(super) fn replay(path: &Path, records: &[Bytes]) -> Result<State, WalError> {
    let mut state = State::default();
    for (number, bytes) in records.iter().enumerate() {
        let decoded =
            codec::decode_all(bytes).map_err(|error| WalError::Record { path: path.to_owned(), number, error })?;
        for record in decoded.iter() {
            state.apply(record);
        }
    }
    Ok(state)
}

/// Packs the WAL records into journal records of at most about [`CHUNK`] bytes each.
pub(super) fn encode(path: &Path, records: &[Record]) -> Result<Vec<Vec<u8>>, DiskError> {
    let mut chunks = Vec::new();
    let mut chunk = Vec::new();
    for record in records {
        codec::encode(record, &mut chunk)
            .map_err(|error| DiskError::io(path, "encode", io::Error::new(io::ErrorKind::InvalidInput, error)))?;
        if chunk.len() >= CHUNK {
            chunks.push(std::mem::take(&mut chunk));
        }
    }
    chunks.extend((!chunk.is_empty()).then_some(chunk));
    Ok(chunks)
}

/// The records that mark every partition of a restored directory as recovering.
#[mutation(RestoredReplicasCount => Vec::new())]
fn recovering(state: &State) -> Vec<Record> {
    state.partitions.keys().map(|tp| Record::Recovering { tp: *tp, recovering: true }).collect()
}

/// The open write-ahead log.
#[derive(Debug)]
pub struct Wal {
    pub(super) journal: Journal,
    pub(super) state: State,
    starts: ProcessStarts,
    report: JournalReport,
    /// Partitions that had a failed flush, but whose `Suspect` record could not be written yet because the disk was
    /// full. The value is the flushed offset from before the failure.
    unrecorded_suspects: BTreeMap<TopicPartition, Option<Offset>>,
}

impl Wal {
    /// Opens the WAL in `dir`, or creates it if `options.create` is set. Durably records the current process start,
    /// with an incarnation number one above the highest so far.
    ///
    /// # Errors
    /// [`WalError`].
    pub fn open(disk: &Arc<dyn Disk>, dir: &Path, options: JournalOptions, start: NewStart) -> Result<Self, WalError> {
        Self::open_restored(disk, dir, options, start, None)
    }

    /// Like [`Wal::open`]. With `restoration`, the start begins that restoration or a later one, and every partition
    /// is marked as recovering.
    pub(crate) fn open_restored(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        options: JournalOptions,
        start: NewStart,
        restoration: Option<u64>,
    ) -> Result<Self, WalError> {
        disk.create_dir(dir)?;
        disk.sync_dir(dir.parent().unwrap_or_else(|| Path::new("")))?;
        let (journal, records, report) = Journal::open(disk, dir, NAME, options)?;
        let state = replay(journal.path(), &records)?;
        if let Some(known) = state.starts.last().filter(|known| known.directory != start.directory) {
            return Err(WalError::WrongDirectory { expected: start.directory, found: known.directory });
        }
        let next = state.starts.last().map_or(1, |known| known.incarnation.saturating_add(1));
        let incarnation = restoration.map_or(next, |least| least.max(restoration_of(next) + 1) << START_BITS | 1);
        let mut records = restoration.map_or_else(Vec::new, |_| recovering(&state));
        let NewStart { directory, boot_id, nonce } = start;
        let nonce = nonce | u64::from(state.wal_heartbeats_of(directory, next - 1));
        let current = ProcessStart { directory, incarnation, boot_id, nonce };
        let earlier = state.starts[state.starts.len().saturating_sub(STARTS_KEPT - 1)..].to_vec();
        let starts = ProcessStarts { current: current.clone(), earlier };
        let mut wal = Self { journal, state, starts, report, unrecorded_suspects: BTreeMap::new() };
        records.push(Record::ProcessStart(current));
        wal.write(&records)?;
        wal.flush_start()?;
        Ok(wal)
    }

    /// Durably raises the epoch of each partition without other voters, above those that it may have led after the copy
    /// of this directory was taken (rule R22). Clients would otherwise take new records for those that they have read.
    ///
    /// The step depends on the wall clock `now`, so that two restorations of one copy rarely get the same epoch.
    /// A partition without a configuration counts as alone, unless the log `may_lack_voters`.
    #[mutation(RepeatRestoredEpoch => Ok(()))]
    pub(crate) fn skip_forgotten_epochs(&mut self, now: Timestamp, may_lack_voters: bool) -> Result<(), DiskError> {
        let step = i32::try_from(SKIPPED_EPOCHS + (now / 1_000).rem_euclid(SKIPPED_EPOCHS)).unwrap_or(0);
        let is_voter = |voter: &&Voter| voter.role != VoterRole::Learner;
        let skip = |(tp, state): (TopicPartition, &HardState)| {
            let voters = state.configuration.iter().flat_map(|known| &known.voters).filter(is_voter).count();
            let is_alone = voters == 1 || (voters == 0 && !may_lack_voters);
            // The last epochs of a generation stay free for elections.
            let last = first_epoch(generation_above(state.epoch)) - 2 * step;
            let epoch = state.epoch.saturating_add(step);
            (is_alone && !state.epochs.is_empty() && epoch < last).then_some(Record::Vote {
                tp,
                epoch,
                voted_for: None,
            })
        };
        self.write(&self.partitions().filter_map(skip).collect::<Vec<_>>())?;
        self.flush()
    }

    /// Notes the end of the log at `place`, now and after each flush. All its records must be durable.
    pub(crate) fn note_ends(&mut self, place: NotePlace) {
        self.journal.note_ends(place);
    }

    /// Flushes the process start record: the incarnation number must be durable before it is used.
    #[mutation(IncarnationNotFlushed => Ok(()))]
    fn flush_start(&mut self) -> Result<(), DiskError> {
        self.flush()
    }

    /// Reads the log in `dir` without changing anything: no start is recorded and no torn tail is truncated.
    ///
    /// # Errors
    /// [`WalError`].
    pub fn inspect(disk: &dyn Disk, dir: &Path) -> Result<WalContents, WalError> {
        let (records, report) = Journal::inspect(disk, dir, NAME)?;
        let State { starts, partitions, seen, wal_heartbeats, reported: _ } = replay(dir, &records)?;
        Ok(WalContents { starts, partitions, seen: seen.into_values().collect(), wal_heartbeats, report })
    }

    /// Appends `records`; they are durable after the next successful [`Wal::flush`].
    ///
    /// # Errors
    /// A full disk leaves the log as it was; any other failure closes it for writing.
    pub fn write(&mut self, records: &[Record]) -> Result<(), DiskError> {
        if self.unrecorded_suspects.is_empty() {
            return self.append(records);
        }
        let mut all = Vec::with_capacity(2 * self.unrecorded_suspects.len() + records.len());
        for (tp, flushed) in &self.unrecorded_suspects {
            all.extend(flushed.map(|upto| Record::Flushed { tp: *tp, upto }));
            all.push(Record::Suspect { tp: *tp });
        }
        all.extend_from_slice(records);
        match self.append(&all) {
            Ok(()) => self.unrecorded_suspects.clear(),
            // If the disk is too full for the pending `Suspect` records, write `records` alone, so that other
            // partitions can still record votes. This is allowed only if none of `records` belongs to a partition with
            // a pending `Suspect` record.
            Err(error) => {
                let must_wait = records.is_empty() || records.iter().any(|record| self.follows_suspect(record));
                if must_wait || !error.is_full() {
                    return Err(error);
                }
                self.append(records)?;
            }
        }
        Ok(())
    }

    /// Whether the record is about a partition whose `Suspect` record is waiting for disk space.
    fn follows_suspect(&self, record: &Record) -> bool {
        record.partition().is_some_and(|partition| self.unrecorded_suspects.contains_key(&partition))
    }

    /// Records failed flushes. `suspects` lists each affected partition with its flushed offset from before the
    /// failure. That offset, if given, is written first, followed by a `Suspect` record.
    ///
    /// If the disk is full, these records are kept and written ahead of the partition's later records. That order
    /// matters, because a later truncation or removal clears the `suspect` flag. A `Suspect` record written after it
    /// would wrongly set the flag again.
    ///
    /// # Errors
    /// As for [`Wal::write`].
    pub fn write_suspects(
        &mut self,
        suspects: impl IntoIterator<Item = (TopicPartition, Option<Offset>)>,
    ) -> Result<(), DiskError> {
        for (tp, flushed) in suspects {
            // Keep the offset from before the first failure; later flushes cannot be trusted.
            self.unrecorded_suspects.entry(tp).or_insert(flushed);
        }
        self.write(&[])
    }

    fn append(&mut self, records: &[Record]) -> Result<(), DiskError> {
        let chunks = encode(self.journal.path(), records)?;
        let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
        self.journal.append(&chunks).map_err(|error| self.disk_error(error))?;
        for record in records.iter() {
            self.state.apply(record);
        }
        Ok(())
    }

    /// Makes everything written so far durable, then compacts the journal into a snapshot if one is due.
    ///
    /// # Errors
    /// A failed flush; the log is then closed for writing.
    pub fn flush(&mut self) -> Result<(), DiskError> {
        self.flush_work().run()?;
        self.after_flush()
    }

    /// Returns a job that flushes everything written so far, on any thread. Call [`Wal::after_flush`] once it succeeds.
    #[must_use]
    pub fn flush_work(&self) -> JournalFlush {
        self.journal.flush_work()
    }

    /// Records the flushed position in the journal, then compacts the journal into a snapshot if one is due.
    ///
    /// # Errors
    /// The position cannot be recorded, or a failed snapshot has closed the WAL for writing. Other snapshot failures
    /// are only logged, and the snapshot is retried later.
    pub fn after_flush(&mut self) -> Result<(), DiskError> {
        self.journal.mark().map_err(|error| self.disk_error(error))?;
        if !self.journal.needs_snapshot() {
            return Ok(());
        }
        match self.snapshot() {
            Err(error) if self.is_closed() => Err(error),
            Err(error) => {
                tracing::warn!(%error, "cannot write a snapshot of the write-ahead log; will retry later");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// The state from which a replica or witness opens again (rule R28).
    ///
    /// # Errors
    /// A flush has failed, so the state may not be durable.
    pub fn stored(&self, tp: TopicPartition) -> Result<HardState, DiskError> {
        self.journal.poison().check(self.journal.path())?;
        Ok(self.partition(tp).cloned().unwrap_or_default())
    }

    /// Whether a flush failed, so that the log takes no more writes.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.journal.poison().is_set()
    }

    fn snapshot(&mut self) -> Result<(), DiskError> {
        let records: Vec<Record> = self.state.records().collect();
        let chunks = encode(self.journal.path(), &records)?;
        let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
        self.journal.snapshot(&chunks).map_err(|error| self.disk_error(error))
    }

    fn disk_error(&self, error: JournalError) -> DiskError {
        match error {
            JournalError::Disk(error) => error,
            error => DiskError::io(self.journal.path(), "append", io::Error::new(io::ErrorKind::InvalidInput, error)),
        }
    }

    /// The hard state of a partition; `None` when there is no record of it, or it was forgotten.
    #[must_use]
    pub fn partition(&self, tp: TopicPartition) -> Option<&HardState> {
        self.state.partitions.get(&tp)
    }

    /// Every known partition, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &HardState)> {
        self.state.partitions.iter().map(|(tp, state)| (*tp, state))
    }

    /// For each peer, the latest process start of this broker that the peer has recorded.
    pub fn reported_starts(&self) -> impl Iterator<Item = ReportedStart> {
        self.state.reported.values().copied()
    }

    /// The latest known process start of other brokers, per data directory.
    pub fn seen_starts(&self) -> impl Iterator<Item = SeenStart> {
        self.state.seen.values().copied()
    }

    /// The brokers with which this directory has had a session.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<BrokerId> {
        self.state.peers()
    }

    /// The last WAL heartbeat that this broker has heard of a peer's process; 0 for none.
    #[must_use]
    pub fn wal_heartbeats_of(&self, seen: SeenStart) -> u32 {
        self.state.wal_heartbeats_of(seen.directory, seen.incarnation)
    }

    /// The current process start and those before it.
    #[must_use]
    pub fn starts(&self) -> &ProcessStarts {
        &self.starts
    }

    /// Result of opening the journal.
    #[must_use]
    pub fn report(&self) -> &JournalReport {
        &self.report
    }
}
