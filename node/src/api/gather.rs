//! A request that makes several calls, and responds when all of them are answered.

use super::{Context, Resume, Step, Waiting};
use crate::call::{Answer, Call};
use crate::wire::WireError;

/// Makes the `calls`. `finish` gets the API version and the answers, in the order of `calls`, and ends the request.
pub(super) fn all<F>(cx: &mut Context<'_>, calls: impl Iterator<Item = Call>, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Vec<Answer>) -> Result<Step, WireError> + Send + 'static,
{
    let tokens: Vec<u64> = calls.map(|call| cx.call(call)).collect();
    if tokens.is_empty() {
        return finish(cx.version, Vec::new());
    }
    let (left, answers) = (tokens.len(), tokens.iter().map(|_| None).collect());
    Ok(Step::Wait(Box::new(Gathering { tokens, answers, left, finish: Some(finish) })))
}

struct Gathering<F> {
    /// Tokens of the calls, ascending.
    tokens: Vec<u64>,
    answers: Vec<Option<Answer>>,
    left: usize,
    finish: Option<F>,
}

impl<F> Waiting for Gathering<F>
where
    F: FnOnce(i16, Vec<Answer>) -> Result<Step, WireError> + Send + 'static,
{
    fn resume(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Result<Resume, WireError> {
        let Ok(at) = self.tokens.binary_search(&token) else { return Ok(Resume::Wait) };
        let Some(slot) = self.answers.get_mut(at).filter(|slot| slot.is_none()) else { return Ok(Resume::Wait) };
        *slot = Some(answer);
        self.left -= 1;
        if self.left > 0 {
            return Ok(Resume::Wait);
        }
        let Some(finish) = self.finish.take() else { return Ok(Resume::Wait) };
        finish(cx.version, self.answers.drain(..).flatten().collect()).map(Resume::from)
    }
}
