//! Work that a storage thread does off the append path: growing the active segment in advance, and finishing sealed
//! segments.

use std::fmt;
use std::sync::{Arc, Weak};

use millrace_mutation::mutation;
use millrace_types::Offset;
use parking_lot::{Mutex, MutexGuard};

use super::Log;
use super::allocation::{Allocation, Room};
use super::growth_rate::GrowthRate;
use crate::disk::DiskError;
use crate::producer_state::{encode_snapshot, keep_start_snapshot};
use crate::recovery::remove_snapshot;
use crate::segment::{FileKind, Segment, SegmentDirectory, file_name, write_whole};

/// A sealed segment to finish: truncate its file to the used length, write its index file and the producer
/// snapshot.
#[derive(Debug)]
struct Seal {
    generation: u64,
    segment: Arc<Segment>,
    snapshot: Option<(Offset, Vec<u8>)>,
    /// The producer snapshots inside the segment, which the new one replaces.
    obsolete: Vec<Offset>,
}

/// State shared by a log and its running job.
#[derive(Debug, Default)]
struct Backlog {
    seals: Mutex<Vec<Seal>>,
    /// The newest producer snapshot for which the disk had no space, with its generation and offset.
    postponed: Mutex<Option<(u64, Offset, Vec<u8>)>>,
    /// The local start whose producer snapshot could not be kept twice.
    uncopied: Mutex<Option<Offset>>,
    /// Counts truncations. A job holds this lock while it writes files, and skips work that was queued under an older
    /// count. It therefore writes no index file or producer snapshot for truncated records.
    generation: Mutex<u64>,
}

/// Tracks a log's pending and running background work: preallocation and finishing sealed segments.
#[derive(Debug)]
pub(super) struct BackgroundWork {
    backlog: Arc<Backlog>,
    /// The current job generation. A truncation increments it to invalidate older jobs.
    generation: u64,
    /// Prevents two concurrent jobs that grow the active segment. The job holds the matching `Arc` and passes it to its
    /// result, so this `Weak` is alive until the result is applied or dropped.
    allocating: Weak<()>,
    /// As `allocating`, for the job that preallocates the next segment's file.
    making: Weak<()>,
    /// As `allocating`, for the job that finishes sealed segments.
    finishing: Weak<()>,
    pub(super) pace: GrowthRate,
    /// Length of the file that was allocated for the next segment, if there is one.
    pub(super) spare: Option<u64>,
    pub(super) room: Arc<Room>,
    /// The latest request to write pages back: the base offset of the segment that was active then, and the position in
    /// it up to which the request went.
    pub(super) written_back: (Offset, u64),
}

/// Lets a job write producer snapshots in turn with the job that finishes sealed segments.
#[derive(Debug)]
pub(super) struct SnapshotTurn(Arc<Backlog>, u64);

impl SnapshotTurn {
    /// Holds off other jobs and truncations while the result lives. `None` if the log was truncated since the turn was
    /// issued.
    pub(super) fn take(&self) -> Option<MutexGuard<'_, u64>> {
        Some(self.0.generation.lock()).filter(|generation| **generation == self.1)
    }

    /// Durably writes a snapshot, unless the log was truncated since the turn was issued.
    pub(super) fn write(&self, home: &SegmentDirectory, offset: Offset, bytes: &[u8]) -> Result<(), DiskError> {
        self.take().map_or(Ok(()), |_turn| write_snapshot(home, offset, bytes))
    }

    /// Keeps the snapshot at a local start twice, under the same condition. `None` repeats a failed attempt. A failure
    /// is no error, because a full disk must still drop its uploaded segments.
    pub(super) fn copy(&self, home: &SegmentDirectory, offset: Option<Offset>) {
        let generation = self.0.generation.lock();
        if *generation != self.1 {
            return;
        }
        let failed = *self.0.uncopied.lock();
        let Some(offset) = offset.or(failed) else { return };
        let kept = unless_deleted(home, keep_start_snapshot(home, offset));
        if let (Err(error), None) = (&kept, failed) {
            tracing::warn!(%error, "cannot copy the producer snapshot at the local start; will retry");
        }
        *self.0.uncopied.lock() = kept.is_err().then_some(offset);
    }

    /// Finishes the segments that are sealed by now. Their producers are then saved, and their files may go (rule H6).
    #[mutation(RemoveBeforeSnapshot)]
    pub(super) fn finish_seals(&self, home: &SegmentDirectory) {
        finish_all(home, &self.0);
    }
}

impl BackgroundWork {
    pub(super) fn snapshot_turn(&self) -> SnapshotTurn {
        SnapshotTurn(self.backlog.clone(), self.generation)
    }

    /// Whether [`SnapshotTurn::copy`] has failed.
    pub(super) fn lacks_copy(&self) -> bool {
        self.backlog.uncopied.lock().is_some()
    }

