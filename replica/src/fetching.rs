//! A follower's side of a fetch: the records of a response on their way into the log (duties 4 and 9 of a host of
//! `millrace_raft`), and when the follower has to fetch again.

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_raft::{Event, FetchBody, FetchResponse, Span};
use millrace_types::{Instant, Now, Offset};

use crate::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::log::{LogFailed, LogWriter};
use crate::state::State;

/// The fetch response that is being received, and the next fetch.
#[derive(Debug)]
pub(crate) struct Fetching {
    /// The records of the response.
    records: Option<Bytes>,
    /// Whether the follower fetches again when the epochs that are being written are durable.
    refetch_after_write: bool,
    /// When a follower that could not append fetches again.
    refetch_at: Instant,
}

impl Default for Fetching {
    fn default() -> Self {
        Self { records: None, refetch_after_write: false, refetch_at: Instant::NEVER }
    }
}

impl Fetching {
    /// Takes the records of a response before the consensus gets it, and fills in their spans. Returns false if the response
    /// counts as lost.
    ///
    /// No record of an epoch is appended before that epoch and all earlier ones are durable in the write-ahead log (rule R8).
    /// Otherwise a start could find the records and not know of an epoch without records before them. As a leader it would have
    /// followers drop that epoch, and they would then vote for logs that end earlier (rule R1).
    pub(crate) fn take_records(&mut self, response: &mut FetchResponse, records: Bytes, state: &State) -> bool {
        let FetchBody::Records { markers, spans, .. } = &mut response.body else { return true };
        if !records.is_empty() && state.lifecycle.phase() != Phase::Running {
            // A stopping replica takes no records: with more to flush after each flush, it would never stop.
            return false;
        }
        if !records.is_empty() && state.log.is_writing_epochs() {
            self.refetch_after_write = true;
            return false;
        }
        let latest = state.log.log().epoch_cache().latest();
        let first_new = markers.iter().find(|marker| marker.epoch > latest).map(|marker| marker.start);
        *spans = spans_of(&records, first_new.unwrap_or(Offset::MAX), &state.log);
        self.records = Some(records);
        true
    }

    /// The consensus has taken the response.
    pub(crate) fn received(&mut self) {
        self.records = None;
    }

    /// Appends the records of the response, up to `upto`. Returns the event for the consensus, and whether the log has failed.
    pub(crate) fn append(
        &mut self,
        now: Now,
        upto: Offset,
        log: &mut LogWriter,
        out: &mut Vec<ReplicaEffect>,
    ) -> (Event, Result<(), LogFailed>) {
        let before = log.log().log_end();
        let batches = Batches(self.records.take().unwrap_or_default());
        let mut outcome = Ok(());
        for (_, batch) in batches.take_while(|(header, _)| header.last_offset() < upto) {
            if let Err((pause, error)) = log.append_replicated(&batch, now) {
                self.refetch_at = now.instant.after(pause);
                outcome = log.append_failed(&error);
                break;
            }
        }
        log.allocate_ahead(out);
        let end = log.log().log_end();
        (if end > before { Event::Appended { end } } else { Event::AppendRefused }, outcome)
    }

    /// Records of the consensus are durable. Returns whether the follower fetches again since it has waited for them.
    pub(crate) fn write_done(&mut self, log: &LogWriter) -> bool {
        let is_over = self.refetch_after_write && !log.is_writing_epochs();
        self.refetch_after_write &= !is_over;
        is_over
    }

    /// Returns whether the follower's pause is over, so that it fetches again.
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

/// The records below `upto` by epoch, as far as whole batches follow each other. Their checksums are compared when they are
/// appended.
fn spans_of(records: &Bytes, upto: Offset, log: &LogWriter) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let (start, end) = (log.log().log_start(), log.log().log_end());
    for (header, _) in Batches(records.clone()).take_while(|(header, _)| header.last_offset() < upto) {
        // The first batch of an empty log may begin below the log start offset.
        let holds_start = spans.is_empty() && start == end && header.base_offset < end;
        let base = if holds_start { end } else { header.base_offset };
        let (after, epoch) = (header.last_offset() + 1, header.leader_epoch);
        match spans.last_mut() {
            Some(last) if last.epoch == epoch && last.end == base => last.end = after,
            Some(last) if last.end != base => break,
            _ => spans.push(Span { base, end: after, epoch }),
        }
    }
    spans
}

/// The complete batches at the start of some records.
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
