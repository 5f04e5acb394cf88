//! The follower's side of a fetch: appends the records of a response to the log, and decides when to fetch again. See
//! host duties 4 and 9 in `millrace_raft`.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_raft::{Envelope, FetchBody, FetchResponse, Message, Span};
use millrace_types::{Instant, Now, Offset};

use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::log::{LogFailed, LogWriter};
use crate::state::State;

/// Up to so many bytes, a response is appended with one write, and the next fetch waits for its flush. After more, the
/// follower fetches at once, which opens the window of its stream or asks for the next records.
const SMALL_RESPONSE_BYTES: u64 = 32 << 10;

/// The follower's fetch state: the response being processed, and when to fetch again.
#[derive(Debug)]
pub(crate) struct FetchState {
    /// The records of the response, while the consensus looks at it.
    records: Option<Bytes>,
    /// Whether to fetch again as soon as the WAL writes are durable that the records wait for.
    awaits_writes: bool,
    /// A response outside a stream that waits for these writes, and its records.
    held: Option<Box<(Envelope, Bytes)>>,
    /// When the follower retries its fetch after a failed append.
    refetch_at: Instant,
}

impl Default for FetchState {
    fn default() -> Self {
        Self { records: None, awaits_writes: false, held: None, refetch_at: Instant::NEVER }
    }
}

