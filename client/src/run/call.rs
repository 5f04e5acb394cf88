//! The surroundings of one call of a handler: its span, its attempt, and the guard against a panic.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tracing::Span;

use super::Failure;
use crate::model::ConsumerRecord;

thread_local! {
    static ATTEMPT: Cell<u32> = const { Cell::new(1) };
    static IS_INTERRUPTED: Cell<bool> = const { Cell::new(false) };
}

/// In a handler of `run` or its hook, returns how often the handler has been called for this record, with this call.
///
/// It is 1 anywhere else, also in a task that the handler has spawned. The count begins anew when another process or
/// member takes the record over.
#[must_use]
pub fn attempt() -> u32 {
    ATTEMPT.get()
}

/// Makes the run of this thread look at its consumer before it starts another handler, as after a pause.
pub(crate) fn interrupt() {
    IS_INTERRUPTED.set(true);
}

pub(super) fn take_interruption() -> bool {
    IS_INTERRUPTED.replace(false)
}

/// One call of a handler or a hook.
pub(crate) struct Call {
    attempt: u32,
    span: Span,
}

impl Call {
    pub(super) const NONE: Self = Self { attempt: 1, span: Span::none() };

    /// A call for `record`, or for a batch that begins with it.
    #[inline]
    pub(crate) fn new(record: &ConsumerRecord, attempt: u32) -> Self {
        let ConsumerRecord { topic, partition, offset, .. } = record;
        Self { attempt, span: tracing::info_span!("handler", topic = &**topic, partition, offset, attempt) }
    }

    /// Runs a part of the call.
    #[inline]
    pub(super) fn enter<T>(&self, poll: impl FnOnce() -> Poll<Result<T, Failure>>) -> Poll<Result<T, Failure>> {
        let _entered = (!self.span.is_disabled()).then(|| self.span.enter());
        let outer = ATTEMPT.replace(self.attempt);
        let polled = catch_unwind(AssertUnwindSafe(poll));
        ATTEMPT.set(outer);
        polled.unwrap_or_else(|panic| Poll::Ready(Err(Failure::of_panic(&*panic))))
    }

    /// Runs the whole call, for at most `timeout`.
    pub(crate) async fn run<T>(
        self,
        timeout: Duration,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut work = pin!(work);
        let call = std::future::poll_fn(|context| self.enter(|| work.as_mut().poll(context)));
        tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| Err(Failure::of_timeout(timeout)))
    }
}
