//! Sends records to a follower ahead of its fetches, within a window of bytes (rule R25).
//!
//! - A stream carries only records. A replica gets one only if its log has reached the leader's epoch, and it is not
//!   copying a compacted log.
//! - A replica that is not in sync gets a stream only while it lacks more records than fit into one response. That
//!   stream uses the rate-limited catch-up connection. With only one response for each round trip, the replica would
//!   never catch up with a leader that streams to the others.
//! - The follower still sends a fetch after each streamed response. If the response has at most 32 KiB of records, the
//!   follower flushes them first, so that the fetch also acknowledges them. A fetch for an offset that the stream has
//!   already passed only reports the follower's progress: the leader does not send those records again.
//! - The follower numbers its streams, and each fetch names the current number. The follower takes a new number when it
//!   has missed a response. It notices that when a later response does not continue its log, or when its host reports
//!   lost messages. On seeing the new number, the leader sends again from the follower's position.
//! - When the leader announces itself to a silent follower (R17), it also sends an empty response at the stream's end.
//!   From that the follower learns whether it has missed a response, and no records are sent twice.
//! - A stream ends, and frees its part of the budget, when its replica leaves the in-sync replicas or the partition, or
//!   when that broker has a new disk.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::Leader;
use super::progress::Progress;
use crate::compacted::Compacted;
use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{FetchBody, FetchRequest, FetchResponse, Message};
use crate::state::State;

/// The memory of a response besides its records, so that the window also bounds the number of small ones.
const OVERHEAD: usize = 256;
/// A window opens in at most so many steps.
const MAX_WINDOW_STEPS: usize = 128;

/// A host sends a backlog on a connection of its own, and a stream must keep to one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// To an in-sync replica. It ends when that replica leaves.
    Live,
    /// To another replica. It ends with its first response, unless that leaves records over.
    Doubtful,
    /// To such a replica, until a response leaves no records over.
    Backlog,
}

/// The responses that are on their way to one follower.
#[derive(Debug, Clone)]
pub(crate) struct Stream {
    /// The offset at which the next response begins.
    sent: Offset,
    /// While the host has yet to send the response that begins at `sent`: the offset up to which it may read.
    serving: Option<Offset>,
    kind: Kind,
    /// The ends of runs of responses that the follower has not confirmed, each with the bytes of its run.
    marks: Vec<(Offset, usize)>,
    /// The bytes after the last mark.
    unmarked: usize,
}

impl Stream {
    pub(super) const fn new(sent: Offset, is_in_sync: bool) -> Self {
        Self {
            sent,
            serving: None,
            kind: if is_in_sync { Kind::Live } else { Kind::Doubtful },
            marks: Vec::new(),
            unmarked: 0,
        }
    }

    /// Notes that the follower's log has reached `end`. Returns whether more is on its way.
    pub(super) fn confirm(&mut self, end: Offset) -> bool {
        self.marks.retain(|(mark, _)| *mark > end);
        end < self.sent
    }

    pub(super) const fn await_host(&mut self, upto: Option<Offset>) {
        self.serving = upto;
    }

    pub(crate) fn is_backlog(&self) -> bool {
        self.kind == Kind::Backlog
    }

    fn marked_bytes(&self) -> usize {
        self.marks.iter().map(|(_, bytes)| bytes).sum()
    }

    #[mutation(StreamWithoutWindow => true)]
    fn has_capacity(&self, window: usize) -> bool {
        self.marked_bytes() + self.unmarked < window
    }

    /// After a response without records the stream waits for the next fetch, since the host cannot read them now.
    fn served(&mut self, offsets: Range<Offset>, bytes: usize, window: usize) {
        if offsets.start != self.sent || offsets.is_empty() {
            return;
        }
        let Some(upto) = self.serving else { return };
        self.sent = offsets.end;
        if self.kind == Kind::Live {
            self.serving = None;
        } else if is_backlog_left(offsets.end, upto) {
            self.serving = None;
            self.kind = Kind::Backlog;
        }
        self.unmarked += bytes + OVERHEAD;
        if self.unmarked >= window / MAX_WINDOW_STEPS {
            self.marks.push((offsets.end, std::mem::take(&mut self.unmarked)));
        }
    }
}