impl FetchState {
    /// Keeps the records of a fetch response, and writes their offset ranges and epochs into the response for Raft.
    /// Returns false if the consensus must not get the response now.
    ///
    /// A record is appended only when the start of its epoch, and of all earlier epochs, is durable in the write-ahead
    /// log (rule R8). The reason is that an epoch without records is stored only there.
    ///
    /// Without this order, a crash could leave a replica with the later records but without such an epoch. If that
    /// replica became the leader, it would make its followers drop the epoch too. Their logs would then look older than
    /// they are, and they could vote for a candidate that lacks committed records (rule R1).
    pub(crate) fn accept(
        &mut self,
        response: &mut FetchResponse,
        records: &Bytes,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> bool {
        debug_assert!(self.records.is_none(), "the consensus looks at one response at a time");
        let (epoch_markers, spans) = match &mut response.body {
            FetchBody::Records { epoch_markers, spans, .. } => (epoch_markers, spans),
            FetchBody::Tail { .. } => return self.accept_snapshot(records, state),
            _ => return true,
        };
        if !records.is_empty() {
            // A stopping replica drops fetched records. It stops only once its log is fully flushed, which would never
            // happen if new records kept arriving.
            if state.lifecycle.phase() != Phase::Running {
                return false;
            }
            let end = state.log.stored().log_end();
            let continues_log = response.epoch == state.raft.epoch() && response.position.offset == end;
            if continues_log && !state.log.is_truncating() {
                state.log.inherit(end, response.compacted, response.epoch, out);
            }
            if state.log.is_writing_before_append() {
                self.awaits_writes = true;
                return false;
            }
        }
        let latest = state.log.stored().epoch_cache().latest();
        let next_epoch = epoch_markers.iter().find(|marker| marker.epoch > latest);
        let epoch_end = next_epoch.map_or(Offset::MAX, |marker| marker.start);
        let upto = epoch_end.min(resumable_end(records, &state.log).unwrap_or(Offset::MAX));
        *spans = spans_of(records, upto, &state.log);
        self.records = Some(records.clone());
        true
    }

    /// As [`FetchState::accept`], for the producer snapshot with which a follower begins at the tail.
    fn accept_snapshot(&mut self, snapshot: &Bytes, state: &State) -> bool {
        if state.log.is_writing_before_append() {
            self.awaits_writes = true;
            return false;
        }
        if state.lifecycle.phase() != Phase::Running {
            return false;
        }
        self.records = Some(snapshot.clone());
        true
    }

    /// Keeps a response that [`FetchState::accept`] has refused, if it only waits for WAL writes.
    ///
    /// Every copy of a compacted log has such writes, and so has each epoch of a backlog. Fetching the records again
    /// would stall the copy, because the leader's broker takes an early second response to the same fetch for a
    /// duplicate. A stream is begun anew instead, since its later responses cannot all be kept.
    #[mutation(DropWaitingResponse => drop((envelope, records)))]
    pub(crate) fn hold(&mut self, envelope: Envelope, records: Bytes) {
        let is_single = matches!(&envelope.message, Message::FetchResponse(one) if one.stream == 0);
        self.held = (is_single && self.awaits_writes).then(|| Box::new((envelope, records)));
    }

    /// Returns the response that was kept until the WAL writes are durable.
    pub(crate) fn take_held(&mut self) -> Option<(Envelope, Bytes)> {
        self.held.take().map(|held| *held)
    }

    /// The size of the records of the response that is being processed.
    pub(crate) fn bytes(&self) -> u64 {
        self.records.as_ref().map_or(0, |records| records.len() as u64)
    }

    /// Whether that response is appended with one write, and acknowledged by the next fetch.
    pub(crate) fn is_small(&self) -> bool {
        self.bytes() <= SMALL_RESPONSE_BYTES
    }

    /// The producer snapshot of the response that is being processed.
    pub(crate) fn take_snapshot(&mut self) -> Bytes {
        self.records.take().unwrap_or_default()
    }

    /// Schedules the next fetch.
    pub(crate) const fn pause_until(&mut self, at: Instant) {
        self.refetch_at = at;
    }

    /// Called after Raft has processed the fetch response.
    pub(crate) fn drop_records(&mut self) {
        self.records = None;
    }

    /// Appends the fetched records below `upto`. After a refusal, the follower fetches the rest again later.
    pub(crate) fn append(&mut self, now: Now, upto: Offset, log: &mut LogWriter) -> Result<(), LogFailed> {
        let is_small = self.is_small();
        let mut records = self.records.take().unwrap_or_default();
        let mut count = 0;
        let mut bytes = 0;
        for (_, batch) in Batches::below(&records, upto) {
            count += 1;
            bytes += batch.len();
        }
        records.truncate(bytes);
        if is_small && count > 1 && log.append_together(&records, now) {
            return Ok(());
        }
        // Each batch has a write of its own, so that those before a bad one stay.
        for (_, batch) in Batches(records) {
            if let Err((pause, error)) = log.append_replicated(&batch, now) {
                self.pause_until(now.instant.after(pause));
                return log.append_failed(&error);
            }
        }
        Ok(())
    }

    /// Returns true if the follower has waited for WAL writes, and the last of them is durable now.
    pub(crate) fn end_wait_for_writes(&mut self, log: &LogWriter) -> bool {
        if !self.awaits_writes || log.is_writing_before_append() {
            return false;
        }
        self.awaits_writes = false;
        true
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
    let is_partial_copy = log.stored().compaction_state().copied.is_some();
    if !is_partial_copy {
        return None;
    }
    let mut open: BTreeSet<_> = log.stored().view().open_transactions().iter().map(|one| one.producer.id).collect();
    let mut end = None;
    for (header, _) in Batches(records.clone()) {
        if header.is_control() {
            open.remove(&header.producer_id);
        } else if header.is_transactional() {
            open.insert(header.producer_id);
        }
        if open.is_empty() {
            end = Some(header.last_offset() + 1);
        }
    }
    end
}

/// Groups the contiguous, complete batches below `upto` into spans by epoch. Checksums are verified later, on append.
fn spans_of(records: &Bytes, upto: Offset, log: &LogWriter) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let start = log.stored().log_start();
    let end = log.stored().log_end();
    for (header, _) in Batches::below(records, upto) {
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

impl Batches {
    /// The batches of `records` that end below `upto`.
    fn below(records: &Bytes, upto: Offset) -> impl Iterator<Item = (BatchHeader, Bytes)> + use<> {
        Self(records.clone()).take_while(move |(header, _)| header.last_offset() < upto)
    }
}

impl Iterator for Batches {
    type Item = (BatchHeader, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        let header = BatchHeader::parse(&self.0).ok()?;
        let size = header.size();
        let is_whole = size <= self.0.len() && header.last_offset_delta >= 0 && header.base_offset >= 0;
        is_whole.then(|| (header, self.0.split_to(size)))
    }
}
