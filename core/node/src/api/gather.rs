//! A request that makes several calls, and responds when all of them are answered.

use std::task::Poll;

use millrace_types::{ErrorCode, Instant};

use super::{Context, Event, Progress, Step, Waiting};
use crate::call::{Answer, Call};
use crate::wire::WireError;

/// Makes the `calls`. `finish` gets the API version and the answers, in the order of `calls`, and ends the request.
pub(super) fn all<F>(cx: &mut Context<'_>, calls: impl Iterator<Item = Call>, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Vec<Answer>) -> Result<Step, WireError> + Send + 'static,
{
    until(cx, calls, Instant::NEVER, |cx, answers| finish(cx.version, answers))
}

/// Like [`all`], but `next` may make further calls, and the calls without an answer fail at the `deadline`.
pub(super) fn until<F>(
    cx: &mut Context<'_>,
    calls: impl Iterator<Item = Call>,
    deadline: Instant,
    next: F,
) -> Result<Step, WireError>
where
    F: FnOnce(&mut Context<'_>, Vec<Answer>) -> Result<Step, WireError> + Send + 'static,
{
    let tokens: Vec<u64> = calls.map(|call| cx.call(call)).collect();
    if tokens.is_empty() {
        return next(cx, Vec::new());
    }
    let left = tokens.len();
    let answers = tokens.iter().map(|_| None).collect();
    Ok(Step::Wait(Box::new(PendingGather { tokens, answers, left, deadline, next: Some(next) })))
}

struct PendingGather<F> {
    /// Tokens of the calls, ascending.
    tokens: Vec<u64>,
    answers: Vec<Option<Answer>>,
    left: usize,
    deadline: Instant,
    next: Option<F>,
}

impl<F> Waiting for PendingGather<F>
where
    F: FnOnce(&mut Context<'_>, Vec<Answer>) -> Result<Step, WireError> + Send + 'static,
{
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } => {
                let Ok(at) = self.tokens.binary_search(&token) else { return Ok(Poll::Pending) };
                let earlier = self.answers[at].replace(answer);
                debug_assert!(earlier.is_none(), "a call is answered once");
                self.left -= 1;
                if self.left > 0 {
                    return Ok(Poll::Pending);
                }
            }
            Event::Expired => {}
            _ => return Ok(Poll::Pending),
        }
        let Some(next) = self.next.take() else { unreachable!("a request gets no event after its next step") };
        let answers = self.answers.drain(..).map(|answer| answer.unwrap_or(Answer::Gone(ErrorCode::RequestTimedOut)));
        next(cx, answers.collect()).map(Poll::Ready)
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }
}
