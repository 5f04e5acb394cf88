//! The WAL thread, and the code that records the group commit's flushed offsets in the WAL.
//!
//! WAL writes are batched like flush jobs: the thread appends all queued writes, flushes once, and runs their
//! callbacks. It releases the WAL lock during the flush, so the group commit can record flushed offsets without
//! waiting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::{Receiver, Sender, TrySendError, select_biased};
use millrace_types::{Offset, TopicPartition};
use parking_lot::{Mutex, MutexGuard};

use super::job::JobCallback;
use super::stats::StorageStats;
use crate::disk::DiskError;
use crate::wal::{HardState, Record, Wal};

/// Maximum number of writes made durable by one flush; further ones wait for the next.
const MAX_WRITES: usize = 16_384;

/// A message in the queue of the WAL thread.
pub(super) enum WalMessage {
    Write { records: Vec<Record>, done: JobCallback, ticket: u64 },
    Stop,
}

/// A truncation or removal of a partition's log. It invalidates the flushed offsets of earlier flush jobs.
#[derive(Clone, Copy)]
struct VoidedLog {
    ticket: u64,
    removed: bool,
}

/// Flushed offsets not yet appended to the WAL, one per partition, each with its flush job's ticket (submission
/// number).
type FlushedOffsets = BTreeMap<TopicPartition, (Offset, u64)>;

fn flushed_records(offsets: &FlushedOffsets) -> Vec<Record> {
    offsets.iter().map(|(tp, (upto, _))| Record::Flushed { tp: *tp, upto: *upto }).collect()
}

/// The write-ahead log, and the state that decides which flushed offsets are still valid to append.
struct Inner {
    wal: Wal,
    /// The latest truncation or removal of each partition. An entry is needed only until all flush jobs that were sent
    /// before that truncation or removal have finished.
    voided: BTreeMap<TopicPartition, VoidedLog>,
    /// The error of the first group flush that failed.
    failure: Option<DiskError>,
    /// Whether the warning that the WAL has no space for flushed offsets has been logged.
    warned_of_full_disk: bool,
}

impl Inner {
    /// Whether `tp` was truncated or removed after the flush job with submission number `ticket` was sent.
    fn is_void(&self, tp: &TopicPartition, ticket: u64) -> bool {
        self.voided.get(tp).is_some_and(|voided| voided.ticket > ticket)
    }

    /// Filters out of `offsets` the entries that a later truncation or removal has invalidated.
    fn valid(&self, mut offsets: FlushedOffsets) -> FlushedOffsets {
        offsets.retain(|tp, (_, ticket)| !self.is_void(tp, *ticket));
        offsets
    }

    /// Whether `tp` was removed after the flush job with `ticket` was sent, so that a failure of the job no longer
    /// matters. A truncation does not count, because the records that it keeps may still be unflushed.
    fn is_removed(&self, tp: &TopicPartition, ticket: u64) -> bool {
        self.voided.get(tp).is_some_and(|voided| voided.ticket > ticket && voided.removed)
    }
}

/// The write-ahead log as the storage threads share it.
pub(super) struct SharedWal {
    inner: Mutex<Inner>,
    /// Flushed offsets waiting to be appended. Lock order: `inner` first, then this mutex.
    flushed: Mutex<FlushedOffsets>,
    /// Whether something was appended since the last flush. Changed under the lock of `inner`.
    dirty: AtomicBool,
    /// Wakes the WAL thread; holds at most one wake-up.
    wake: Sender<()>,
    stats: Arc<StorageStats>,
}

impl SharedWal {
    pub(super) fn new(wal: Wal, wake: Sender<()>, stats: Arc<StorageStats>) -> Self {
        let inner = Inner { wal, voided: BTreeMap::new(), failure: None, warned_of_full_disk: false };
        Self { inner: Mutex::new(inner), flushed: Mutex::default(), dirty: AtomicBool::new(false), wake, stats }
    }

    /// See [`Wal::stored`].
    pub(super) fn stored(&self, tp: TopicPartition) -> Result<HardState, DiskError> {
        self.inner.lock().wal.stored(tp)
    }

    /// Asks the WAL thread to make everything durable that is appended, or waits to be appended.
    pub(super) fn request_flush(&self) {
        match self.wake.try_send(()) {
            // Both errors are harmless. `Full`: a wake-up is already pending and covers this request too.
            // `Disconnected`: the WAL thread has ended, so nothing is acknowledged any more.
            Ok(()) | Err(TrySendError::Full(()) | TrySendError::Disconnected(())) => {}
        }
    }

