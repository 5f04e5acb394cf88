//! The follower's side of a fetch: appends the records of a response to the log, and decides when to fetch again. See
//! host duties 4 and 9 in `millrace_raft`.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_raft::{Envelope, Event, FetchBody, FetchResponse, Message, Span};
use millrace_types::{Instant, Now, Offset};

use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::log::{LogFailed, LogWriter};
use crate::state::State;

/// Up to so many bytes, a response is appended with one write, and the next fetch waits for its flush. After more, the
/// follower fetches at once, which opens the window of its stream or asks for the next records.
const SMALL_RESPONSE_BYTES: usize = 32 << 10;

/// The follower's fetch state: the response being processed, and when to fetch again.
#[derive(Debug)]
pub(crate) struct FetchState {
    /// The records of the response.
    records: Option<Bytes>,
    /// Whether to fetch again as soon as the WAL writes are durable that the records wait for.
    refetch_after_write: bool,
    /// A response outside a stream that waits for these writes, and its records.
    held: Option<Box<(Envelope, Bytes)>>,
    /// When the follower retries its fetch after a failed append.
    refetch_at: Instant,
}

impl Default for FetchState {
    fn default() -> Self {
        Self { records: None, refetch_after_write: false, held: None, refetch_at: Instant::NEVER }
    }
}

