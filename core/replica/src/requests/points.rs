//! Measures the log for a restore point, and holds the records of clients back meanwhile (rule B19).
//!
//! The taker of a point holds all partitions before it cuts one. So no record in the point was written in reaction
//! to a record outside it. A hold ends early rather than fail a produce, and its cut then fails.

use std::time::Duration;

use millrace_tier::point::{Extent, PointAnswer};
use millrace_types::{Instant, LeaderEpoch, Offset};

use super::held::HeldAnswers;
use super::{FLUSH_TIMEOUT, Next, Requests, answer, early};
use crate::call::{PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::state::State;

/// The longest time for which holds delay a record.
const MAX_HOLD: Duration = Duration::from_secs(2);

/// The state of a leader that has been measured or held.
#[derive(Debug, Default)]
pub(super) struct Points {
    pub(super) measured: HeldAnswers,
    /// The epoch and the stamp of the latest hold.
    hold: Option<(LeaderEpoch, u64)>,
    progress: Progress,
    /// The time limit of the hold, while it lasts.
    until: Option<Instant>,
    /// Whether a hold has queued writes. Later writes follow them, even after the hold.
    pub(super) has_queued: bool,
}

/// The first event since the latest hold began.
#[derive(Debug, Default, Clone, Copy)]
enum Progress {
    #[default]
    Unchanged,
    Appended,
    Cut(Extent),
}

impl Points {
    pub(super) fn note_client_records(&mut self) {
        if matches!(self.progress, Progress::Unchanged) {
            self.progress = Progress::Appended;
        }
    }

    pub(super) fn expire(&mut self, now: Instant, state: &State, out: &mut Vec<ReplicaEffect>) {
        self.measured.release(state, now, out);
        // A hold that has ended in this step may need one more timer, which releases its writes.
        self.until = self.until.filter(|until| *until >= now);
    }

    pub(super) fn deadline(&self) -> Instant {
        self.measured.deadline().min(self.until.unwrap_or(Instant::NEVER))
    }

    fn lasts(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    fn confirm(&mut self, now: Instant, from: ReplyTo, extent: Extent, state: &State) -> Next {
        self.measured.push(from, PartitionAnswer::Point(Box::new(PointAnswer::Measured(extent))), state, now);
        Next::Probe
    }
}

impl Requests {
    pub(super) fn measure(&mut self, now: Instant, from: ReplyTo, state: &State) -> Next {
        self.points.get_or_insert_default().confirm(now, from, extent(state), state)
    }

    /// Begins a hold. A repeated call changes nothing, even after the hold has ended.
    pub(super) fn hold(&mut self, now: Instant, stamp: u64, limit: Duration, state: &State) {
        let points = self.points.get_or_insert_default();
        let hold = Some((state.raft.epoch(), stamp));
        if points.hold != hold {
            // Queued writes keep their time limit, so that a series of holds cannot starve them.
            let latest = if points.has_queued { points.until.unwrap_or(now) } else { now.after(MAX_HOLD) };
            points.until = Some(now.after(limit).min(latest));
            points.hold = hold;
            points.progress = Progress::Unchanged;
        }
    }

    /// Ends the hold with `stamp`. The replica appends the queued writes at the end of this step.
    pub(super) fn cut(
        &mut self,
        now: Instant,
        from: ReplyTo,
        stamp: u64,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        if let Some(points) = self.points.as_mut().filter(|points| points.hold == Some((state.raft.epoch(), stamp))) {
            points.until = None;
            if matches!(points.progress, Progress::Unchanged) {
                points.progress = Progress::Cut(extent(state));
            }
            if let Progress::Cut(extent) = points.progress {
                return points.confirm(now, from, extent, state);
            }
        }
        answer(out, from, PartitionAnswer::Point(Box::new(PointAnswer::Overtaken)));
        Next::Nothing
    }

    /// Whether a hold may be delaying writes. No lease ends then, since its renewal may be among them.
    pub(super) fn is_holding(&self) -> bool {
        self.points.as_ref().is_some_and(|points| points.until.is_some())
    }

    /// Whether `op` must wait for the end of a hold. A marker waits only to keep its place behind records.
    pub(super) fn awaits_cut(&self, op: &PartitionOp, now: Instant) -> bool {
        self.points.as_ref().is_some_and(|points| match op {
            PartitionOp::Produce { .. } => points.has_queued || points.lasts(now),
            _ => points.has_queued && matches!(op, PartitionOp::WriteMarker { .. }),
        })
    }

    /// Queues a write that awaits the cut. Fails only if the queue is still full after the hold.
    pub(super) fn keep_for_cut(&mut self, now: Instant, from: ReplyTo, op: PartitionOp) -> Result<(), ReplyTo> {
        if self.early.is_overfull() {
            return Err(from);
        }
        // The other half of the request's time is for the commit.
        let max_wait = (early::deadline(&op).since(now) / 2).min(MAX_HOLD);
        self.early.push_unchecked(from, op, now.after(FLUSH_TIMEOUT));
        let latest = if self.early.is_overfull() { now } else { now.after(max_wait) };
        let points = self.points.get_or_insert_default();
        points.until = points.until.map(|until| until.min(latest));
        points.has_queued = true;
        Ok(())
    }

    /// Forgets the hold, and returns the callers that wait for an extent.
    pub(super) fn take_measures(&mut self) -> impl Iterator<Item = ReplyTo> + use<> {
        self.points.take().into_iter().flat_map(|mut points| points.measured.take())
    }
}

fn extent(state: &State) -> Extent {
    let log = state.log.stored();
    let view = &state.view.log;
    let start = log.log_start();
    let end = log.log_end();
    let stable = view.open_transactions().iter().map(|open| open.first_offset).fold(end, Offset::min).max(start);
    let tiered = log.config().tier.as_ref().map_or(0, |tier| log.tiered().offset_in(tier.folder));
    let broker = state.raft.me().key.broker;
    let epoch = state.raft.epoch();
    Extent { broker, epoch, start, stable, end, last_epoch: view.epoch_at(end - 1), tiered }
}
