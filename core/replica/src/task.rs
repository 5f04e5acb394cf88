//! The interface between a replica and its *tasks*: the parts that only some topics need. They are in `tasks/`.
//!
//! The replica calls its tasks in the order of their list, and a plain topic has none. A task does not call back. It
//! returns a [`Next`], which the replica carries out before it turns to the next task.

use std::fmt::Debug;
use std::ops::{ControlFlow, Range};

use millrace_storage::AppendError;
use millrace_tier::RepairAnswer;
use millrace_types::{ErrorCode, Instant, Now, Offset};

use crate::call::{PartitionOp, ReplyTo};
use crate::event::{ReplicaEffect, ReplicaEvent};
use crate::log::Entry;
use crate::requests::{EarlyCalls, Next, NotAdmitted, Requests};
use crate::state::State;

/// A part of a replica that only some topics need. Each default leaves the replica as that of a plain topic.
pub(crate) trait Task: Debug + Send {
    // The steps of the replica.

    /// Does the work that is due at `turn`.
    fn poll(&mut self, _turn: Turn, _cx: &mut Context<'_>) -> Next {
        Next::Nothing
    }

    /// The time at which the task needs another step. The replica runs, and its log is not being truncated.
    fn deadline(&self, _state: &State) -> Instant {
        Instant::NEVER
    }

    /// Takes `event` if it is the result of one of this task's effects. Otherwise the next task gets it.
    fn complete(&mut self, event: ReplicaEvent, _cx: &mut Context<'_>) -> ControlFlow<Next, ReplicaEvent> {
        ControlFlow::Continue(event)
    }

    /// Learns of a change in the replica.
    fn notice(&mut self, _notice: Notice, _state: &mut State, _out: &mut Vec<ReplicaEffect>) {}

    /// The bytes that the task charges to the owner of the topic.
    fn memory(&self) -> u64 {
        0
    }

    // The way of a call.

    /// Decides whether the replica may take `op` now. The replica's own conditions hold.
    fn admit(&self, _op: &PartitionOp, _state: &State) -> Result<(), NotAdmitted> {
        Ok(())
    }

    /// Takes or refuses an admitted call, or passes it on.
    fn call(&mut self, _from: ReplyTo, op: PartitionOp, _cx: &mut Context<'_>) -> Verdict {
        Verdict::Passed(op)
    }

    /// May refuse the append of a call. [`Task::after_append`] follows in any case.
    fn before_append(&mut self, _from: ReplyTo, _entry: &Entry, _state: &State) -> Result<(), AppendError> {
        Ok(())
    }

    /// `records` are the offsets of the client's new records. A marker, a repeated batch and a refusal have none.
    fn after_append(&mut self, _now: Instant, _records: Option<&Range<Offset>>) {}

    // Calls that wait, and the task's own records.

    /// Whether [`Task::admit`] would let all of `calls` wait again.
    fn delays_all(&self, _calls: &EarlyCalls, _state: &State) -> bool {
        false
    }

    /// Whether the task may keep calls. The replica then asks for [`Task::take_due_call`] after each single append.
    fn keeps_calls(&self) -> bool {
        false
    }

    /// Returns a kept call that must be decided before `op`.
    fn take_call_before(&mut self, _op: &PartitionOp) -> Option<(ReplyTo, PartitionOp)> {
        None
    }

    /// Returns a kept call whose wait is over.
    fn take_due_call(&mut self, _now: Instant, _state: &State) -> Option<(ReplyTo, PartitionOp)> {
        None
    }

    /// Appends the next record of its own, if one is due.
    fn append_due(&mut self, _now: Now, _state: &mut State) -> Option<Next> {
        None
    }

    // The deletion of records, in the order in which retention asks.

    /// Whether retention may judge by the segments on this disk.
    fn allows_retention(&self, _state: &State) -> bool {
        true
    }

    /// Takes the end of the records that have expired in this step. Returns the end of those that are to go now.
    fn revise_expired(&mut self, expired: Option<Offset>, _cx: &mut Context<'_>) -> Option<Offset> {
        expired
    }

    /// The offset that the log's start must not pass.
    fn retained_from(&self, _now: Instant, _state: &State) -> Offset {
        Offset::MAX
    }

    /// Begins the work that must precede a deletion below `start`. Returns how far the log's start may rise already.
    fn prepare_deletion(&mut self, start: Offset, _state: &State) -> Offset {
        start
    }

    /// The offset from which compaction must keep tombstones and markers.
    fn tombstones_from(&self, _state: &State) -> Offset {
        Offset::MAX
    }

    // Repairs.

    /// The copy of the log that this task keeps outside the cluster.
    fn remote_copy(&mut self) -> Option<&mut dyn RemoteCopy> {
        None
    }
}

/// A copy of the log outside the cluster, as the last source of a repair.
pub(crate) trait RemoteCopy {
    /// Asks for the first batches of `offsets`, which are corrupt on the disk (rule B9).
    fn read_for_repair(
        &mut self,
        now: Instant,
        offsets: Range<Offset>,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> RepairAnswer;
}

/// The parts of the replica that a task works with.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) state: &'a mut State,
    pub(crate) requests: &'a mut Requests,
    pub(crate) out: &'a mut Vec<ReplicaEffect>,
    /// Whether records are known to be corrupt, or suspected of it.
    pub(crate) is_corrupt: bool,
    /// Whether the log is to be opened again. It gets no new jobs then.
    pub(crate) is_reopening: bool,
}

/// The places at which each step polls the tasks, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Before the consensus looks at its timers.
    Elect,
    /// Before the leader is published, and takes the calls that have waited for it. A task catches up with the log.
    Follow,
    /// After those calls, and after the tasks' own records.
    Answer,
    /// Before retention, and before the flush.
    Upkeep,
}

/// A change in the replica that concerns its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The topic's settings have changed.
    Configured,
    /// This caller has withdrawn its call.
    Cancelled(ReplyTo),
    /// The replica has lost its leadership, has failed, or stops. The calls that wait get this error.
    Deposed(ErrorCode),
    /// The log has been recovered anew, and the task ends. It takes back what it has published.
    Reopened,
}

/// A task's decision about a call.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The task has answered the call, or will do so.
    Taken(Next),
    /// The call fails with this error.
    Refused(ErrorCode),
    /// The call goes to the next task, and in the end to the replica.
    Passed(PartitionOp),
}

impl From<Result<Next, ErrorCode>> for Verdict {
    fn from(handled: Result<Next, ErrorCode>) -> Self {
        handled.map_or_else(Self::Refused, Self::Taken)
    }
}
