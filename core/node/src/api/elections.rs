//! Delays requests that look up partition leaders until the elections in progress have ended, so that the response can
//! name the new leaders ([`millrace_cluster::leaders::LeaderlessPartitions`]).
//!
//! A fetch that has records to return does not wait. A client can notice a leader's crash before this broker does. So
//! before the broker names leaders in a response, it asks the kernel whether a connection to another broker has been
//! closed. If so, the request waits up to 100 ms, until the broker has updated which peers are reachable.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_cluster::leaders::{ELECTION_WAIT, LeaderQuery};
use millrace_types::{Instant, TopicPartition};

use super::{Context, Event, Overlap, Progress, Step, Waiting, referral};
use crate::wire::WireError;

/// Responses are sent in request order, so a request that waits for an election holds up later responses. Once a later
/// response is ready, the wait ends within this time: twice a usual election.
const MAX_HEAD_OF_LINE_WAIT: Duration = Duration::from_millis(50);

/// Whether the frame is a request that looks up partition leaders. Such a request should be answered from the newest
/// possible state.
#[must_use]
pub fn asks_for_leaders(frame: &[u8]) -> bool {
    let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
    key.is_some_and(|key| [ApiKey::Metadata, ApiKey::FindCoordinator].iter().any(|asks| *asks as i16 == key))
}

/// The partitions whose leaders a request needs.
pub(super) struct NeededLeaders {
    pub(super) asked: LeaderQuery,
    /// Whether the request is read-only. If so, later requests on the connection can start while this request waits.
    pub(super) changes_nothing: bool,
}

/// Decodes a request body to find the partitions whose leaders the request needs.
pub(super) type Read = fn(&Context<'_>, Bytes) -> Result<NeededLeaders, WireError>;
/// Handles the request.
type Handle = fn(&mut Context<'_>, Bytes) -> Result<Step, WireError>;

/// Calls `handle` once none of the request's partitions has an election in progress, or when the wait times out. `read`
/// extracts those partitions from `body`.
pub(super) fn after(cx: &mut Context<'_>, body: Bytes, read: Read, handle: Handle) -> Result<Step, WireError> {
    if referral::sends_away(cx, &body, read)? {
        return Ok(Step::Close("other brokers may know the leaders that this one lacks"));
    }
    hold(cx, body, read, handle)
}

/// Like [`after`], for a request that no other broker can answer.
pub(super) fn hold(cx: &mut Context<'_>, body: Bytes, read: Read, handle: Handle) -> Result<Step, WireError> {
    if !cx.directory.leaderless().is_any(cx.now.instant) {
        return handle(cx, body);
    }
    let NeededLeaders { asked, changes_nothing } = read(cx, body.clone())?;
    match ElectionWait::begin(cx, asked) {
        Some(wait) => Ok(Step::Wait(Box::new(HeldRequest { wait, body, handle, changes_nothing }))),
        None => handle(cx, body),
    }
}

/// A wait for the elections of some partitions.
#[derive(Debug)]
pub(super) struct ElectionWait {
    asked: LeaderQuery,
    /// The token of the answer that will report the end of an election.
    token: u64,
    until: Instant,
    /// The deadline at which the request stops waiting, even if elections are still in progress.
    limit: Instant,
}

impl ElectionWait {
    /// Starts waiting for the elections of the partitions in `asked`; `None` if there is no election to wait for.
    pub(super) fn begin(cx: &mut Context<'_>, asked: LeaderQuery) -> Option<Self> {
        let (token, until) = cx.await_leader(&asked)?;
        Some(Self { asked, token, until, limit: cx.now.instant.after(ELECTION_WAIT) })
    }

    /// Begins a wait for the elections of `partitions`, so that the response can redirect the client to the new
    /// leaders. `None` if none of them has an election in progress.
    pub(super) fn for_leaders(cx: &mut Context<'_>, partitions: Vec<TopicPartition>) -> Option<Self> {
        if partitions.is_empty() { None } else { Self::begin(cx, LeaderQuery::Partitions(partitions)) }
    }

    /// Whether `event` reports that an awaited election has ended, or that the time for it is over.
    pub(super) const fn is_woken_by(&self, event: &Event) -> bool {
        match event {
            Event::Answer { token, .. } => *token == self.token,
            Event::Expired => true,
            _ => false,
        }
    }

    /// Called when an awaited election ends or times out. Returns whether the request must keep waiting for another
    /// election.
    pub(super) fn goes_on(&mut self, cx: &mut Context<'_>) -> bool {
        cx.give_up(self.token);
        if self.limit <= cx.now.instant {
            return false;
        }
        let Some((token, until)) = cx.await_leader(&self.asked) else { return false };
        self.token = token;
        self.until = until;
        true
    }

    pub(super) fn deadline(&self) -> Instant {
        self.until.min(self.limit)
    }

    /// Shortens the wait, because a later request's response is ready and cannot be sent until this request finishes.
    pub(super) fn hurry(&mut self, now: Instant) {
        self.limit = self.limit.min(now.after(MAX_HEAD_OF_LINE_WAIT));
    }
}

/// A request that is held back until the elections of its partitions end or the wait times out.
struct HeldRequest {
    wait: ElectionWait,
    body: Bytes,
    handle: Handle,
    changes_nothing: bool,
}

impl Waiting for HeldRequest {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        if !self.wait.is_woken_by(&event) || self.wait.goes_on(cx) {
            return Ok(Poll::Pending);
        }
        (self.handle)(cx, std::mem::take(&mut self.body)).map(Poll::Ready)
    }

    fn overlap(&self) -> Overlap {
        if self.changes_nothing { Overlap::All } else { Overlap::None }
    }

    fn hurry(&mut self, now: Instant) {
        self.wait.hurry(now);
    }

    fn deadline(&self) -> Instant {
        self.wait.deadline()
    }
}
