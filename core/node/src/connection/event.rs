//! The events and effects of a connection.

use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::{BatchError, CheckJob, ValidBatches};
use millrace_storage::WarmJob;
use millrace_tier::PartId;
use millrace_types::{Instant, SaslMechanism, TopicPartition};

use crate::api::BuildJob;
use crate::audit::AuditEvent;
use crate::call::{Answer, Call};
use crate::command::ServiceCall;
use crate::login::{LoginDecision, LoginJob, LoginResult};
use crate::wire::{Frame, WireError};

/// An input of a connection.
#[derive(Debug)]
pub enum ConnectionEvent {
    /// A whole frame arrived: the bytes after the length prefix. The host delivers frames only while
    /// [`super::Connection::wants_frames`] returns true, or did so when the frame was read.
    Frame(Bytes),
    /// The answer to a call.
    Answer {
        /// The token of the call.
        token: u64,
        /// The answer.
        answer: Answer,
    },
    /// A file range has been loaded into the page cache, so the request that needs it can continue.
    Warmed {
        /// The token of the `Warm` effect.
        token: u64,
    },
    /// The request of a `Continue` effect gets its next step.
    Continue(u64),
    /// One of the downloads of a `Download` effect has ended.
    Downloaded,
    /// A worker thread has validated the records of a Produce request.
    Checked {
        /// The token of the `Check` effect.
        token: u64,
        /// The records, or the reason to reject them.
        checked: Result<ValidBatches, BatchError>,
    },
    /// A large response has been built.
    Built {
        /// The token of the `Build` effect.
        token: u64,
        /// The response's body.
        body: Result<Frame, WireError>,
    },
    /// A worker thread has checked the password or the token of a login.
    Verified(LoginDecision),
    /// A thread has spent this time on the connection. It counts against the client's `request_percentage`, and causes
    /// no effect.
    Worked(Duration),
    /// The timer set by the latest `Timer` effect has fired.
    Timer,
    /// The broker needs the memory of the waiting Fetch, which is therefore answered with the records that it has.
    EndFetch,
    /// The socket is closed: abandon the waiting requests.
    Closed,
}

/// An operation that a connection asks its host to perform.
#[derive(Debug)]
pub enum ConnectionEffect {
    /// Write a response: length prefix, header and body, in chunks that are sent one after another.
    Send(Frame),
    /// Call another core; the answer comes back as [`ConnectionEvent::Answer`].
    Call {
        /// The token that matches the answer to this call.
        token: u64,
        /// The call.
        call: Call,
    },
    /// Cancel the wait for the high watermark or for a key that was registered under `token`.
    CancelWatch {
        /// The token of the watch to cancel.
        token: u64,
        /// The partition.
        partition: TopicPartition,
    },
    /// Load a file range into the page cache on a storage thread; completes as [`ConnectionEvent::Warmed`].
    Warm {
        /// The token that the completion event carries.
        token: u64,
        /// The read to run on a storage thread.
        job: WarmJob,
    },
    /// Deliver [`ConnectionEvent::Continue`] with this number of a request. Other cores may run first.
    Continue(u64),
    /// Make the calls of the broker's remote reader, and deliver [`ConnectionEvent::Downloaded`] when the first of
    /// these downloads has ended.
    Download(Vec<PartId>),
    /// Check records on a worker thread, since it may take seconds. Completes as [`ConnectionEvent::Checked`].
    Check {
        /// The token that the completion event carries.
        token: u64,
        /// The validation to run on a worker thread.
        job: CheckJob,
    },
    /// Build a large response on a worker thread. Completes as [`ConnectionEvent::Built`].
    Build {
        /// The token that the completion event carries.
        token: u64,
        /// The job that builds the response.
        job: BuildJob,
    },
    /// Check a password or a token on a worker thread. Completes as [`ConnectionEvent::Verified`].
    Verify(LoginJob),
    /// Run a command, and deliver its result as [`ConnectionEvent::Answer`] with the `Data` of [`Answer::Routed`].
    Command {
        /// Identifies the answer.
        token: u64,
        /// The command.
        command: Box<ServiceCall>,
    },
    /// Count the end of a login in the metrics. The mechanism is `None` if the client has named no enabled one.
    LoginEnded(Option<SaslMechanism>, LoginResult),
    /// Deliver [`ConnectionEvent::Timer`] at this moment; replaces the previous timer.
    Timer(Instant),
    /// Write an event to the audit log.
    Audit(Box<AuditEvent>),
    /// Close the socket; the text is the reason.
    Close(&'static str),
}
