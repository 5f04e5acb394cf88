//! Runs the tasks of a replica, and carries out what they leave to do.

use millrace_types::{ErrorCode, Now};

use super::Replica;
use crate::event::{ReplicaEffect, ReplicaEvent};
use crate::task::{Context, Notice, Turn};
use crate::tasks::Tasks;

/// The most kept calls and own records of tasks that one step handles. A timer brings the next ones.
const MAX_TASK_APPENDS: usize = 256;

impl Replica {
    /// Returns the tasks, and the rest of the replica as they see it.
    pub(super) fn lend_to_tasks<'a>(
        &'a mut self,
        now: Now,
        out: &'a mut Vec<ReplicaEffect>,
    ) -> (&'a mut Tasks, Context<'a>) {
        let cx = Context {
            now,
            state: &mut self.state,
            requests: &mut self.requests,
            out,
            is_corrupt: self.integrity.is_corrupt(),
            is_reopening: self.reopening.is_planned(),
        };
        (&mut self.tasks, cx)
    }

    /// Gives each task its turn. A task sees the follow-ups of those before it.
    pub(super) fn poll_tasks(&mut self, now: Now, turn: Turn, out: &mut Vec<ReplicaEffect>) {
        for place in 0..self.tasks.count() {
            let (tasks, mut cx) = self.lend_to_tasks(now, out);
            let next = tasks.poll(place, turn, &mut cx);
            self.follow_up(now, next, out);
        }
    }

    /// Handles the kept calls whose wait is over, and lets the tasks append their own records.
    pub(super) fn append_for_tasks(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        for _ in 0..MAX_TASK_APPENDS {
            let due = self.resume_kept_call(now, out).or_else(|| self.tasks.append_due(now, &mut self.state));
            let Some(next) = due else { break };
            self.follow_up(now, next, out);
        }
    }

    /// Passes the result of an effect to the task that has asked for it.
    pub(super) fn complete_for_task(&mut self, now: Now, result: ReplicaEvent, out: &mut Vec<ReplicaEffect>) {
        let (tasks, mut cx) = self.lend_to_tasks(now, out);
        let next = tasks.complete(result, &mut cx);
        self.follow_up(now, next, out);
    }

    pub(super) fn notify_tasks(&mut self, notice: Notice, out: &mut Vec<ReplicaEffect>) {
        self.tasks.notice(notice, &mut self.state, out);
    }

    /// Answers every call that waits, at a task or at the replica, with `error`.
    pub(super) fn refuse_all(&mut self, error: ErrorCode, out: &mut Vec<ReplicaEffect>) {
        self.notify_tasks(Notice::Deposed(error), out);
        self.requests.refuse_all(error, out);
    }
}
