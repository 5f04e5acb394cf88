//! The result of a handler, and the events of a request that waits.
//!
//! ```text
//! handler -> Step::Wait(request) -> request.resume(event) -> Poll::Pending -> request.resume(event) -> ...
//!         -> any other Step                               -> Poll::Ready(Step)
//! ```

use std::task::Poll;

use millrace_protocol::{BatchError, ValidBatches};
use millrace_types::{Instant, TopicPartition};

use super::{BuildJob, Context};
use crate::call::Answer;
use crate::wire::{Frame, WireError};

/// A request that has read or checked this many bytes of records leaves its other partitions to another step. Its host
/// can serve other clients in between.
pub(super) const STEP_BYTES: usize = 512 << 10;

/// The next step of a request.
pub enum Step {
    /// The response is ready.
    Reply(Frame),
    /// The request has no response (Produce with acks 0).
    Silent,
    /// The request waits, and this value gets its events from now on.
    Wait(Box<dyn Waiting>),
    /// A worker thread should build the response; the request waits for nothing else.
    Build(BuildJob),
    /// The connection must be closed; the text is the reason.
    Close(&'static str),
}

impl Step {
    /// Returns the first step of a `request`, which has made this `progress` in its handler.
    pub(super) fn first(progress: Poll<Self>, request: impl Waiting + 'static) -> Self {
        match progress {
            Poll::Ready(step) => step,
            Poll::Pending => Self::Wait(Box::new(request)),
        }
    }
}

/// The next step of a waiting request, or [`Poll::Pending`] if it goes on waiting. The error means that the response
/// cannot be encoded at the request's version.
pub type Progress = Result<Poll<Step>, WireError>;

/// Something for which a request may have waited.
#[derive(Debug)]
pub enum Event {
    /// One of the request's calls is answered.
    Answer {
        /// The token of the call.
        token: u64,
        /// The answer.
        answer: Answer,
    },
    /// The high watermark of a partition that the connection watches has moved, or it can no longer be watched.
    Advanced(TopicPartition),
    /// The job with this token has loaded a range into the page cache.
    Warmed(u64),
    /// A worker thread has checked the request's records.
    Checked(Result<ValidBatches, BatchError>),
    /// Remote records may have arrived. Each waiting request gets this event, and repeats its reads of the store.
    Downloaded,
    /// The request may go on with the work that it has left to another step.
    Continued,
    /// The request's [deadline](Waiting::deadline) has passed, or the broker needs the memory of a fetch.
    Expired,
}

/// The later requests of a connection that may begin while a request waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// They all wait.
    None,
    /// Produce requests may begin, since this one has sent all its records to their replicas.
    Produces,
    /// Any may begin, since this request changes nothing more, and they cannot affect its response.
    All,
}

/// A request that waits.
pub trait Waiting: Send {
    /// Handles an event.
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress;

    /// Returns the moment at which the request needs [`Event::Expired`].
    fn deadline(&self) -> Instant {
        Instant::NEVER
    }

    /// Returns the later requests that need not wait for this one.
    fn overlap(&self) -> Overlap {
        Overlap::None
    }

    /// The approximate bytes of its state that grow with the request, beside the request's frame.
    fn memory(&self) -> usize {
        0
    }

    /// If the request has yet to make a change that must end with its login, returns the calls to cancel then.
    fn revocable_calls(&self) -> Option<Vec<(u64, TopicPartition)>> {
        None
    }

    /// Shortens the wait, because a later request's response is ready and cannot be sent until this request finishes.
    fn hurry(&mut self, _now: Instant) {}

    /// Cancels the request's registrations with other cores, because its connection has closed.
    fn abandon(&mut self, _cx: &mut Context<'_>) {}
}