    /// Creates the state and queues `unfinished`, the sealed segments that recovery found without a usable index file.
    pub(super) fn new(unfinished: Vec<Arc<Segment>>, room: Room) -> Self {
        let seal = |segment| Seal { generation: 0, segment, snapshot: None, obsolete: Vec::new() };
        let seals = unfinished.into_iter().map(seal).collect();
        let backlog = Arc::new(Backlog { seals: Mutex::new(seals), ..Backlog::default() });
        Self {
            backlog,
            generation: 0,
            allocating: Weak::new(),
            making: Weak::new(),
            finishing: Weak::new(),
            pace: GrowthRate::default(),
            spare: None,
            room: Arc::new(room),
            written_back: (-1, 0),
        }
    }

    pub(super) fn is_allocating(&self) -> bool {
        self.allocating.strong_count() > 0 || self.is_making_spare()
    }

    pub(super) fn is_making_spare(&self) -> bool {
        self.making.strong_count() > 0
    }

    /// Cancels all earlier jobs, and waits for a job that is already writing files.
    pub(super) fn void(&mut self) {
        let mut generation = self.backlog.generation.lock();
        *generation += 1;
        self.generation = *generation;
        self.backlog.seals.lock().retain(|seal| seal.generation == self.generation);
    }
}

/// A job for a storage thread: it preallocates space for appends, and writes the index files and producer snapshots of
/// sealed segments. It may block on the device.
pub struct PrepareJob {
    home: SegmentDirectory,
    backlog: Arc<Backlog>,
    room: Arc<Room>,
    allocation: Option<(Allocation, Arc<()>)>,
    /// The minimum and maximum length of the file to allocate for the next segment.
    spare: Option<((u64, u64), Arc<()>)>,
    seals: Option<Arc<()>>,
}

/// The result of a [`PrepareJob`], handed back to the log by [`Log::prepared`].
#[derive(Debug)]
pub struct Prepared {
    spare: Option<u64>,
    _tokens: [Option<Arc<()>>; 3],
}

impl fmt::Debug for PrepareJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let allocation = self.allocation.as_ref().map(|(allocation, _)| allocation);
        f.debug_struct("PrepareJob")
            .field("dir", &self.home.dir)
            .field("allocation", &allocation)
            .finish_non_exhaustive()
    }
}

impl PrepareJob {
    /// Splits the job so that its parts can run on different threads. The first value grows the active segment, which
    /// an append may need soon. The iterator yields the less urgent parts: preallocating the next segment's file, and
    /// finishing sealed segments, which can take seconds on a busy disk.
    pub fn split(mut self) -> (Option<Self>, impl Iterator<Item = Self>) {
        let part = |spare: Option<_>, seals: Option<_>| {
            let is_some = spare.is_some() || seals.is_some();
            let home = self.home.clone();
            let backlog = self.backlog.clone();
            is_some.then_some(Self { home, backlog, room: self.room.clone(), allocation: None, spare, seals })
        };
        let behind = [part(self.spare.take(), None), part(None, self.seals.take())];
        (self.allocation.is_some().then_some(self), behind.into_iter().flatten())
    }

    /// Runs the job. Failures are only logged: a later append or the next startup makes up for the missed work.
    #[must_use]
    pub fn run(self) -> Prepared {
        let Self { home, backlog, room, allocation, spare, seals } = self;
        let allocating = allocation.map(|(allocation, token)| {
            allocation.run(&home, &room);
            token
        });
        let (lens, making) = spare.unzip();
        let spare = lens.and_then(|lens| room.make_spare(&home, lens));
        if seals.is_some() {
            finish_all(&home, &backlog);
        }
        Prepared { spare, _tokens: [allocating, making, seals] }
    }
}

/// When this returns, no other thread is still at work on a segment that was sealed before the call.
fn finish_all(home: &SegmentDirectory, backlog: &Backlog) {
    loop {
        let generation = backlog.generation.lock();
        let Some(seal) = backlog.seals.lock().pop() else {
            let postponed = backlog.postponed.lock().take();
            if let Some((_, offset, bytes)) = postponed.filter(|(made, ..)| *made == *generation) {
                let _logged_before = save_producers(home, backlog, *generation, offset, bytes);
            }
            return;
        };
        if *generation == seal.generation
            && let Err(error) = finish(home, backlog, seal)
        {
            tracing::warn!(%error, "cannot write the index file or the producer snapshot of a sealed segment; will retry at startup");
        }
    }
}