    /// Records a group's flushed offsets, given as (partition, offset, ticket of the job). If the WAL is busy, the WAL
    /// thread appends them later. They become durable with the next WAL flush.
    pub(super) fn record_flushed(&self, jobs: Vec<(TopicPartition, Offset, u64)>) {
        let last_ticket = jobs.iter().map(|job| job.2).max().unwrap_or(0);
        let mut flushed = self.flushed.lock();
        for (tp, upto, ticket) in jobs {
            // The later flush job wins, even if a truncation in between has lowered the offset.
            let latest = flushed.entry(tp).or_insert((upto, ticket));
            if ticket > latest.1 {
                *latest = (upto, ticket);
            }
        }
        drop(flushed);
        // A flushed offset must not reach the WAL before a write that is already queued. That write may record the
        // leader epoch of a batch below the offset. If recovery finds a flushed batch whose epoch is not recorded, it
        // reports corruption.
        if self.has_writes_waiting() {
            return;
        }
        if let Some(mut inner) = self.inner.try_lock() {
            self.append_flushed(&mut inner, self.take_flushed(|| false));
            // Flush jobs run in the order of their tickets (submission numbers), so every job up to `last_ticket` is
            // done. An entry in `voided` only affects jobs with a lower ticket. Drop the entries that affect no later
            // job.
            if self.flushed.lock().is_empty() {
                inner.voided.retain(|_, voided| voided.ticket > last_ticket + 1);
            }
        }
    }

    /// Marks the logs of a failed group flush as suspect, so that recovery does not trust unflushed records that it
    /// finds in the page cache.
    ///
    /// The offsets that these logs had flushed before the failure are recorded first.
    pub(super) fn record_failed(&self, jobs: &[(TopicPartition, Offset, u64)], error: &DiskError) {
        let mut inner = self.inner.lock();
        inner.failure.get_or_insert_with(|| error.clone());
        let mut flushed = inner.valid(self.take_flushed(|| false));
        let failed = jobs.iter().filter(|(tp, _, ticket)| !inner.is_removed(tp, *ticket));
        let suspects: Vec<_> = failed.map(|(tp, ..)| (*tp, flushed.remove(tp).map(|(upto, _)| upto))).collect();
        match inner.wal.write_suspects(suspects) {
            Ok(()) => self.dirty.store(true, Ordering::Release),
            Err(error) => {
                tracing::error!(%error, "cannot record a failed flush in the write-ahead log; will retry");
            }
        }
        self.append_flushed(&mut inner, flushed);
        drop(inner);
        self.request_flush();
    }

    /// Takes the flushed offsets that wait to be appended.
    ///
    /// `waits` is then called to check whether an earlier WAL write is still queued. If so, the offsets must not
    /// overtake it: they are put back, and the result is empty.
    fn take_flushed(&self, waits: impl FnOnce() -> bool) -> FlushedOffsets {
        let taken = std::mem::take(&mut *self.flushed.lock());
        if taken.is_empty() || !waits() {
            return taken;
        }
        self.give_back(taken);
        FlushedOffsets::new()
    }

    /// Puts back flushed offsets that could not be appended. Offsets that arrived in the meantime are newer and win.
    fn give_back(&self, taken: FlushedOffsets) {
        let mut flushed = self.flushed.lock();
        for (tp, offset) in taken {
            flushed.entry(tp).or_insert(offset);
        }
    }

    fn has_writes_waiting(&self) -> bool {
        self.stats.wal_writes_waiting.load(Ordering::Acquire) > 0
    }

    fn append_flushed(&self, inner: &mut MutexGuard<'_, Inner>, offsets: FlushedOffsets) {
        let valid = inner.valid(offsets);
        if valid.is_empty() || inner.wal.is_closed() {
            return;
        }
        match inner.wal.write(&flushed_records(&valid)) {
            Ok(()) => {
                inner.warned_of_full_disk = false;
                self.dirty.store(true, Ordering::Release);
            }
            // Keep the offsets for a retry. If they never reach the WAL, recovery starts from an older flushed offset.
            // It then scans more of the log, and truncates more of it if a later flush has failed.
            Err(error) => {
                if !std::mem::replace(&mut inner.warned_of_full_disk, true) {
                    tracing::warn!(%error, "cannot record flushed offsets in the write-ahead log; will retry");
                }
                self.give_back(valid);
            }
        }
    }

