//! Repairs a compacted log by writing its corrupt segments anew (compaction K14).
//!
//! Replicas compact on their own, so another replica has other bytes for the same offsets. The new segments therefore
//! have other lengths and indexes than the corrupt ones, and replace them in a swap. They consist of this log's
//! intact batches and of batches borrowed from other replicas. If an operator gives up records that no replica has, fillers
//! take their place in the same way.
//!
//! The compared offset then rises to the end of the fillers, so the other replicas treat them as compacted, and copy
//! them in their own repairs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN, MarkerRecord};
use millrace_types::{Offset, ProducerId, TransactionOutcome};

use super::check::verify;
use super::next_intact::{NextIntact, next_intact};
use super::read_for_repair::read_intact;
use crate::aborted::AbortedTransaction;
use crate::disk::DiskError;
use crate::epoch_cache::EpochCache;
use crate::intact_runs::is_one_data_batch;
use crate::producer_state::{ProducerLimits, list_snapshots, rebuild};
use crate::segment::{Segment, Walk};
use crate::swap::Swap;
use crate::view::{LogView, PublishedLog};

/// The state of a [`Rebuild`] after one of its jobs.
#[derive(Debug)]
pub enum RebuildStep {
    /// Batches were written. Run the next job without records.
    Continue,
    /// This log has no usable batch at [`Rebuild::next`], so another replica must send it.
    Borrow,
    /// The borrowed records do not continue the log, for this reason.
    Refused(String),
    /// The rebuild must begin again, and reach at least this offset. A borrowed transaction ends there.
    Widen(Offset),
    /// These corrupt records are not given up. Without its marker, an aborted transaction could count as committed.
    Kept(Range<Offset>),
    /// The new segments are complete and flushed, and can be committed.
    Staged,
    /// The disk has failed. The log is unchanged.
    Failed(DiskError),
}

/// A transaction whose marker has not been written yet.
#[derive(Debug, Clone, Copy)]
struct Open {
    first_offset: Offset,
    /// Whether some of its batches came from another replica.
    is_borrowed: bool,
}

/// Durably notes that records were given up.
pub(crate) trait LossReport: Debug + Send {
    fn report(&self, lost: &Range<Offset>) -> Result<(), DiskError>;
}

/// The new segments of a repair, while they are being written. End it with a commit or with [`Rebuild::discard`].
#[derive(Debug)]
pub struct Rebuild {
    swap: Swap,
    published: Arc<PublishedLog>,
    epochs: EpochCache,
    /// The offset after the last batch that was written.
    written: Offset,
    /// The log start offset when the rebuild began. Other replicas may lack the records below it.
    log_start: Offset,
    /// Below this offset, the log's own batches are not used even if they are intact.
    own_from: Offset,
    open: BTreeMap<ProducerId, Open>,
    /// The first offsets of the aborted transactions that the log listed before the repair, by their markers' offsets.
    /// The first job reads them, because they may have to come from the disk.
    aborted: Option<BTreeMap<Offset, Offset>>,
    /// The producers of which the new segments have a marker.
    ended: BTreeSet<ProducerId>,
    /// The offsets whose records were given up.
    lost: Vec<Range<Offset>>,
    losses: Box<dyn LossReport>,
}

impl Rebuild {
    pub(crate) fn new(swap: Swap, published: Arc<PublishedLog>, own_from: Offset, losses: Box<dyn LossReport>) -> Self {
        let offsets = swap.offsets();
        let log_start = published.local_start();
        let epochs = published.epochs.read().clone();
        Self {
            swap,
            published,
            epochs,
            written: offsets.start,
            log_start,
            own_from,
            open: BTreeMap::new(),
            aborted: None,
            ended: BTreeSet::new(),
            lost: Vec::new(),
            losses,
        }
    }

