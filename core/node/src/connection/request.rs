//! A request between its arrival and its response.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_types::Instant;

use crate::api::{Api, Overlap, Waiting};
use crate::wire::{Frame, RequestHeader};

/// A request of a connection.
pub(super) struct Request {
    pub(super) api: &'static Api,
    pub(super) header: RequestHeader,
    /// The frame size in bytes. It counts against the connection's in-flight limit until the request is answered.
    pub(super) size: usize,
    pub(super) state: State,
}

/// The progress of a request.
///
/// ```text
/// Held -> Waiting -> Done        Held -> Done
/// Held -> Waiting -> Building -> Done        Held -> Building -> Done
/// ```
pub(super) enum State {
    /// The request has not started, because it waits for earlier requests. Holds the undecoded body.
    Held(Bytes),
    /// The request's handler waits for answers.
    Waiting(Box<dyn Waiting>),
    /// A worker thread builds the request's response.
    Building,
    /// The request is done. Its response (`None` for acks 0) is sent once all earlier responses have been sent.
    Done(Option<Frame>),
}

impl Request {
    pub(super) const fn is_held(&self) -> bool {
        matches!(self.state, State::Held(_))
    }

    pub(super) fn is_produce(&self) -> bool {
        self.api.key == ApiKey::Produce
    }

    /// Whether this is an unfinished request of another kind than Produce.
    pub(super) fn delays_produce(&self) -> bool {
        !self.is_produce() && !matches!(self.state, State::Done(_))
    }

    /// Whether the later request `next` may start before this request's response is sent.
    pub(super) fn lets_follow(&self, next: &Self) -> bool {
        match &self.state {
            State::Held(_) | State::Building => false,
            State::Waiting(waiting) => match waiting.overlap() {
                Overlap::None => false,
                Overlap::Produces => next.is_produce(),
                Overlap::All => true,
            },
            State::Done(_) => true,
        }
    }

    /// Whether this is a Fetch or ShareFetch that waits for records.
    pub(super) fn is_waiting_fetch(&self) -> bool {
        matches!(self.api.key, ApiKey::Fetch | ApiKey::ShareFetch) && matches!(self.state, State::Waiting(_))
    }

    /// Whether this is a Produce request that a later Produce may overlap with. That is allowed once this request has
    /// sent all its records to their replicas.
    pub(super) fn lets_produce_follow(&self) -> bool {
        self.is_produce() && !matches!(&self.state, State::Waiting(waiting) if waiting.overlap() == Overlap::None)
    }

    pub(super) fn deadline(&self) -> Instant {
        match &self.state {
            State::Waiting(waiting) => waiting.deadline(),
            State::Held(_) | State::Building | State::Done(_) => Instant::NEVER,
        }
    }
}