fn finish(home: &SegmentDirectory, backlog: &Backlog, seal: Seal) -> Result<(), DiskError> {
    let indexed = unless_deleted(home, seal.segment.finish_seal());
    let save = |(offset, bytes)| save_producers(home, backlog, seal.generation, offset, bytes);
    let saved = seal.snapshot.map_or(Ok(()), save);
    let removed = saved.and_then(|()| seal.obsolete.iter().try_for_each(|offset| remove_snapshot(home, *offset)));
    indexed.and(removed)
}

/// Writes a producer snapshot. On a full disk it is kept for another attempt, since the segments before it may be
/// removed to make room.
fn save_producers(
    home: &SegmentDirectory,
    backlog: &Backlog,
    generation: u64,
    offset: Offset,
    bytes: Vec<u8>,
) -> Result<(), DiskError> {
    let written = write_snapshot(home, offset, &bytes);
    let mut postponed = backlog.postponed.lock();
    if postponed.as_ref().is_none_or(|(made, at, _)| (*made, *at) <= (generation, offset)) {
        *postponed = written.as_ref().is_err_and(DiskError::is_full).then_some((generation, offset, bytes));
    }
    written
}

/// Writes a producer snapshot. It must be durable, because the earlier segments and their snapshots may be deleted
/// later.
pub(super) fn write_snapshot(home: &SegmentDirectory, offset: Offset, bytes: &[u8]) -> Result<(), DiskError> {
    let written = write_whole(&home.disk, &home.dir, &file_name(offset, FileKind::Snapshot), bytes);
    unless_deleted(home, written.and_then(|()| home.disk.sync_dir(&home.dir)))
}

/// Ignores the failure of a write if the log's directory is gone. The partition was deleted, so nobody needs the file.
fn unless_deleted(home: &SegmentDirectory, result: Result<(), DiskError>) -> Result<(), DiskError> {
    match result {
        Err(error) if error.is_not_found() && home.disk.list(&home.dir).is_err_and(|dir| dir.is_not_found()) => Ok(()),
        result => result,
    }
}

impl Log {
    /// Queues a sealed segment that ends at the log end offset, so that the next job writes its index file and producer
    /// snapshot.
    pub(super) fn queue_seal(&mut self, segment: Arc<Segment>) {
        let end = self.log_end();
        // Write a snapshot even if there are no producers, so that recovery need not replay the batches before it.
        let snapshot = Some((end, encode_snapshot(end, &self.producers)));
        let obsolete = self.points.end_segment(end);
        self.ahead.backlog.seals.lock().push(Seal { generation: self.ahead.generation, segment, snapshot, obsolete });
    }

    /// Returns work for a storage thread: growing the active segment, preallocating the next segment's file, finishing
    /// sealed segments. A kind of work is left out while an earlier job of that kind is unfinished. `None` if no work
    /// remains or the log is poisoned.
    pub fn prepare(&mut self) -> Option<PrepareJob> {
        if self.is_poisoned() {
            return None;
        }
        let token = |slot: &mut Weak<()>| {
            let token = Arc::new(());
            *slot = Arc::downgrade(&token);
            token
        };
        // Decide on the next segment's file (the spare) first. The growth of the active segment depends on it: a large
        // segment does not grow while the spare is being allocated.
        let spare = if self.ahead.is_making_spare() { None } else { self.wanted_spare() };
        let spare = spare.map(|lens| (lens, token(&mut self.ahead.making)));
        let allocation = if self.ahead.allocating.strong_count() == 0 { self.allocation() } else { None };
        let allocation = allocation.map(|allocation| (allocation, token(&mut self.ahead.allocating)));
        let seals = self.has_waiting_seals().then(|| token(&mut self.ahead.finishing));
        let is_some = spare.is_some() || allocation.is_some() || seals.is_some();
        is_some.then(|| PrepareJob {
            home: self.home.clone(),
            backlog: self.ahead.backlog.clone(),
            room: self.ahead.room.clone(),
            allocation,
            spare,
            seals,
        })
    }

    /// Whether sealed segments wait for a job of [`Log::prepare`] to write their index files.
    #[must_use]
    pub fn has_waiting_seals(&self) -> bool {
        self.ahead.finishing.strong_count() == 0 && !self.ahead.backlog.seals.lock().is_empty()
    }

    /// Applies the result of a prepare job. After this call, another job of the same kind can start.
    pub fn prepared(&mut self, prepared: Prepared) {
        self.ahead.spare = prepared.spare.or(self.ahead.spare);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::tests::{config, open_log, sim};

    #[test]
    fn a_snapshot_for_a_deleted_partition_is_no_failure() {
        let home = SegmentDirectory { dir: "deleted".into(), ..open_log(&sim(), config()).home };
        assert!(write_snapshot(&home, 5, b"state").is_ok());
        assert!(
            unless_deleted(&SegmentDirectory { dir: "".into(), ..home }, Err(DiskError::NotFound { path: "a".into() }))
                .is_err()
        );
    }
}