/// With one response for each round trip, a replica would never catch up with a leader that streams to the others.
#[mutation(FetchBacklog => false)]
fn is_backlog_left(end: Offset, upto: Offset) -> bool {
    end < upto
}

impl Progress {
    /// The fetch that the follower would send after all responses that are on their way.
    fn fetch_ahead(&self) -> Option<FetchRequest> {
        let mut request = *self.request()?;
        request.position.offset = self.stream()?.sent;
        Some(request)
    }
}

impl State {
    /// A removed replica and one on a replaced disk never confirm their streams. Their bytes would hold back the other
    /// streams to that broker for as long as this leader leads.
    #[mutation(StreamToLostReplica => true)]
    fn may_confirm(&self, key: ReplicaKey) -> bool {
        self.configuration().is_member(key) && !self.sessions.is_replaced(key)
    }
}

impl Leader {
    /// Whether more may follow `response` without a fetch. Only plain records of this epoch are streamed.
    pub(super) fn is_streamed(
        &self,
        to: ReplicaKey,
        request: &FetchRequest,
        response: &FetchResponse,
        state: &State,
    ) -> bool {
        let FetchBody::Records { upto, epoch_markers, .. } = &response.body else { return false };
        request.stream != 0
            && state.settings().stream_window > 0
            && state.may_confirm(to)
            && epoch_markers.is_empty()
            && response.position.epoch == response.epoch
            && response.compacted == Compacted::default()
            && (self.in_sync.is_full(to) || (*upto > response.position.offset && !state.configuration().is_witness(to)))
    }

    /// The next response of the stream, if there are new records and the window has room.
    pub(super) fn next_of_stream(
        &self,
        follower: ReplicaInstance,
        progress: &Progress,
        state: &State,
    ) -> Option<FetchResponse> {
        let is_due = |stream: &&Stream| {
            stream.serving.is_none()
                && stream.sent < state.log.end()
                && (stream.kind == Kind::Live) == self.in_sync.is_full(follower.key)
        };
        progress.stream().filter(is_due).filter(|stream| stream.has_capacity(state.settings().stream_window))?;
        let request = progress.fetch_ahead()?;
        let has_records =
            |body: &FetchBody| matches!(body, FetchBody::Records { upto, .. } if *upto > request.position.offset);
        let response = self.answer(follower, &request, state).filter(|response| has_records(&response.body))?;
        self.is_streamed(follower.key, &request, &response, state).then_some(response)
    }

    /// For each stream that goes on, the bytes that its follower has yet to confirm. A replica whose disk has failed
    /// never confirms its stream, but it leaves the in-sync replicas.
    pub(crate) fn unconfirmed(&self, state: &State) -> impl Iterator<Item = (ReplicaKey, usize)> {
        let streams = self.progress.iter().filter_map(|(key, progress)| Some((*key, progress.stream()?)));
        let goes_on = move |(key, stream): &(ReplicaKey, &Stream)| {
            state.may_confirm(*key) && (stream.kind != Kind::Live || self.in_sync.is_full(*key))
        };
        streams.filter(goes_on).map(|(key, stream)| (key, stream.marked_bytes()))
    }

    /// The host has sent `offsets` to the follower `to`.
    pub(crate) fn served(
        &mut self,
        to: ReplicaKey,
        offsets: Range<Offset>,
        bytes: usize,
        state: &State,
        out: &mut Vec<Effect>,
    ) {
        if let Some(stream) = self.progress.get_mut(&to).and_then(Progress::stream_mut) {
            stream.served(offsets, bytes, state.settings().stream_window);
            self.serve_one(to, state, out);
        }
    }

    /// Sends a silent follower an empty response behind those that are on their way. If one of them is lost, the
    /// follower sees the gap. If they are only slow, none is sent twice.
    #[mutation(KeepEndOfStream)]
    pub(super) fn send_end_of_stream(&self, to: ReplicaKey, state: &State, out: &mut Vec<Effect>) {
        let Some((progress, request)) = self.progress.get(&to).and_then(|one| Some((one, one.fetch_ahead()?))) else {
            return;
        };
        let follower = ReplicaInstance { key: to, incarnation: progress.incarnation() };
        let empty = self.response(follower, &request, FetchBody::NotLeader, state).with_members_alone();
        state.send(to, Message::FetchResponse(FetchResponse { stream: request.stream, ..empty }), out);
    }
}
