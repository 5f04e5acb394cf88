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
use millrace_storage::{LogError, ReadError, Slice, WarmJob};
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

/// Attaches the records to a leader's fetch responses, and keeps those that must wait. Each follower has at most one,
/// since a stream goes on only after [`Event::Served`].
#[derive(Debug)]
pub(crate) struct FetchServer {
    /// The maximum bytes of records per response (`replica.fetch.max.bytes`). A single batch may exceed this limit.
    max_bytes: usize,
    pub(crate) windows: Windows,
    /// Responses that wait for a storage thread, by the token of its job.
    awaiting_disk: BTreeMap<u64, Response>,
    last_token: u64,
    /// Responses that wait for room in the send queue, each with the time of its next attempt.
    awaiting_room: BTreeMap<ReplicaKey, (Instant, Response)>,
}

/// A fetch response that has not been sent yet.
#[derive(Debug)]
pub(crate) struct Response {
    to: ReplicaKey,
    message: FetchResponse,
    /// How many times the response's records have been read into the page cache.
    warm_rounds: usize,
}

impl Response {
    pub(crate) const fn new(to: ReplicaKey, message: FetchResponse) -> Self {
        Self { to, message, warm_rounds: 0 }
    }

    /// Whether this replica still leads the epoch of the response.
    fn is_current(&self, state: &State) -> bool {
        state.lifecycle.is_running() && state.is_elected() && state.raft.epoch() == self.message.epoch
    }
}

/// The outcome of reading the records for a response.
enum Read {
    /// These batches, which end at this offset.
    Records(Bytes, Offset),
    /// The response goes without records, and the follower fetches again.
    Nothing,
    /// The job must bring the records into memory first.
    Cold(WarmJob),
}

impl FetchServer {
    pub(crate) const fn new(max_bytes: usize, send_budget: Arc<SendBudget>) -> Self {
        Self {
            max_bytes,
            windows: Windows::new(send_budget),
            awaiting_disk: BTreeMap::new(),
            last_token: 0,
            awaiting_room: BTreeMap::new(),
        }
    }

    /// When to retry the responses that wait for room in a send queue.
    pub(crate) fn deadline(&self) -> Instant {
        self.awaiting_room.values().map(|(until, _)| *until).min().unwrap_or(Instant::NEVER)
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
        self.awaiting_disk.retain(|_, waiting| waiting.to != to);
        self.awaiting_room.remove(&to);
        self.windows.follow(&state.raft);
        if !self.has_room_for(to, state) {
            self.awaiting_room.insert(to, (now.instant.after(ROOM_PAUSE), response));
            return None;
        }
        self.respond(response, state, integrity, out)
    }

    fn has_room_for(&self, to: ReplicaKey, state: &State) -> bool {
        let budget = &self.windows.send_budget;
        // A follower that is in sync has a higher limit.
        let is_in_sync = || state.raft.in_sync_full().contains(&to);
        let fits_queue = !budget.is_full(to.broker, false) || (!budget.is_full(to.broker, true) && is_in_sync());
        fits_queue && !self.windows.is_closed(to.broker, state.raft.streams_backlog(to))
    }

    /// Returns the next response whose wait for room is over, and that can still be served.
    pub(crate) fn take_due(&mut self, now: Now, state: &State) -> Option<Response> {
        let due = self.awaiting_room.extract_if(.., |_, (until, _)| *until <= now.instant);
        due.map(|(_, (_, response))| response).find(|response| response.is_current(state))
    }

    /// Resumes the fetch response `token`, whose records have been read into the page cache.
    pub(crate) fn resume_warmed(
        &mut self,
        token: u64,
        state: &State,
        integrity: &mut IntegrityTasks,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        let mut response = self.end_wait_for_disk(token, state)?;
        response.warm_rounds += 1;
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
        let Some(Response { to, message, .. }) = self.end_wait_for_disk(token, state) else { return };
        match snapshot {
            Ok(records) => {
                out.push(ReplicaEffect::Send { to, message: Message::FetchResponse(message), records, catch_up: true });
            }
            Err(error) => {
                tracing::warn!(partition = %state.partition(), %error, "the producers for a follower cannot be read");
            }
        }
    }

