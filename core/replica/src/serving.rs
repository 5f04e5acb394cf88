//! The leader's side of a fetch: reads the records for each fetch response (host duty 6 in `millrace_raft`).
//!
//! A response waits in two cases:
//!
//! - Its records are not in memory. A storage thread reads them in first, as for consumers.
//! - Too much data is queued for the follower's broker, see [`SendBudget`]. The limit is lower for out-of-sync
//!   followers. The streams to that broker have a limit of their own, see [`Windows`].
//!
//! A delayed response is dropped if the epoch changes in the meantime, since the log may then hold different records.
//! To the follower this looks like a lost message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_raft::{Compacted, Envelope, Event, FetchBody, FetchResponse, Message, ReplicaKey};
use millrace_storage::{LogError, ReadError, Slice};
use millrace_types::{Instant, Now, Offset};

use crate::event::ReplicaEffect;
use crate::integrity::IntegrityTasks;
use crate::job::DiskJob;
use crate::send_budget::SendBudget;
use crate::state::State;
use crate::windows::Windows;

/// How long to wait before checking a full send queue again.
const ROOM_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of attempts to load a response's records into the page cache. One may not be enough, since the
/// pages can be evicted before they are sent.
const MAX_WARM_ROUNDS: usize = 2;

/// The delayed fetch responses: at most one per follower, since a stream goes on only after [`Event::Served`].
#[derive(Debug)]
pub(crate) struct DelayedResponses {
    /// The maximum bytes of records per response (`replica.fetch.max.bytes`). A single batch may exceed this limit.
    max_bytes: usize,
    pub(crate) windows: Windows,
    /// Responses that wait for records that are being read into memory, by token.
    warming: BTreeMap<u64, Response>,
    last_token: u64,
    /// Responses that wait for room in the send queue, each with the time of its next attempt.
    crowded: BTreeMap<ReplicaKey, (Instant, Response)>,
}

/// A fetch response that has not been sent yet.
#[derive(Debug)]
pub(crate) struct Response {
    to: ReplicaKey,
    response: FetchResponse,
    /// How many times the response's records have been read into the page cache.
    rounds: usize,
}

impl Response {
    pub(crate) const fn new(to: ReplicaKey, response: FetchResponse) -> Self {
        Self { to, response, rounds: 0 }
    }

    /// Whether this replica still leads the epoch of the response.
    fn is_valid(&self, state: &State) -> bool {
        state.lifecycle.is_running() && state.is_elected() && state.raft.epoch() == self.response.epoch
    }
}

impl DelayedResponses {
    pub(crate) const fn new(max_bytes: usize, send_budget: Arc<SendBudget>) -> Self {
        Self {
            max_bytes,
            windows: Windows::new(send_budget),
            warming: BTreeMap::new(),
            last_token: 0,
            crowded: BTreeMap::new(),
        }
    }

    /// When to retry the responses that wait for room in a send queue.
    pub(crate) fn deadline(&self) -> Instant {
        self.crowded.values().map(|(until, _)| *until).min().unwrap_or(Instant::NEVER)
    }

    /// Sends a fetch response with up to `max_bytes` of records, or delays it if the follower's send queue is full.
    /// Returns the event that continues its stream.
    pub(crate) fn serve(
        &mut self,
        now: Now,
        response: Response,
        state: &State,
        integrity: &mut IntegrityTasks,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        let to = response.to;
        // A new response replaces any delayed response to the same follower.
        self.warming.retain(|_, waiting| waiting.to != to);
        self.crowded.remove(&to);
        self.windows.follow(&state.raft);
        let send_budget = &self.windows.send_budget;
        let in_sync = || state.raft.in_sync_full().contains(&to);
        let is_full = send_budget.is_full(to.broker, false) && (send_budget.is_full(to.broker, true) || !in_sync());
        if is_full || self.windows.is_closed(to.broker, state.raft.streams_backlog(to)) {
            self.crowded.insert(to, (now.instant.after(ROOM_PAUSE), response));
            return None;
        }
        self.respond(response, state, integrity, out)
    }

    /// Returns the next response whose wait for room is over, and that can still be served.
    pub(crate) fn take_crowded(&mut self, now: Now, state: &State) -> Option<Response> {
        let mut due = self.crowded.extract_if(.., |_, (until, _)| *until <= now.instant);
        let (to, (_, Response { response, .. })) = due.find(|(_, (_, response))| response.is_valid(state))?;
        Some(Response::new(to, response))
    }

    /// Resumes the fetch response `token`, whose records have been read into the page cache.
    pub(crate) fn warmed(
        &mut self,
        token: u64,
        state: &State,
        integrity: &mut IntegrityTasks,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        let mut response = self.warming.remove(&token).filter(|response| response.is_valid(state))?;
        response.rounds += 1;
        self.respond(response, state, integrity, out)
    }

    /// Sends the response `token`, which lets a follower begin at the tail, with its producer snapshot. After a failure
    /// the follower fetches again when this leader repeats `BeginEpoch` (rule R17).
    pub(crate) fn send_tail(
        &mut self,
        token: u64,
        snapshot: Result<Bytes, LogError>,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let Some(Response { to, response, .. }) = self.warming.remove(&token).filter(|one| one.is_valid(state)) else {
            return;
        };
        match snapshot {
            Ok(records) => {
                out.push(ReplicaEffect::Send { to, message: Message::FetchResponse(response), records, catch_up: true })
            }
            Err(error) => {
                tracing::warn!(partition = %state.partition(), %error, "the producers for a follower cannot be read")
            }
        }
    }