    /// The offsets of the segments that are replaced.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        self.swap.offsets()
    }

    /// The first offset that the new segments still lack.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.written.max(self.log_start)
    }

    /// The offsets for which the new segments have fillers, because their records were given up.
    #[must_use]
    pub fn lost(&self) -> &[Range<Offset>] {
        &self.lost
    }

    /// Removes the unfinished files. This may block on disk I/O.
    pub fn discard(self) {
        self.swap.discard();
    }

    pub(super) fn commit(self) -> Result<bool, DiskError> {
        self.swap.commit()
    }

    /// Writes the `borrowed` batches, or else about 1 MiB of the log's own batches.
    pub(super) fn advance(&mut self, borrowed: Option<&Bytes>) -> RebuildStep {
        if self.aborted.is_none() {
            match LogView::new(self.published.clone()).load_aborted(self.offsets()) {
                Ok(all) => self.aborted = Some(all.iter().map(|one| (one.marker_offset, one.first_offset)).collect()),
                Err(error) => return RebuildStep::Failed(error),
            }
        }
        let before = self.next();
        let end = self.offsets().end;
        let outcome = match borrowed {
            Some(records) => self.take(records, true),
            None if before >= end => self.finish(),
            None if before < self.own_from => Ok(RebuildStep::Borrow),
            None if self.published.readable(before, end).is_err() => Ok(RebuildStep::Borrow),
            None => self.take(&read_intact(&LogView::new(self.published.clone()), before, end), false),
        };
        match outcome {
            Ok(RebuildStep::Refused(_)) if self.next() > before => RebuildStep::Continue,
            Ok(RebuildStep::Refused(_)) if borrowed.is_none() => RebuildStep::Borrow,
            Ok(step) => step,
            Err(error) => RebuildStep::Failed(error),
        }
    }

    /// See [`super::IntegrityJob::give_up`].
    pub(super) fn give_up(&mut self, upto: Offset) -> Result<RebuildStep, DiskError> {
        let from = self.next();
        let end = self.offsets().end;
        let NextIntact { records, corrupt_header } = next_intact(&LogView::new(self.published.clone()), from, end)?;
        let own = BatchHeader::parse(&records).map_or(end, |header| header.base_offset);
        if own <= from {
            return self.take(&records, false);
        }
        let lost = from..own.min(upto).min(end);
        if lost.is_empty() {
            return Ok(RebuildStep::Refused("the corrupt records are not committed".to_owned()));
        }
        if !is_one_data_batch(&corrupt_header, &lost) && self.has_open_transaction()? {
            return Ok(RebuildStep::Kept(lost));
        }
        self.fill_deleted(lost.end)?;
        match self.lost.last_mut().filter(|last| last.end == from) {
            Some(last) => last.end = lost.end,
            None => self.lost.push(lost),
        }
        Ok(RebuildStep::Continue)
    }

    /// Whether a transaction is open after the last batch that was written.
    #[mutation(GiveUpMarker => Ok(false))]
    fn has_open_transaction(&self) -> Result<bool, DiskError> {
        let home = self.swap.home();
        let segments = self.published.segments.load_full();
        let before = rebuild(home, &segments, self.offsets().start, ProducerLimits::NONE, &list_snapshots(home)?, 0)?;
        let is_left_open = before.open_transactions().any(|open| !self.ended.contains(&open.producer.id));
        Ok(is_left_open || !self.open.is_empty())
    }

    /// Writes the batches of `records`, up to the first one that does not continue the log.
    fn take(&mut self, records: &[u8], is_borrowed: bool) -> Result<RebuildStep, DiskError> {
        let before = self.next();
        let end = self.offsets().end;
        for walked in Walk::new(records) {
            let header = &walked.header;
            let batch = records.get(walked.position..walked.end()).unwrap_or_default();
            if self.written >= end {
                break;
            }
            if let Err(reason) = self.check(header, batch) {
                return Ok(RebuildStep::Refused(reason));
            }
            self.fill_deleted(header.base_offset)?;
            let after = (header.last_offset() + 1).min(end);
            if header.is_filler() || header.base_offset < self.written {
                self.swap.push_gap(self.written..after, header.leader_epoch)?;
            } else {
                self.swap.push(batch)?;
                self.track(header, batch, is_borrowed);
            }
            self.written = after;
        }
        Ok(if self.next() > before {
            RebuildStep::Continue
        } else {
            RebuildStep::Refused("no complete batch".to_owned())
        })
    }

    /// Checks that the batch is intact, has the epoch that this log knows for its offsets, and holds the next offset.
    ///
    /// Only a filler may reach beyond the offsets that are needed, because it can be shortened. The exception is the
    /// very first batch: the log start offset may lie inside it, and so may the base offset of the first segment.
    fn check(&self, header: &BatchHeader, batch: &[u8]) -> Result<(), String> {
        let next = self.next();
        let offsets = self.offsets();
        let base = header.base_offset;
        let end = if header.is_filler() { Offset::MAX } else { offsets.end };
        if base < 0 || base > next {
            return Err(format!("base offset {base} where {next} is expected"));
        }
        verify(batch, base, end, &self.epochs)?;
        let last = header.last_offset().min(offsets.end - 1);
        let may_overlap = header.is_filler() || (self.written == offsets.start && offsets.start <= self.log_start);
        if last < next || (base < next && !may_overlap) {
            return Err(format!("offsets {base} to {last} where {next} is expected"));
        }
        match self.epochs.epoch_at(last) {
            Some(known) if known != header.leader_epoch => {
                Err(format!("leader epoch {} where {known} led", header.leader_epoch))
            }
            _ => Ok(()),
        }
    }

    /// Writes fillers for the deleted or lost records between the last written batch and `upto`, one for each leader epoch.
    fn fill_deleted(&mut self, upto: Offset) -> Result<(), DiskError> {
        if self.written >= upto {
            return Ok(());
        }
        // The log's epoch cache has dropped the epochs of deleted records, but the summaries of the segments have them.
        let segments = self.published.segments.load_full();
        let summaries = segments.iter().take_while(|segment| segment.base() < upto);
        let mut epochs: Vec<_> = summaries.flat_map(|segment| segment.content().read().epochs().to_vec()).collect();
        epochs.push((0, Offset::MAX));
        for (&(epoch, _), &(_, end)) in epochs.iter().zip(epochs.iter().skip(1)) {
            if self.written < end.min(upto) {
                self.swap.push_gap(self.written..end.min(upto), epoch)?;
                self.written = end.min(upto);
            }
        }
        Ok(())
    }

    /// Follows the transactions in the new segments, and lists each aborted one with its marker.
    fn track(&mut self, header: &BatchHeader, batch: &[u8], is_borrowed: bool) {
        let producer_id = header.producer_id;
        let offset = header.base_offset;
        if header.is_control() {
            let Some(marker) = MarkerRecord::parse(batch.get(HEADER_LEN..).unwrap_or_default()) else { return };
            self.ended.insert(producer_id);
            let seen = self.open.remove(&producer_id).map(|open| open.first_offset);
            let listed = self.aborted.as_ref().and_then(|aborted| aborted.get(&offset).copied());
            let first = seen.into_iter().chain(listed).min();
            if marker.outcome == TransactionOutcome::Abort
                && let Some(first_offset) = first
            {
                self.swap.add_aborted(AbortedTransaction { producer_id, first_offset, marker_offset: offset });
            }
        } else if header.is_transactional() {
            let open = self.open.entry(producer_id).or_insert(Open { first_offset: offset, is_borrowed });
            open.is_borrowed |= is_borrowed;
        }
    }

    fn finish(&mut self) -> Result<RebuildStep, DiskError> {
        self.fill_deleted(self.offsets().end)?;
        if let Some(end) = self.end_of_unlisted_aborts()? {
            return Ok(RebuildStep::Widen(end));
        }
        self.swap.stage()?;
        self.lost.iter().try_for_each(|lost| self.losses.report(lost))?;
        Ok(RebuildStep::Staged)
    }

    /// Looks for borrowed transactions that a later segment aborts without listing them. Returns the offset up to which
    /// the segments must be rebuilt to list them, or `None` if there are none.
    ///
    /// A segment lists a transaction only if this log has held its records. Without the entry, consumers would read the
    /// borrowed records as committed.
    #[mutation(BorrowUnlistedAborts => Ok(None))]
    fn end_of_unlisted_aborts(&self) -> Result<Option<Offset>, DiskError> {
        let mut open = self.open.clone();
        open.retain(|_, open| open.is_borrowed);
        let segments = self.published.segments.load_full();
        let end = self.offsets().end;
        let mut needed = None;
        for segment in segments.iter().filter(|segment| segment.base() >= end) {
            if open.is_empty() {
                break;
            }
            needed = needed.max(end_transactions(segment, &mut open)?);
        }
        Ok(needed)
    }
}

