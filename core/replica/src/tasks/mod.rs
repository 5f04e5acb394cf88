//! The ordered list of a replica's tasks. `crate::task` describes what a task is, and `kinds.rs` decides which of them a
//! topic has. Each task has a folder here.

mod adoption;
mod keys;
mod kinds;
mod queues;
mod restore_points;
mod tiering;

use std::ops::{ControlFlow, Range};

use millrace_storage::AppendError;
use millrace_types::{Instant, Now, Offset};

use self::kinds::Kind;
pub(crate) use self::kinds::refusal_without_task;
use crate::call::{PartitionOp, ReplyTo};
use crate::event::{ReplicaEffect, ReplicaEvent};
use crate::log::Entry;
use crate::requests::{EarlyCalls, Next, NotAdmitted};
use crate::state::State;
use crate::task::{Context, Notice, RemoteCopy, Task, Turn, Verdict};

/// The tasks of one replica. The methods ask them in order, and combine the answers; [`Task`] has their contracts.
///
/// A task stays when its setting goes, since its jobs may still be running. Invariant: the kinds ascend.
#[derive(Debug, Default)]
pub(crate) struct Tasks(Vec<(Kind, Box<dyn Task>)>);

impl Tasks {
    /// Adds the tasks that the topic's settings require.
    pub(crate) fn follow_settings(&mut self, state: &mut State) {
        for kind in Kind::ALL {
            if kind.is_required(state) {
                self.add(kind, state);
            }
        }
    }

    fn add(&mut self, kind: Kind, state: &mut State) {
        if let Err(place) = self.place_of(kind) {
            self.0.insert(place, (kind, kind.create(state)));
        }
    }

    fn place_of(&self, kind: Kind) -> Result<usize, usize> {
        self.0.binary_search_by_key(&kind, |(kind, _)| *kind)
    }

    /// Ends all tasks, because the log has been recovered anew.
    pub(crate) fn clear(&mut self, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        self.notice(Notice::Reopened, state, out);
        self.0.clear();
    }

    pub(crate) const fn count(&self) -> usize {
        self.0.len()
    }

    fn iter(&self) -> impl Iterator<Item = &dyn Task> {
        self.0.iter().map(|(_, task)| &**task)
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut Box<dyn Task>> {
        self.0.iter_mut().map(|(_, task)| task)
    }

    /// Polls the task at `place`, which is below [`Self::count`].
    pub(crate) fn poll(&mut self, place: usize, turn: Turn, cx: &mut Context<'_>) -> Next {
        let (_, task) = &mut self.0[place];
        task.poll(turn, cx)
    }

    pub(crate) fn deadline(&self, state: &State) -> Instant {
        self.iter().map(|task| task.deadline(state)).min().unwrap_or(Instant::NEVER)
    }

    /// A result whose task has ended meanwhile is dropped.
    pub(crate) fn complete(&mut self, event: ReplicaEvent, cx: &mut Context<'_>) -> Next {
        match self.iter_mut().try_fold(event, |event, task| task.complete(event, cx)) {
            ControlFlow::Break(next) => next,
            ControlFlow::Continue(_) => Next::Nothing,
        }
    }

    pub(crate) fn notice(&mut self, notice: Notice, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        for task in self.iter_mut() {
            task.notice(notice, state, out);
        }
    }

    pub(crate) fn memory(&self) -> u64 {
        self.iter().map(Task::memory).sum()
    }

    pub(crate) fn admit(&self, op: &PartitionOp, state: &State) -> Result<(), NotAdmitted> {
        self.iter().try_for_each(|task| task.admit(op, state))
    }

    pub(crate) fn call(&mut self, from: ReplyTo, mut op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
        if let Some(kind) = Kind::started_by(&op) {
            self.add(kind, cx.state);
        }
        for task in self.iter_mut() {
            match task.call(from, op, cx) {
                Verdict::Passed(passed) => op = passed,
                verdict => return verdict,
            }
        }
        match Kind::must_check(&op) {
            Some(kind) if self.place_of(kind).is_err() => Verdict::Refused(refusal_without_task(&op, cx.state)),
            _ => Verdict::Passed(op),
        }
    }

    pub(crate) fn before_append(&mut self, from: ReplyTo, entry: &Entry, state: &State) -> Result<(), AppendError> {
        self.iter_mut().try_for_each(|task| task.before_append(from, entry, state))
    }

    pub(crate) fn after_append(&mut self, now: Instant, records: Option<&Range<Offset>>) {
        for task in self.iter_mut() {
            task.after_append(now, records);
        }
    }

    pub(crate) fn delay_all(&self, calls: &EarlyCalls, state: &State) -> bool {
        self.iter().any(|task| task.delays_all(calls, state))
    }

    pub(crate) fn keep_calls(&self) -> bool {
        self.iter().any(Task::keeps_calls)
    }

    pub(crate) fn take_call_before(&mut self, op: &PartitionOp) -> Option<(ReplyTo, PartitionOp)> {
        self.iter_mut().find_map(|task| task.take_call_before(op))
    }

    pub(crate) fn take_due_call(&mut self, now: Instant, state: &State) -> Option<(ReplyTo, PartitionOp)> {
        self.iter_mut().find_map(|task| task.take_due_call(now, state))
    }

    pub(crate) fn append_due(&mut self, now: Now, state: &mut State) -> Option<Next> {
        self.iter_mut().find_map(|task| task.append_due(now, state))
    }

    pub(crate) fn allow_retention(&self, state: &State) -> bool {
        self.iter().all(|task| task.allows_retention(state))
    }

    pub(crate) fn revise_expired(&mut self, expired: Option<Offset>, cx: &mut Context<'_>) -> Option<Offset> {
        self.iter_mut().fold(expired, |expired, task| task.revise_expired(expired, cx))
    }

    pub(crate) fn retained_from(&self, now: Instant, state: &State) -> Offset {
        self.iter().map(|task| task.retained_from(now, state)).min().unwrap_or(Offset::MAX)
    }

    pub(crate) fn prepare_deletion(&mut self, start: Offset, state: &State) -> Offset {
        self.iter_mut().fold(start, |start, task| task.prepare_deletion(start, state))
    }

    pub(crate) fn tombstones_from(&self, state: &State) -> Offset {
        self.iter().map(|task| task.tombstones_from(state)).min().unwrap_or(Offset::MAX)
    }

    pub(crate) fn remote_copy(&mut self) -> Option<&mut dyn RemoteCopy> {
        self.iter_mut().find_map(|task| task.remote_copy())
    }
}
