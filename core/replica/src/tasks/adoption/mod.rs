//! A replica's part in the adoption of another cluster's topic: its leader first copies the source's batches, and takes
//! the writes of clients after the promotion (rules E2, E3, E11).
//!
//! | file | holds |
//! | --- | --- |
//! | `stage.rs` | whether the leader copies or takes writes, and how far the source has deleted |
//! | `copies.rs` | the appends of the source's batches |
//! | `promotion.rs` | the fillers and markers that close the mirror at the cut |

mod copies;
mod promotion;
mod stage;

use std::time::Duration;

use millrace_metadata::config::Origin;
use millrace_raft::{Event, Refusal};
use millrace_types::Offset;

use self::stage::{Progress, Stage};
use crate::call::{Needs, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::requests::{Next, NotAdmitted};
use crate::state::State;
use crate::task::{Context, Notice, Task, Turn, Verdict};

/// The time after which a leader tries again to append the markers at the cut.
const RETRY: Duration = Duration::from_millis(250);

/// The task of a topic that is or was adopted. Invariant: the write gate is closed unless the stage is
/// [`Stage::Writing`].
#[derive(Debug)]
pub(super) struct Adoption {
    progress: Progress,
}

impl Task for Adoption {
    fn poll(&mut self, turn: Turn, cx: &mut Context<'_>) -> Next {
        if turn == Turn::Follow && cx.state.replication.origin != Origin::Own { self.follow(cx) } else { Next::Nothing }
    }

    fn notice(&mut self, notice: Notice, state: &mut State, _out: &mut Vec<ReplicaEffect>) {
        if notice == Notice::Reopened {
            state.gate.is_closed = false;
        }
    }

    fn admit(&self, op: &PartitionOp, _state: &State) -> Result<(), NotAdmitted> {
        match (self.progress.stage(), op.needs()) {
            (Stage::Waiting | Stage::Closing(_), Needs::Leader | Needs::LeaderInOrder | Needs::Writer) => {
                Err(NotAdmitted::AwaitsTask)
            }
            (Stage::Copying, Needs::Writer) => Err(NotAdmitted::ReadOnly),
            _ => Ok(()),
        }
    }

    fn call(&mut self, from: ReplyTo, op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
        match op {
            PartitionOp::Copy(copy) => copies::append(from, &copy, &mut self.progress, cx).into(),
            op => Verdict::Passed(op),
        }
    }

    /// A return needs the tombstones and markers above the cut, or the keys that were deleted here would live on at the
    /// source (rule E15). It also needs those of carried transactions.
    fn tombstones_from(&self, state: &State) -> Offset {
        if !state.replication.has_way_back {
            return Offset::MAX;
        }
        let has_carried = state.log.stored().config().carried.as_ref().is_some_and(|all| !all.is_empty());
        match state.raft.configuration().cut {
            None => Offset::MAX,
            Some(_) if has_carried => 0,
            Some(cut) => cut,
        }
    }
}

impl Adoption {
    pub(super) fn new(state: &mut State) -> Self {
        state.gate.is_closed = true;
        Self { progress: Progress::default() }
    }

    /// Follows the metadata, the consensus and the source's log start offset, and takes the next step of a promotion.
    fn follow(&mut self, cx: &mut Context<'_>) -> Next {
        let state = &mut *cx.state;
        let origin = state.replication.origin;
        let leads = state.lifecycle.phase() == Phase::Running && state.is_ready_to_lead();
        self.progress.follow(origin, leads.then(|| state.raft.epoch()), &state.raft);
        state.gate.is_closed = self.progress.stage() != Stage::Writing;
        if let Some(start) = self.progress.next_start(state.log.stored().log_start(), &state.raft) {
            state.log.write_log_start(start, cx.out);
        }
        publish_cut(state);

        match self.progress.stage() {
            Stage::Waiting if leads && origin == Origin::Promoted && state.raft.may_cut() => Next::tell(Event::Cut),
            Stage::Closing(cut) if may_close(cut, state) => self.close(cut, cx),
            _ => Next::Nothing,
        }
    }

    /// Closes the mirror at `cut`, and opens the gate for the writes of clients if that succeeds.
    fn close(&mut self, cut: Offset, cx: &mut Context<'_>) -> Next {
        let state = &mut *cx.state;
        let now = cx.now;
        let epoch = state.raft.epoch();
        let closed = state.log.append_as_leader(now, |log| promotion::close_mirror(log, cut, epoch, now));
        if closed.is_ok() && state.log.stored().log_end() >= cut {
            self.progress.closed();
            state.gate.is_closed = false;
            state.view.set_cut(Some(cut));
        } else {
            state.timer.wake_at(now.instant.after(RETRY), cx.out);
        }
        Next::after_appends(closed.as_ref().err(), state)
    }
}

fn may_close(cut: Offset, state: &State) -> bool {
    !promotion::awaits_order(cut, state) && state.raft.admission() != Err(Refusal::Transferring)
}

/// Tells readers whether the configuration has a cut, and which batches are copies.
fn publish_cut(state: &State) {
    let cut = state.raft.configuration().cut;
    let log = state.log.stored();
    // The task of the keys allows for fillers in the whole log.
    if log.config().conditional.is_none() {
        log.set_copied_end(cut.unwrap_or(Offset::MAX));
    }
    state.view.set_has_cut(cut.is_some());
    // Only a forced recovery takes a published cut back.
    if state.view.cut().is_some() && state.view.cut() != cut {
        state.view.set_cut(None);
    }
}
