//! Schedules the compaction of the log. Each replica compacts on its own, whether it leads or follows.
//!
//! ```text
//! Idle --due--> Queued --its turn--> Working <--> Paused
//!                                       |  ^
//!                                       v  |
//!                                     Approving (the WAL records of a swap are being written)
//! ```

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_storage::{Pass, PassResult, StorageJob, Ticket};
use millrace_types::{Instant, Now, Offset};

use super::LogWriter;
use super::writes::Purpose;
use crate::event::ReplicaEffect;
use crate::job::DiskJob;

/// A queued log looks for its turn after this time for each log that is ahead of it.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The state of a log's compaction.
#[derive(Debug)]
pub(super) enum CompactionState {
    /// No pass is due. The next check is at the given time.
    Idle(Instant),
    /// The log waits for its turn, and looks again at the given time.
    Queued(Ticket, Instant),
    /// A storage thread runs a step, which was handed out at the given time.
    Working(Instant),
    /// The next step is due at the given time.
    Paused(Box<Pass>, Instant),
    /// The next step swaps files, once its WAL records are durable.
    Approving(Box<Pass>),
}

impl Default for CompactionState {
    fn default() -> Self {
        Self::Idle(Instant::default())
    }
}

impl LogWriter {
    /// Whether a pass of compaction has begun and is not over.
    pub(crate) const fn is_compacting(&self) -> bool {
        !matches!(self.compacting, CompactionState::Idle(_) | CompactionState::Queued(..))
    }

    /// The time at which [`LogWriter::compact`] has something to do.
    pub(crate) fn compaction_deadline(&self) -> Instant {
        match &self.compacting {
            CompactionState::Idle(at) if self.log.awaits_compaction() => *at,
            CompactionState::Queued(_, at) | CompactionState::Paused(_, at) => *at,
            CompactionState::Idle(_) | CompactionState::Working(_) | CompactionState::Approving(_) => Instant::NEVER,
        }
    }

    /// Checks by `at` whether a pass is due. After a pass that has failed, the usual pause stays.
    pub(super) fn check_compaction_by(&mut self, at: Instant) {
        if let CompactionState::Idle(due) = &mut self.compacting
            && !self.log.has_compaction_failed()
        {
            *due = at.min(*due);
        }
    }

    /// Does the part of compaction that is due. Tombstones and transaction markers at or above `removal_limit` stay.
    pub(crate) fn compact(&mut self, now: Now, removal_limit: Offset, out: &mut Vec<ReplicaEffect>) {
        self.compacting = match std::mem::take(&mut self.compacting) {
            CompactionState::Idle(_) => {
                if self.log.roll_for_compaction(now) {
                    self.allocate_ahead(out);
                }
                if self.log.is_compaction_due(now, removal_limit) {
                    self.take_turn(self.log.integrity().cleaner().enqueue(), now, removal_limit, out)
                } else {
                    self.idle(now)
                }
            }
            CompactionState::Queued(ticket, _) => self.take_turn(ticket, now, removal_limit, out),
            CompactionState::Paused(pass, _) => run_step(pass, now, self.log.clock_doubt(), out),
            waiting => waiting,
        };
    }

    /// Gives up the pass or the place in the queue, so that other logs can have their turn. A step that is running
    /// cannot be stopped, so call this again when it has ended.
    pub(crate) fn suspend_compaction(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if matches!(self.compacting, CompactionState::Idle(at) if at > now.instant || !self.log.awaits_compaction()) {
            return;
        }
        self.compacting = match std::mem::take(&mut self.compacting) {
            CompactionState::Paused(pass, _) | CompactionState::Approving(pass) => self.abandon(pass, now, out),
            CompactionState::Idle(_) | CompactionState::Queued(..) => self.idle(now),
            working @ CompactionState::Working(_) => working,
        };
    }

    /// Handles the result of a step. Returns the offset of a batch that the pass has found corrupt.
    pub(crate) fn pass_done(
        &mut self,
        now: Now,
        result: PassResult,
        removal_limit: Offset,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Offset> {
        let CompactionState::Working(since) = self.compacting else { return None };
        self.log.swap_ended();
        match result {
            PassResult::Paused(pass, pause) => self.compacting = CompactionState::Paused(pass, since.after(pause)),
            PassResult::Staged(pass) => {
                self.compacting = match self.log.approve_swap(&pass, removal_limit) {
                    Some(records) => {
                        self.write(records, Purpose::Swap, out);
                        await_approval(pass)
                    }
                    None => self.abandon(pass, now, out),
                };
            }
            PassResult::Ended(end) => {
                let record = self.log.end_pass(&end);
                let goes_on = record.is_some() && self.log.has_more_to_compact();
                self.compacting = if goes_on { CompactionState::Idle(now.instant) } else { self.idle(now) };
                if let Some(record) = record {
                    self.write(vec![record], Purpose::PassEnded, out);
                }
                return end.corrupt_at;
            }
        }
        None
    }

    /// Called when the WAL records of a swap are durable. The pass goes on unless a later such write is pending.
    pub(super) fn swap_approved(&mut self) {
        self.compacting = match std::mem::take(&mut self.compacting) {
            CompactionState::Approving(pass) if !self.is_writing_swap() => {
                CompactionState::Paused(pass, Instant::default())
            }
            other => other,
        };
    }

    fn take_turn(
        &self,
        ticket: Ticket,
        now: Now,
        removal_limit: Offset,
        out: &mut Vec<ReplicaEffect>,
    ) -> CompactionState {
        match u32::try_from(ticket.ahead()).unwrap_or(u32::MAX) {
            0 => match self.log.begin_pass(ticket, now, removal_limit) {
                Some(pass) => run_step(pass, now, self.log.clock_doubt(), out),
                None => self.idle(now),
            },
            ahead => CompactionState::Queued(ticket, now.instant.after(POLL_INTERVAL.saturating_mul(ahead))),
        }
    }

    fn abandon(&mut self, pass: Box<Pass>, now: Now, out: &mut Vec<ReplicaEffect>) -> CompactionState {
        self.log.swap_ended();
        out.push(ReplicaEffect::DetachedJob(StorageJob::background("abandon compaction", move || pass.abandon())));
        self.idle(now)
    }

    fn idle(&self, now: Now) -> CompactionState {
        let backoff = self.log.config().compaction.map_or(Duration::ZERO, |config| config.backoff);
        CompactionState::Idle(now.instant.after(backoff))
    }
}

fn run_step(mut pass: Box<Pass>, now: Now, doubt: i64, out: &mut Vec<ReplicaEffect>) -> CompactionState {
    pass.set_clock_doubt(doubt);
    out.push(ReplicaEffect::Job(DiskJob::compact(pass, now.wall)));
    CompactionState::Working(now.instant)
}

/// Makes the swap wait for its WAL records. Otherwise a crash could leave a log that lacks tombstones without any
/// record of that, and other replicas would not be told (compaction K8).
#[mutation(SwapBeforeItsRecord => CompactionState::Paused(pass, Instant::default()))]
fn await_approval(pass: Box<Pass>) -> CompactionState {
    CompactionState::Approving(pass)
}
