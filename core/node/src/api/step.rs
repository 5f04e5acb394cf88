//! The results of a handler: a response, or a request that waits.

use millrace_types::{Instant, TopicPartition};

use super::{BuildJob, Context};
use crate::call::Answer;
use crate::wire::{Frame, WireError};
use millrace_protocol::{BatchError, ValidBatches};

/// A request that has read or checked this many bytes of records leaves its other partitions to another step. Its host
/// can serve other clients in between.
pub(super) const STEP_BYTES: usize = 512 << 10;

/// The next step of a request.
pub enum Step {
    /// The response is ready.
    Reply(Frame),
    /// The request has no response (Produce with acks 0).
    Silent,
    /// The request waits for the answers to its calls.
    Wait(Box<dyn Waiting>),
    /// A worker thread should build the response.
    Build(BuildJob),
    /// The connection must be closed; the text is the reason.
    Close(&'static str),
}

/// A request that waits for answers.
pub trait Waiting: Send {
    /// Handles the answer to the call `token`; returns [`Resume::Wait`] to continue waiting.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn resume(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Result<Resume, WireError>;

    /// Handles a change of a watched partition: its high watermark has moved, or it can no longer be watched.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn advanced(&mut self, cx: &mut Context<'_>, partition: TopicPartition) -> Result<Resume, WireError> {
        let _ = (cx, partition);
        Ok(Resume::Wait)
    }

    /// Called when the page-cache read identified by `token` has completed.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn warmed(&mut self, cx: &mut Context<'_>, token: u64) -> Result<Resume, WireError> {
        let _ = (cx, token);
        Ok(Resume::Wait)
    }

    /// Goes on with the work that the request has left to another step.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn continued(&mut self, cx: &mut Context<'_>) -> Result<Resume, WireError> {
        let _ = cx;
        Ok(Resume::Wait)
    }

    /// Called when remote records may have arrived. The request must repeat all reads that wait for the store.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn downloaded(&mut self, cx: &mut Context<'_>) -> Result<Resume, WireError> {
        let _ = cx;
        Ok(Resume::Wait)
    }

    /// Called when a worker thread has validated the request's records.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn checked(
        &mut self,
        cx: &mut Context<'_>,
        checked: Result<ValidBatches, BatchError>,
    ) -> Result<Resume, WireError> {
        let _ = (cx, checked);
        Ok(Resume::Wait)
    }

    /// Whether the request still has records that it has not sent to the partitions' replicas. If so, later Produce
    /// requests must wait, to keep the records in order.
    fn holds_records(&self) -> bool {
        false
    }

    /// Whether later requests on the connection may start while this request waits.
    ///
    /// That is safe if this request will change nothing more, and if the later requests cannot affect its response.
    fn lets_others_begin(&self) -> bool {
        false
    }

    /// The approximate bytes of its state that grow with the request, beside the request's frame.
    fn memory(&self) -> usize {
        0
    }

    /// Shortens the wait, because a later request's response is ready and cannot be sent until this request finishes.
    fn hurry(&mut self, now: Instant) {
        let _ = now;
    }

    /// Returns the moment at which [`Waiting::expire`] must be called.
    fn deadline(&self) -> Instant {
        Instant::NEVER
    }

    /// Called when the request's deadline has passed.
    ///
    /// # Errors
    /// When the response cannot be encoded at the request's version.
    fn expire(&mut self, cx: &mut Context<'_>) -> Result<Resume, WireError> {
        let _ = cx;
        Ok(Resume::Wait)
    }

    /// If the request has yet to make a change that must end with its login, returns the calls to cancel then.
    fn revocable_calls(&self) -> Option<Vec<(u64, TopicPartition)>> {
        None
    }

    /// Cancels the request's registrations with other cores when the connection closes before the request is done.
    fn abandon(&mut self, cx: &mut Context<'_>) {
        let _ = cx;
    }
}

/// The next step of a waiting request after an answer.
pub enum Resume {
    /// The request continues to wait.
    Wait,
    /// The request continues to wait, with this handler in place of the current one.
    Become(Box<dyn Waiting>),
    /// The response is ready.
    Reply(Frame),
    /// A worker thread should build the response; the request waits for nothing else.
    Build(BuildJob),
    /// The request is done and has no response.
    Silent,
    /// The connection must be closed; the text is the reason.
    Close(&'static str),
}

impl From<Step> for Resume {
    fn from(step: Step) -> Self {
        match step {
            Step::Reply(frame) => Self::Reply(frame),
            Step::Silent => Self::Silent,
            Step::Build(job) => Self::Build(job),
            Step::Wait(waiting) => Self::Become(waiting),
            Step::Close(why) => Self::Close(why),
        }
    }
}
