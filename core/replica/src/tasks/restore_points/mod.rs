//! Holds the records of clients back while a restore point is taken (rule B19).
//!
//! The taker of a point holds all partitions before it cuts one. So no record in the point was written in reaction
//! to a record outside it. A hold ends early rather than fail a produce, and its cut then fails.

use std::ops::Range;
use std::time::Duration;

use millrace_tier::point::{Extent, PointAnswer};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Offset};

use crate::call::{PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::requests::{Next, answer, extent};
use crate::state::State;
use crate::task::{Context, Notice, Task, Turn, Verdict};

/// The longest time for which holds delay a record.
const MAX_HOLD: Duration = Duration::from_secs(2);

/// The latest hold of a leader. While it lasts, its time limit is the pause of the replica's write gate.
#[derive(Debug, Default)]
pub(super) struct Hold {
    /// The epoch and the stamp.
    id: Option<(LeaderEpoch, u64)>,
    progress: Progress,
}

/// The first event since the latest hold began.
#[derive(Debug, Default, Clone, Copy)]
enum Progress {
    #[default]
    Unchanged,
    Appended,
    Cut(Extent),
}

impl Task for Hold {
    fn poll(&mut self, turn: Turn, cx: &mut Context<'_>) -> Next {
        if turn == Turn::Upkeep {
            // A hold that has ended in this step may need one more timer, which releases its writes.
            cx.state.gate.paused_until.take_if(|until| *until < cx.now.instant);
        }
        Next::Nothing
    }

    fn deadline(&self, state: &State) -> Instant {
        state.gate.paused_until.unwrap_or(Instant::NEVER)
    }

    fn notice(&mut self, notice: Notice, state: &mut State, _out: &mut Vec<ReplicaEffect>) {
        if matches!(notice, Notice::Deposed(_) | Notice::Reopened) {
            *self = Self::default();
            state.gate.paused_until = None;
        }
    }

    fn call(&mut self, from: ReplyTo, op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
        match op {
            PartitionOp::Hold { stamp, limit } => {
                self.begin(stamp, limit, cx);
                answer(cx.out, from, PartitionAnswer::Point(Box::new(PointAnswer::Held)));
                Verdict::Taken(Next::Nothing)
            }
            PartitionOp::Cut(stamp) => Verdict::Taken(self.cut(from, stamp, cx)),
            op if awaits_cut(&op, cx) => keep_for_cut(from, op, cx),
            op => Verdict::Passed(op),
        }
    }

    fn after_append(&mut self, _now: Instant, records: Option<&Range<Offset>>) {
        if records.is_some() && matches!(self.progress, Progress::Unchanged) {
            self.progress = Progress::Appended;
        }
    }
}

impl Hold {
    /// Begins a hold. A repeated call changes nothing, even after the hold has ended.
    fn begin(&mut self, stamp: u64, limit: Duration, cx: &mut Context<'_>) {
        let id = Some((cx.state.raft.epoch(), stamp));
        if self.id == id {
            return;
        }
        let now = cx.now.instant;
        let gate = &mut cx.state.gate;
        // Queued writes keep their time limit, so that a series of holds cannot starve them.
        let latest =
            if cx.requests.early.has_paused_writes() { gate.paused_until.unwrap_or(now) } else { now.after(MAX_HOLD) };
        gate.paused_until = Some(now.after(limit).min(latest));
        *self = Self { id, progress: Progress::Unchanged };
    }

    /// Ends the hold with `stamp`. The replica appends the queued writes at the end of this step.
    fn cut(&mut self, from: ReplyTo, stamp: u64, cx: &mut Context<'_>) -> Next {
        if self.id == Some((cx.state.raft.epoch(), stamp)) {
            cx.state.gate.paused_until = None;
            if matches!(self.progress, Progress::Unchanged) {
                self.progress = Progress::Cut(extent(cx.state));
            }
            if let Progress::Cut(extent) = self.progress {
                return cx.requests.report_extent(cx.now.instant, from, extent, cx.state);
            }
        }
        answer(cx.out, from, PartitionAnswer::Point(Box::new(PointAnswer::Overtaken)));
        Next::Nothing
    }
}

/// Whether `op` must wait for the end of a hold. Writes follow those that are queued, even after the hold. A marker
/// waits only to keep its place behind records.
fn awaits_cut(op: &PartitionOp, cx: &Context<'_>) -> bool {
    let follows_others = cx.requests.early.has_paused_writes();
    let is_held = cx.state.gate.paused_until.is_some_and(|until| cx.now.instant < until);
    match op {
        PartitionOp::Produce { .. } => follows_others || is_held,
        PartitionOp::WriteMarker { .. } => follows_others,
        _ => false,
    }
}

/// Queues a write that awaits the cut. It is refused only if the queue is still full after the hold.
fn keep_for_cut(from: ReplyTo, op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
    let now = cx.now.instant;
    let queue = &mut cx.requests.early;
    if queue.is_overfull() {
        return Verdict::Refused(ErrorCode::NotLeaderOrFollower);
    }
    // The other half of the request's time is for the commit.
    let max_wait = (op.deadline().since(now) / 2).min(MAX_HOLD);
    queue.push_paused(now, from, op);
    let latest = if queue.is_overfull() { now } else { now.after(max_wait) };
    if let Some(until) = &mut cx.state.gate.paused_until {
        *until = latest.min(*until);
    }
    Verdict::Taken(Next::Nothing)
}