    /// Keeps `response` until a job has ended, and returns the token for that job.
    fn wait_for_disk(&mut self, response: Response) -> u64 {
        self.last_token += 1;
        self.awaiting_disk.insert(self.last_token, response);
        self.last_token
    }

    /// Returns the response of the job `token`, unless a newer response or another epoch has made it obsolete.
    fn end_wait_for_disk(&mut self, token: u64, state: &State) -> Option<Response> {
        self.awaiting_disk.remove(&token).filter(|response| response.is_current(state))
    }

    /// Sends `response` with its records, or lets it wait for the disk.
    fn respond(
        &mut self,
        response: Response,
        state: &State,
        integrity: &mut IntegrityTasks,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        let from = response.message.position.offset;
        let upto = match response.message.body {
            FetchBody::Records { upto, .. } => upto,
            FetchBody::Tail { tail, .. } => {
                let job = state.log.stored().snapshot_at(tail.offset);
                out.push(ReplicaEffect::Job(DiskJob::snapshot(self.wait_for_disk(response), job)));
                return None;
            }
            _ => {
                debug_assert!(false, "only responses with records are served");
                return None;
            }
        };
        let (records, end) = match self.read_records(&response, upto, state, integrity) {
            Read::Records(records, end) => (records, end),
            Read::Nothing => (Bytes::new(), from),
            Read::Cold(job) => {
                out.push(ReplicaEffect::Job(DiskJob::warm(self.wait_for_disk(response), job)));
                return None;
            }
        };
        if end == from && integrity.is_corrupt() {
            // No intact record could be read, so leave the fetch unanswered. The follower fetches again each time this
            // leader repeats `BeginEpoch` (rule R17). That goes on until the records are repaired or another replica
            // leads.
            return None;
        }

        let (records, end) = rest_of_filler(&records, from).unwrap_or((records, end));
        let Response { to, mut message, .. } = response;
        message.limit(end);
        let is_streamed = message.stream != 0;
        let bytes = records.len();
        let catch_up = state.raft.streams_backlog(to) || (end < upto && !state.raft.in_sync_full().contains(&to));
        out.push(ReplicaEffect::Send { to, message: Message::FetchResponse(message), records, catch_up });
        is_streamed.then_some(Event::Served { to, offsets: from..end, bytes })
    }

    /// Reads the records of `response` below `upto`. Schedules a check if the read finds new corruption.
    fn read_records(&self, response: &Response, upto: Offset, state: &State, integrity: &mut IntegrityTasks) -> Read {
        let from = response.message.position.offset;
        let slice = read(state, from, upto, self.max_bytes);
        if is_outdated(from, response.message.compacted, state.log.compacted()) {
            // Raft decides about the follower's next fetch with the new state of compaction.
            return Read::Nothing;
        }
        match slice {
            Ok(Slice { cold: None, bytes, next, .. }) => Read::Records(bytes, next),
            Ok(Slice { cold: Some(job), .. }) if response.warm_rounds < MAX_WARM_ROUNDS => Read::Cold(job),
            // The pages were evicted again after each round.
            Ok(_) => Read::Nothing,
            // The records have left the disk since the response was built. The next fetch gets the tail, or a reset.
            Err(ReadError::Remote) => Read::Nothing,
            Err(ReadError::OutOfRange { start, .. }) if from < start => Read::Nothing,
            Err(error) => {
                tracing::error!(partition = %state.partition(), from, %error, "records for a follower cannot be read");
                if matches!(error, ReadError::Quarantined { .. }) && !integrity.is_corrupt() {
                    integrity.check_later(from);
                }
                Read::Nothing
            }
        }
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