/// Removes the transactions that end in `segment` from `open`. Returns an offset in the segment if it must be rebuilt
/// too: it aborts one of them without listing all its records, or it is corrupt and may hide a marker.
fn end_transactions(
    segment: &Arc<Segment>,
    open: &mut BTreeMap<ProducerId, Open>,
) -> Result<Option<Offset>, DiskError> {
    let end = segment.next();
    let mut due = segment.base();
    let mut needed = None;
    if end == due {
        return Ok(None);
    }
    segment.load_all_aborted()?;
    let mut walk = segment.walk()?;
    while due < end && !open.is_empty() {
        let Some(walked) = walk.next().ok().flatten().filter(|walked| walked.header.base_offset == due) else {
            return Ok(Some(due + 1));
        };
        let header = walked.header;
        let payload = walk.payload(&walked).ok();
        let is_intact = |payload: &[u8]| header.is_checksum_valid(&[&header.to_bytes()[..], payload].concat());
        let Some(payload) = payload.filter(|payload| header.last_offset_delta >= 0 && is_intact(payload)) else {
            return Ok(Some(due + 1));
        };
        let marker = if header.is_control() { MarkerRecord::parse(payload) } else { None };
        if let Some((marker, ended)) = marker.and_then(|marker| Some((marker, open.remove(&header.producer_id)?))) {
            let lists = |one: AbortedTransaction| one.marker_offset == due && one.first_offset <= ended.first_offset;
            if marker.outcome == TransactionOutcome::Abort && !segment.content().read().aborted().iter().any(lists) {
                needed = Some(due + 1);
            }
        }
        due = header.last_offset() + 1;
    }
    Ok(needed)
}