    /// Keeps `response` until a job has ended, and returns the token for that job.
    fn delay(&mut self, response: Response) -> u64 {
        self.last_token += 1;
        self.warming.insert(self.last_token, response);
        self.last_token
    }

    fn respond(
        &mut self,
        response: Response,
        state: &State,
        integrity: &mut IntegrityTasks,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        if let FetchBody::Tail { tail, .. } = response.response.body {
            let job = state.log.stored().snapshot_at(tail.offset);
            out.push(ReplicaEffect::Job(DiskJob::snapshot(self.delay(response), job)));
            return None;
        }
        let FetchBody::Records { upto, .. } = response.response.body else {
            debug_assert!(false, "only responses with records are served");
            return None;
        };
        let from = response.response.position.offset;
        let (records, end) = match read(state, from, upto, self.max_bytes) {
            // Send an empty response. Raft decides about the follower's next fetch with the new state of compaction.
            _ if is_outdated(from, response.response.compacted, state.log.compacted()) => (Bytes::new(), from),
            Ok(slice) => match slice.cold {
                None => (slice.bytes, slice.next),
                Some(job) if response.rounds < MAX_WARM_ROUNDS => {
                    out.push(ReplicaEffect::Job(DiskJob::warm(self.delay(response), job)));
                    return None;
                }
                // The records are still not in the page cache after `MAX_WARM_ROUNDS` reads. Send an empty response;
                // the follower will fetch again.
                Some(_) => (Bytes::new(), from),
            },
            // The records have left the disk since the response was built. The next fetch gets the tail, or a reset.
            Err(ReadError::Remote) => (Bytes::new(), from),
            Err(ReadError::OutOfRange { start, .. }) if from < start => (Bytes::new(), from),
            Err(error) => not_read(from, &error, state, integrity),
        };
        if end == from && integrity.is_corrupt() {
            // No intact record could be read, so leave the fetch unanswered. The follower fetches again each time this
            // leader repeats `BeginEpoch` (rule R17). That goes on until the records are repaired or another replica
            // leads.
            return None;
        }
        let (records, end) = rest_of_filler(&records, from).unwrap_or((records, end));
        let Response { to, mut response, .. } = response;
        response.limit(end);
        let catch_up = state.raft.streams_backlog(to) || (end < upto && !state.raft.in_sync_full().contains(&to));
        let served = (response.stream != 0).then_some(Event::Served { to, offsets: from..end, bytes: records.len() });
        out.push(ReplicaEffect::Send { to, message: Message::FetchResponse(response), records, catch_up });
        served
    }
}

#[mutation(ServeUnchecked => state.view.log.read_unverified(from, upto, max_bytes).map(|read| read.trust()))]
fn read(state: &State, from: Offset, upto: Offset, max_bytes: usize) -> Result<Slice, ReadError> {
    state.log.stored().read_for_follower(from, upto, max_bytes)
}

/// Whether records from offset `from` on may have been compacted after Raft had built a response. `built` is how far
/// the log was compacted then, and `now` is the present state.
///
/// The follower takes over `built`, so it would not know that its copy lacks those records. Nor would it know of
/// older values that a repair has brought back.
#[mutation(ServeAfterRemoval => false)]
fn is_outdated(from: Offset, built: Compacted, now: Compacted) -> bool {
    (from < now.purged && (built.purged, built.removals) != (now.purged, now.removals))
        || (from < now.compared && built.compared != now.compared)
        || now.cleaned < built.cleaned
}

/// If `records` begin with a filler that starts below `from`, returns a filler for its remaining offsets, and its end.
///
/// The follower has fetched the first of these offsets before they were compacted here. It would refuse a batch that
/// begins below its log end offset (compaction K4).
#[mutation(ServeWholeFiller => None)]
fn rest_of_filler(records: &[u8], from: Offset) -> Option<(Bytes, Offset)> {
    let first = BatchHeader::parse(records).ok().filter(|first| first.is_filler() && first.base_offset < from)?;
    let rest = from..first.last_offset() + 1;
    Some((Bytes::copy_from_slice(&BatchHeader::filler(&rest, first.leader_epoch)), rest.end))
}

/// Handles a failed read: the follower gets no records and fetches again. Schedules a check if the read has found new
/// corruption.
fn not_read(from: Offset, error: &ReadError, state: &State, integrity: &mut IntegrityTasks) -> (Bytes, Offset) {
    tracing::error!(partition = %state.partition(), from, %error, "records for a follower cannot be read");
    if matches!(error, ReadError::Quarantined { .. }) && !integrity.is_corrupt() {
        integrity.check_later(from);
    }
    (Bytes::new(), from)
}

/// Answers "not leader" to a fetch that reaches a replica that is not running.
pub(crate) fn refuse_fetch(envelope: &Envelope, out: &mut Vec<ReplicaEffect>) {
    if let Message::Fetch(request) = &envelope.message {
        let message = Message::FetchResponse(FetchResponse::refusing(request, envelope.from));
        out.push(ReplicaEffect::Send { to: envelope.from.key, message, records: Bytes::new(), catch_up: false });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_outdated_if_its_records_were_compacted_while_it_waited() {
        let built = Compacted::default();
        let now = Compacted { compared: 10, ..Compacted::default() };
        assert!(is_outdated(9, built, now));
        assert!(!is_outdated(10, built, now) && !is_outdated(9, now, now));
        assert!(is_outdated(9, Compacted { cleaned: 10, ..now }, now));
    }
}
