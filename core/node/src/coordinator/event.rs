//! The events and effects of a coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_replica::ReplyTo;
use millrace_storage::WarmJob;
use millrace_types::Instant;

use super::id::CoordinatorRequest;
use super::shard::Shard;
use crate::call::{Answer, Call};

/// An input of a coordinator.
#[derive(Debug)]
pub enum CoordinatorEvent<R = CoordinatorRequest> {
    /// The replica of the coordinator's partition has started: load the log, then serve.
    Start,
    /// A call from another core.
    Request {
        /// Where the answer goes.
        from: ReplyTo,
        /// The request.
        request: R,
    },
    /// The answer to a call that the coordinator has made.
    Answer {
        /// The token of the call.
        token: u64,
        /// The answer.
        answer: Answer,
    },
    /// A file range has been loaded into the page cache, so the log replay can continue.
    Warmed {
        /// The token of the `Warm` effect.
        token: u64,
    },
    /// These topics have been deleted: a group coordinator deletes their committed offsets too.
    Forget(Arc<BTreeSet<Arc<str>>>),
    /// The partition's leader may have changed. The coordinator checks the `PartitionView`, and begins to load the log
    /// or drops the loaded state.
    View,
    /// The timer set by the latest `Timer` effect has fired.
    Timer,
    /// Answer the waiting requests, wait for the append in progress, then emit [`CoordinatorEffect::Stopped`].
    Stop,
}

impl<R> CoordinatorEvent<R> {
    /// Converts the event for a coordinator with another type of requests.
    ///
    /// # Errors
    /// Returns the caller of a request that `convert` rejects.
    pub(crate) fn convert<T>(self, convert: impl FnOnce(R) -> Option<T>) -> Result<CoordinatorEvent<T>, ReplyTo> {
        Ok(match self {
            Self::Start => CoordinatorEvent::Start,
            Self::Request { from, request } => {
                CoordinatorEvent::Request { from, request: convert(request).ok_or(from)? }
            }
            Self::Answer { token, answer } => CoordinatorEvent::Answer { token, answer },
            Self::Warmed { token } => CoordinatorEvent::Warmed { token },
            Self::Forget(topics) => CoordinatorEvent::Forget(topics),
            Self::View => CoordinatorEvent::View,
            Self::Timer => CoordinatorEvent::Timer,
            Self::Stop => CoordinatorEvent::Stop,
        })
    }
}

/// The effects of one step of a coordinator.
pub(super) type Effects<S> = Vec<CoordinatorEffect<<S as Shard>::Response>>;

/// An operation that a coordinator asks its host to perform.
#[derive(Debug)]
pub enum CoordinatorEffect<R> {
    /// Deliver an answer.
    Answer {
        /// The call that it answers.
        to: ReplyTo,
        /// The answer.
        response: R,
    },
    /// Call another core; the answer comes back as [`CoordinatorEvent::Answer`].
    Call {
        /// The token that matches the answer to this call.
        token: u64,
        /// The call.
        call: Call,
    },
    /// Load a file range into the page cache on a storage thread; completes as [`CoordinatorEvent::Warmed`].
    Warm {
        /// The token that the completion event carries.
        token: u64,
        /// The read to run on a storage thread.
        job: WarmJob,
    },
    /// Deliver [`CoordinatorEvent::Timer`] at this moment; replaces the previous timer.
    Timer(Instant),
    /// Nothing is in progress; the host may drop the coordinator.
    Stopped,
}
