//! Finds and repairs corruption in flushed records. A background scrub looks for corruption, suspect ranges are
//! checked, and corrupt records are replaced with copies from another replica or the remote store.
//!
//! A replica with corrupt records keeps its offsets and epochs, so it votes and acknowledges as before, and no
//! committed record is forgotten. It does not lead while another replica can serve the records (`eligibility.rs`).
//!
//! Each replica runs one check or repair job at a time. Reads for the repairs of other replicas run concurrently.

mod checks;
mod giving_up;
mod rebuilding;
mod repair;
mod repair_reads;

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_storage::{IntegrityResult, Log, Rebuild, ScrubTurn, StorageJob};
use millrace_types::{Instant, Now, Offset};

use self::checks::{Check, CheckPurpose};
use self::repair::Repair;
use self::repair_reads::RepairReads;
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::log::LogFailed;
use crate::state::State;
use crate::task::RemoteCopy;

/// The maximum number of queued repairs. Any further corruption is found again by a later scrub.
const MAX_REPAIRS: usize = 64;

/// The scrub, corruption checks and repairs of one replica.
#[derive(Debug)]
pub(crate) struct IntegrityTasks {
    /// When the next scrub step is due, or `NEVER` if none is scheduled.
    scrub_due: Instant,
    /// The scrub steps that this log may still run before it is another log's turn. The scrub is the background search
    /// for corruption, and all logs take turns at it.
    scrub_turn: Option<ScrubTurn>,
    /// Whether a check or repair job has been submitted to the storage threads and is not done yet.
    is_busy: bool,
    /// The purpose of the check in progress, if any.
    checking: Option<CheckPurpose>,
    /// The queue of suspected corruptions to check. The front entry is the current one.
    checks: VecDeque<Check>,
    /// The queue of corrupt ranges to repair. The front entry is the current one.
    repairs: VecDeque<Repair>,
    /// The token of the latest repair request.
    last_request: u64,
    repair_reads: RepairReads,
    /// The unfinished segments of abandoned repairs, until a job removes their files.
    abandoned: Vec<Rebuild>,
}

impl Default for IntegrityTasks {
    fn default() -> Self {
        Self {
            scrub_due: Instant::NEVER,
            scrub_turn: None,
            is_busy: false,
            checking: None,
            checks: VecDeque::new(),
            repairs: VecDeque::new(),
            last_request: 0,
            repair_reads: RepairReads::default(),
            abandoned: Vec::new(),
        }
    }
}

impl IntegrityTasks {
    /// Whether records are known to be corrupt, or suspected of it.
    pub(crate) fn is_corrupt(&self) -> bool {
        !self.repairs.is_empty() || !self.checks.is_empty()
    }

    /// Whether records are known to be corrupt.
    pub(crate) fn is_repairing(&self) -> bool {
        !self.repairs.is_empty()
    }

    /// Whether corrupt records have stayed uncommitted for too long.
    ///
    /// That happens if the leader had the only copy of those records: the followers cannot fetch past them, so nothing
    /// more can commit. `led` is when this replica became the leader.
    pub(crate) fn blocks_commit(&self, now: Instant, led: Instant, high_watermark: Offset) -> bool {
        self.repairs.iter().any(|repair| repair.stays_uncommitted(now, led, high_watermark))
    }

    /// The time at which the next timer is needed.
    pub(crate) fn deadline(&self) -> Instant {
        match self.repairs.front() {
            _ if self.is_busy => Instant::NEVER,
            Some(repair) => repair.due().min(self.scrub_at()),
            None => self.scrub_at(),
        }
    }

    fn scrub_at(&self) -> Instant {
        // The scrub pauses while the repair queue is full, or while checks of suspected corruption are queued. Those
        // checks have priority, and may be waiting for a flush.
        let waits = !self.checks.is_empty() || self.repairs.len() >= MAX_REPAIRS;
        if waits { Instant::NEVER } else { self.scrub_due }
    }

    /// Starts the next job that is due: a check of suspected corruption, a repair, or a step of the scrub.
    pub(crate) fn start_due_job(
        &mut self,
        now: Now,
        remote: Option<&mut dyn RemoteCopy>,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if let Some(offset) = state.view.log.take_suspect() {
            self.check_later(offset);
        }
        self.check_suspicious(now, state, out);
        self.repair(now, remote, state, out);
        let discard = |files: Rebuild| StorageJob::background("discard a repair", move || files.discard());
        out.extend(self.abandoned.drain(..).map(discard).map(ReplicaEffect::DetachedJob));
        if self.scrub_due == Instant::NEVER && !self.is_busy {
            self.plan_scrub(now, state.log.stored());
        }
        if !self.is_busy && self.scrub_at() <= now.instant {
            self.scrub_due = Instant::NEVER;
            let Some(permit) = state.log.stored().integrity().begin_step() else {
                // The disk is slower than the scrub's rate, so this step is left out.
                return self.plan_scrub(now, state.log.stored());
            };
            if let Some(job) = state.log.scrub() {
                self.begin_check(DiskJob::scrub(job, permit), CheckPurpose::Scrub, out);
            }
        }
    }

    /// Plans the next step of the scrub, as soon as there is something to check.
    fn plan_scrub(&mut self, now: Now, log: &Log) {
        let steps = log.scrub_steps();
        if steps == 0 {
            return;
        }
        let next = |turn: &mut Option<ScrubTurn>| turn.as_mut().and_then(|turn| turn.next(now.instant));
        self.scrub_due = next(&mut self.scrub_turn).unwrap_or_else(|| {
            self.scrub_turn = log.integrity().reserve(now.instant, steps);
            next(&mut self.scrub_turn).unwrap_or(Instant::NEVER)
        });
    }

    /// A storage thread has finished a job.
    pub(crate) fn done(
        &mut self,
        now: Now,
        result: IntegrityResult,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<(), LogFailed> {
        match result {
            IntegrityResult::RepairData { id, records } => {
                // A read during a swap may have seen the old segments or the new ones.
                let records = if self.is_exchanging() { Bytes::new() } else { records };
                self.repair_reads.read(id, records, state, out);
                Ok(())
            }
            IntegrityResult::NextIntact { id, records } => {
                let records = if self.is_exchanging() { None } else { records };
                self.repair_reads.searched(id, records, state, out);
                Ok(())
            }
            IntegrityResult::Checked { next, upto, corrupt } => {
                self.is_busy = false;
                self.checked(now, next, upto, corrupt, state);
                Ok(())
            }
            step => {
                self.is_busy = false;
                self.repair_step_done(now, step, state)
            }
        }
    }
}