impl FetchState {
    /// Keeps the records of a fetch response, and writes their offset ranges and epochs into the response for Raft.
    /// Returns false if the response must be dropped.
    ///
    /// A record is appended only when the start of its epoch, and of all earlier epochs, is durable in the write-ahead
    /// log (rule R8). The reason is that an epoch without records is stored only there.
    ///
    /// Without this order, a crash could leave a replica with the later records but without such an epoch. If that
    /// replica became the leader, it would make its followers drop the epoch too. Their logs would then look older than
    /// they are, and they could vote for a candidate that lacks committed records (rule R1).
    pub(crate) fn take_records(
        &mut self,
        response: &mut FetchResponse,
        records: Bytes,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> bool {
        if matches!(response.body, FetchBody::Tail { .. }) {
            let waits = state.log.is_writing_before_append();
            self.refetch_after_write |= waits;
            self.records = (state.lifecycle.phase() == Phase::Running && !waits).then_some(records);
            return self.records.is_some();
        }
        let FetchBody::Records { epoch_markers, spans, .. } = &mut response.body else { return true };
        if !records.is_empty() && state.lifecycle.phase() != Phase::Running {
            // A stopping replica drops fetched records. It stops only once its log is fully flushed, which would never
            // happen if new records kept arriving.
            return false;
        }
        let end = state.log.stored().log_end();
        let is_current = (response.epoch, response.position.offset) == (state.raft.epoch(), end);
        if !records.is_empty() && is_current && !state.log.is_truncating() {
            state.log.inherit(end, response.compacted, response.epoch, out);
        }
        if !records.is_empty() && state.log.is_writing_before_append() {
            self.refetch_after_write = true;
            return false;
        }
        let latest = state.log.stored().epoch_cache().latest();
        let first_new = epoch_markers
            .iter()
            .find(|epoch_marker| epoch_marker.epoch > latest)
            .map(|epoch_marker| epoch_marker.start);
        let upto = first_new.into_iter().chain(resumable_end(&records, &state.log)).min();
        *spans = spans_of(&records, upto.unwrap_or(Offset::MAX), &state.log);
        self.records = Some(records);
        true
    }

    /// Keeps a response that [`FetchState::take_records`] has refused, if it only waits for WAL writes.
    ///
    /// Every copy of a compacted log has such writes, and so has each epoch of a backlog. Fetching the records again
    /// would stall the copy, because the leader's broker takes an early second response to the same fetch for a
    /// duplicate. A stream is begun anew instead, since its later responses cannot all be kept.
    #[mutation(DropWaitingResponse => drop((envelope, records)))]
    pub(crate) fn hold(&mut self, envelope: Envelope, records: Bytes) {
        let is_single = matches!(&envelope.message, Message::FetchResponse(one) if one.stream == 0);
        self.held = (is_single && self.refetch_after_write).then(|| Box::new((envelope, records)));
    }

    /// Returns the response that was kept until the WAL writes are durable.
    pub(crate) const fn take_held(&mut self) -> Option<Box<(Envelope, Bytes)>> {
        self.held.take()
    }

    /// The size of the records of the response that is being processed.
    pub(crate) fn bytes(&self) -> u64 {
        self.records.as_ref().map_or(0, |records| records.len() as u64)
    }

    /// The producer snapshot of the response that is being processed.
    pub(crate) fn take_snapshot(&mut self) -> Bytes {
        self.records.take().unwrap_or_default()
    }

    /// Schedules the next fetch after a failed skip.
    pub(crate) const fn pause_until(&mut self, at: Instant) {
        self.refetch_at = at;
    }

    /// Called after Raft has processed the fetch response.
    pub(crate) fn received(&mut self) {
        self.records = None;
    }

    /// Appends the fetched records below `upto`. Returns the event for Raft: `Appended`, `AppendedLittle`, or
    /// `AppendRefused` if no record was appended. The second value is `Err` if the log has failed.
    pub(crate) fn append(
        &mut self,
        now: Now,
        upto: Offset,
        log: &mut LogWriter,
        out: &mut Vec<ReplicaEffect>,
    ) -> (Event, Result<(), LogFailed>) {
        let before = log.stored().log_end();
        let mut records = self.records.take().unwrap_or_default();
        let is_little = records.len() <= SMALL_RESPONSE_BYTES;
        let wanted = Batches(records.clone()).take_while(|(header, _)| header.last_offset() < upto);
        let (count, bytes) = wanted.fold((0, 0), |(count, bytes), (_, batch)| (count + 1, bytes + batch.len()));
        records.truncate(bytes);
        // After a refusal the batches are appended singly, so that those before a bad one stay.
        if is_little && count > 1 && log.append_together(&records, now) {
            records.clear();
        }
        let mut outcome = Ok(());
        for (_, batch) in Batches(records) {
            if let Err((pause, error)) = log.append_replicated(&batch, now) {
                self.refetch_at = now.instant.after(pause);
                outcome = log.append_failed(&error);
                break;
            }
        }
        log.allocate_ahead(out);
        let end = log.stored().log_end();
        let appended = if is_little { Event::AppendedLittle { end } } else { Event::Appended { end } };
        (if end > before { appended } else { Event::AppendRefused }, outcome)
    }

    /// Called when a Raft write is durable. Returns true if the follower was waiting for it and should now fetch again.
    pub(crate) fn write_done(&mut self, log: &LogWriter) -> bool {
        let is_over = self.refetch_after_write && !log.is_writing_before_append();
        self.refetch_after_write &= !is_over;
        is_over
    }

    /// Returns whether the follower's backoff has expired and it should fetch again.
    pub(crate) fn take_due(&mut self, now: Now) -> bool {
        let is_due = self.refetch_at <= now.instant;
        if is_due {
            self.refetch_at = Instant::NEVER;
        }
        is_due
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.refetch_at
    }
}

/// For a partial copy of a compacted log: returns the last offset in `records` at which no transaction is open. The
/// copy can resume only from such an offset, so the follower stops there and fetches the rest again (compaction K9).
fn resumable_end(records: &Bytes, log: &LogWriter) -> Option<Offset> {
    log.stored().compaction_state().copied?;
    let mut open: BTreeSet<_> = log.stored().view().open_transactions().iter().map(|one| one.producer.id).collect();
    let ends = Batches(records.clone()).filter_map(|(header, _)| {
        if header.is_control() {
            open.remove(&header.producer_id);
        } else if header.is_transactional() {
            open.insert(header.producer_id);
        }
        open.is_empty().then_some(header.last_offset() + 1)
    });
    ends.last()
}

/// Groups the contiguous, complete batches below `upto` into spans by epoch. Checksums are verified later, on append.
fn spans_of(records: &Bytes, upto: Offset, log: &LogWriter) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let start = log.stored().log_start();
    let end = log.stored().log_end();
    for (header, _) in Batches(records.clone()).take_while(|(header, _)| header.last_offset() < upto) {
        // After a reset, the log start offset may lie inside the first fetched batch. The span then begins at the log
        // start offset, not at the batch's base offset.
        let holds_start = spans.is_empty() && start == end && header.base_offset < end;
        let base = if holds_start { end } else { header.base_offset };
        let after = header.last_offset() + 1;
        let epoch = header.leader_epoch;
        match spans.last_mut() {
            Some(last) if last.epoch == epoch && last.end == base => last.end = after,
            Some(last) if last.end != base => break,
            _ => spans.push(Span { base, end: after, epoch }),
        }
    }
    spans
}

/// Iterates over the complete record batches at the start of a buffer.
struct Batches(Bytes);

impl Iterator for Batches {
    type Item = (BatchHeader, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        let header = BatchHeader::parse(&self.0).ok()?;
        let size = header.size();
        let is_whole = size <= self.0.len() && header.last_offset_delta >= 0 && header.base_offset >= 0;
        is_whole.then(|| (header, self.0.split_to(size)))
    }
}
