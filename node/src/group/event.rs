//! The events and effects of a group coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_coordinator::{GroupRequest, GroupResponse};
use millrace_replica::ReplyTo;
use millrace_storage::WarmJob;
use millrace_types::Instant;

use crate::call::{Answer, Call};

/// An input of a group coordinator.
#[derive(Debug)]
pub enum GroupEvent {
    /// The replica of the coordinator's partition has started: load the log, then serve.
    Start,
    /// A call from another core.
    Request {
        /// Where the answer goes.
        from: ReplyTo,
        /// The request.
        request: GroupRequest,
    },
    /// The answer to a call that the coordinator made to its partition.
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
    /// These topics have been deleted: delete their committed offsets too.
    Forget(Arc<BTreeSet<Arc<str>>>),
    /// The partition's leader may have changed. The coordinator checks the `PartitionView`, and begins to load the log
    /// or drops the loaded groups.
    View,
    /// The timer set by the latest `Timer` effect has fired.
    Timer,
    /// Answer the waiting requests, wait for the append in progress, then emit [`GroupEffect::Stopped`].
    Stop,
}

/// An operation that a group coordinator asks its host to perform.
#[derive(Debug)]
pub enum GroupEffect {
    /// Deliver an answer.
    Answer {
        /// The call that it answers.
        to: ReplyTo,
        /// The answer.
        response: GroupResponse,
    },
    /// Call the replica of the coordinator's partition; the answer comes back as [`GroupEvent::Answer`].
    Call {
        /// The token that matches the answer to this call.
        token: u64,
        /// The call.
        call: Call,
    },
    /// Load a file range into the page cache on a storage thread; completes as [`GroupEvent::Warmed`].
    Warm {
        /// The token that the completion event carries.
        token: u64,
        /// The read to run on a storage thread.
        job: WarmJob,
    },
    /// Deliver [`GroupEvent::Timer`] at this moment; replaces the previous timer.
    Timer(Instant),
    /// Nothing is in progress; the host may drop the coordinator.
    Stopped,
}