    /// Serves the queue until a stop message, or until all senders are gone; then flushes once more.
    pub(super) fn run(&self, queue: &Receiver<WalMessage>, woken: &Receiver<()>) {
        let mut stopping = false;
        while !stopping {
            let mut writes = Vec::new();
            select_biased! {
                recv(queue) -> message => match message {
                    Ok(WalMessage::Write { records, done, ticket }) => writes.push((records, done, ticket)),
                    Ok(WalMessage::Stop) | Err(_) => stopping = true,
                },
                recv(woken) -> _ => {}
            }
            // Lock the WAL before taking the flushed offsets. Otherwise a later flush could fail and append its
            // `Suspect` record ahead of them. The WAL ignores a partition's flushed offsets after that record, so these
            // valid offsets would be lost.
            let inner = self.inner.lock();
            // Take the flushed offsets before draining the queue. A WAL write that was sent before one of these flushes
            // finished is then drained below, and is appended ahead of the offsets.
            let flushed = self.take_flushed(|| queue.len() >= MAX_WRITES);
            while writes.len() <= MAX_WRITES {
                match queue.try_recv() {
                    Ok(WalMessage::Write { records, done, ticket }) => writes.push((records, done, ticket)),
                    Ok(WalMessage::Stop) => stopping = true,
                    Err(_) => break,
                }
            }
            self.commit(inner, writes, flushed);
        }
    }

    fn commit(
        &self,
        mut inner: MutexGuard<'_, Inner>,
        writes: Vec<(Vec<Record>, JobCallback, u64)>,
        flushed: FlushedOffsets,
    ) {
        let mut appended: Vec<JobCallback> = Vec::with_capacity(writes.len());
        let mut refused: Vec<(JobCallback, DiskError)> = Vec::new();
        // `voided` serves to discard flushed offsets from before a truncation or removal. With no flush under way and
        // no offset pending, its entries are no longer needed.
        if flushed.is_empty()
            && self.stats.flushes_waiting.load(Ordering::Acquire) == 0
            && self.flushed.lock().is_empty()
        {
            inner.voided.clear();
        }
        for (records, done, ticket) in writes {
            match self.write(&mut inner, &records, ticket) {
                Ok(()) => appended.push(done),
                Err(error) => refused.push((done, error)),
            }
        }
        self.append_flushed(&mut inner, flushed);
        let work = self.dirty.swap(false, Ordering::AcqRel).then(|| inner.wal.flush_work());
        drop(inner);
        StorageStats::add(&self.stats.wal_flushes, usize::from(work.is_some()));
        let has_work = work.is_some();
        let result = work.map_or(Ok(()), |work| work.run());
        StorageStats::add(&self.stats.wal_writes_flushed, if result.is_ok() { appended.len() } else { 0 });
        self.stats.wal_writes_waiting.fetch_sub(appended.len() + refused.len(), Ordering::Relaxed);
        for done in appended {
            done(result.clone());
        }
        for (done, error) in refused {
            done(Err(error));
        }
        if has_work {
            self.after_flush();
        }
        // This thread must append the flushed offsets that arrived while the WAL was locked or writes were queued.
        if !self.flushed.lock().is_empty() {
            let mut inner = self.inner.lock();
            let flushed = self.take_flushed(|| self.has_writes_waiting());
            self.append_flushed(&mut inner, flushed);
        }
    }

    fn write(&self, inner: &mut MutexGuard<'_, Inner>, records: &[Record], ticket: u64) -> Result<(), DiskError> {
        for record in records {
            let (tp, removed) = match record {
                Record::Truncated { tp, .. } | Record::Truncating { tp, .. } => (*tp, false),
                Record::Forget { tp } => (*tp, true),
                _ => continue,
            };
            inner.voided.insert(tp, VoidedLog { ticket, removed });
        }
        inner.wal.write(records)?;
        if !records.is_empty() {
            self.dirty.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Runs after a WAL flush: records the durable position in the journal, and writes a WAL snapshot if one is due.
    fn after_flush(&self) {
        let mut inner = self.inner.lock();
        if !inner.wal.is_closed()
            && let Err(error) = inner.wal.after_flush()
        {
            tracing::error!(%error, "cannot update the write-ahead log after a flush; it refuses writes until restart");
        }
        self.stats.wal_closed.store(inner.wal.is_closed(), Ordering::Relaxed);
    }

    /// Appends the remaining flushed offsets and makes everything durable, as the last step of a stop.
    ///
    /// # Errors
    /// This WAL flush failed, or a group flush has failed since startup (the first such error is returned).
    pub(super) fn close(&self) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        self.append_flushed(&mut inner, self.take_flushed(|| false));
        if let Err(error) = inner.wal.write_suspects([]) {
            tracing::error!(%error, "while stopping, cannot record in the write-ahead log which partitions had a failed flush");
        }
        inner.wal.flush()?;
        inner.failure.take().map_or(Ok(()), Err)
    }
}
