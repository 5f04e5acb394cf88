//! Reads and refusals that are computed, but may not be sent yet (rules C3, C4).
//!
//! A refusal or a read waits until a majority has answered a *probe* (rule C4). A voter counts only if its
//! acknowledgements would count for a commit. One probe runs at a time, and serves all requests that arrived before it
//! began. At most 20,000 answers, with 64 MiB in all, wait for a probe, each for up to 10 s. Beyond these limits, a
//! request gets REQUEST_TIMED_OUT.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, Offset};

use super::{Next, answer, refuse};
use crate::call::{PartitionAnswer, ReplyTo};
use crate::event::ReplicaEffect;
use crate::state::State;

const MAX_ANSWERS: usize = 20_000;
const MAX_BYTES: usize = 64 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Answer {
    to: ReplyTo,
    answer: PartitionAnswer,
    /// The end of the records on which it depends.
    end: Offset,
    probe: u64,
    deadline: Instant,
}

/// The answers of one epoch. Invariant: their probes and deadlines never fall, and `bytes` is their size.
#[derive(Debug, Default)]
pub(crate) struct HeldAnswers {
    answers: VecDeque<Answer>,
    bytes: usize,
}

impl HeldAnswers {
    pub(crate) fn is_full(&self) -> bool {
        self.answers.len() >= MAX_ANSWERS || self.bytes >= MAX_BYTES
    }

    /// The size of the waiting pages.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Holds an answer, and asks for its probe.
    pub(crate) fn push(&mut self, to: ReplyTo, answer: PartitionAnswer, state: &State, now: Instant) -> Next {
        self.push_below(state.log.stored().log_end(), to, answer, state, now)
    }

    /// The same for an answer that depends only on the records below `end`.
    pub(crate) fn push_below(
        &mut self,
        end: Offset,
        to: ReplyTo,
        answer: PartitionAnswer,
        state: &State,
        now: Instant,
    ) -> Next {
        debug_assert!(!self.is_full());
        let probe = state.raft.next_probe();
        self.bytes += size(&answer);
        self.answers.push_back(Answer { to, answer, end, probe, deadline: now.after(TIMEOUT) });
        Next::Probe
    }

    /// Sends the answers that have become safe, and fails those that have waited too long.
    pub(crate) fn release(&mut self, state: &State, now: Instant, out: &mut Vec<ReplicaEffect>) {
        let is_safe = |held: &Answer| is_committed(held.end, state) && is_confirmed(held.probe, state);
        while let Some(held) = self.answers.pop_front_if(|held| is_safe(held) || held.deadline <= now) {
            self.bytes -= size(&held.answer);
            if is_safe(&held) {
                answer(out, held.to, held.answer);
            } else {
                refuse(out, held.to, ErrorCode::RequestTimedOut);
            }
        }
    }

    pub(crate) fn take(&mut self) -> impl Iterator<Item = ReplyTo> + use<> {
        std::mem::take(self).answers.into_iter().map(|held| held.to)
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.answers.front().map_or(Instant::NEVER, |held| held.deadline)
    }
}

#[mutation(AnswerUncommitted => true)]
fn is_committed(end: Offset, state: &State) -> bool {
    state.raft.latest() >= Some(end)
}

#[mutation(AnswerUnconfirmed => true)]
fn is_confirmed(probe: u64, state: &State) -> bool {
    state.raft.is_confirmed(probe)
}

fn size(answer: &PartitionAnswer) -> usize {
    if let PartitionAnswer::Page(page) = answer { page.len() } else { 0 }
}
