//! Checks of suspected corruption. Each check continues to the end of its segment, since a segment with one corrupt
//! batch may have more.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_storage::{CorruptRange, Corruption, DetectedBy, Log, ScrubPosition, SegmentCheck};
use millrace_types::{Instant, Now, Offset};

use super::{IntegrityTasks, MAX_REPAIRS, Repair};
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::lifecycle::Phase;
use crate::state::State;

/// A pending check of records that may be corrupt.
#[derive(Debug, Clone)]
pub(super) struct Check {
    /// The offset at which the check begins.
    at: Offset,
    /// The position in the segment file at which the check continues. `None` before its first step.
    next: Option<ScrubPosition>,
    /// The quarantined offsets, which are not served until they have been checked.
    hidden: Option<Range<Offset>>,
    cause: DetectedBy,
    /// When the corruption was first found, if the statistics have already counted it and this check only revisits it.
    /// `None` for a new suspicion.
    counted_since: Option<Instant>,
}

/// The purpose of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckPurpose {
    /// A step of the scrub, the routine background search for corruption.
    Scrub,
    /// A check of the first suspected corruption in the queue.
    Suspicious,
}

impl IntegrityTasks {
    /// Queues a check of the segment from offset `at` on, after a reader has met a corrupt batch there.
    /// Does nothing if a check is already queued.
    pub(crate) fn check_later(&mut self, at: Offset) {
        if self.checks.is_empty() {
            let cause = DetectedBy::Replication;
            self.checks.push_back(Check { at, next: None, hidden: None, cause, counted_since: None });
        }
    }

    /// Queues a full check of each segment that was found corrupt when the log was opened.
    pub(crate) fn check_segments(&mut self, found: &[Corruption], log: &Log) {
        for corruption in found {
            tracing::error!(
                partition = %log.partition(),
                file = %corruption.file.display(),
                reason = corruption.reason,
                from = corruption.offset,
                to = corruption.flushed,
                "a sealed segment is corrupt; it is checked, and repaired from other replicas"
            );
            let hidden = Some(corruption.offset..corruption.flushed);
            let cause = DetectedBy::Start;
            self.checks.push_back(Check { at: corruption.offset, next: None, hidden, cause, counted_since: None });
        }
    }

    /// Checks the known corruption anew in `log`, which was opened again. Its recovery has removed the files of
    /// unfinished repairs, and may have finished one.
    pub(crate) fn reopened(&mut self, log: &Log) {
        self.abandoned.clear();
        for repair in std::mem::take(&mut self.repairs) {
            let CorruptRange { from, to, .. } = *repair.corrupt();
            let cause = repair.cause();
            let counted_since = Some(repair.since());
            self.checks.push_back(Check { at: from, next: None, hidden: Some(from..to), cause, counted_since });
        }
        for check in &mut self.checks {
            check.next = None;
            if let Some(hidden) = &check.hidden {
                log.quarantine(hidden.clone());
            }
        }
    }

    /// Whether `offset` cannot be read only because it has not been checked yet.
    pub(super) fn is_about_to_check(&self, offset: Offset) -> bool {
        self.checks.iter().any(|check| check.hidden.as_ref().is_some_and(|hidden| hidden.contains(&offset)))
    }

    pub(super) fn check_suspicious(&mut self, now: Now, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        while !self.is_busy && self.repairs.len() < MAX_REPAIRS {
            let Some(check) = self.checks.front() else { return };
            match state.log.check_from(check.at, check.next.as_ref(), now) {
                SegmentCheck::Ready(job) => self.begin_check(DiskJob::integrity(job), CheckPurpose::Suspicious, out),
                SegmentCheck::NotFlushed => {
                    // `check_from` has sealed the segment if it was active. The segment can be checked only once it is
                    // flushed. Meanwhile, preallocate space for the next appends.
                    return state.log.allocate_ahead(out);
                }
                SegmentCheck::Gone => self.drop_check(state.log.stored()),
            }
        }
    }

    /// Drops the first queued check, because the log no longer holds its records.
    fn drop_check(&mut self, log: &Log) {
        let Some(check) = self.checks.pop_front() else { return };
        if let Some(hidden) = check.hidden {
            log.release(hidden);
        }
        if check.counted_since.is_some() {
            log.integrity().given_up(check.cause);
        }
    }

    pub(super) fn begin_check(&mut self, job: DiskJob, checking: CheckPurpose, out: &mut Vec<ReplicaEffect>) {
        self.is_busy = true;
        self.checking = Some(checking);
        out.push(ReplicaEffect::Job(job));
    }

    /// Handles the result of a check job that got as far as position `next` and offset `upto`. `corrupt` is the corrupt
    /// range that the job found, if any.
    pub(super) fn checked(
        &mut self,
        now: Now,
        next: ScrubPosition,
        upto: Offset,
        corrupt: Option<CorruptRange>,
        state: &mut State,
    ) {
        let corrupt = if state.lifecycle.phase() == Phase::Running { corrupt } else { None };
        if self.checking.take() == Some(CheckPurpose::Suspicious) {
            return self.suspicious_checked(now, next, upto, corrupt.as_ref(), state.log.stored());
        }
        state.log.scrubbed(&next);
        if let Some(corrupt) = corrupt {
            self.found(now, &corrupt, DetectedBy::Scrub, None, state.log.stored());
        }
    }

    fn suspicious_checked(
        &mut self,
        now: Now,
        next: ScrubPosition,
        upto: Offset,
        corrupt: Option<&CorruptRange>,
        log: &Log,
    ) {
        let Some(mut check) = self.checks.pop_front() else { return };
        if let Some(hidden) = check.hidden.take() {
            log.release(hidden.clone());
            check.hidden = Some(upto..hidden.end).filter(|left| !left.is_empty() && !next.is_at_end());
            if let Some(left) = &check.hidden {
                log.quarantine(left.clone());
            }
        }
        if let Some(corrupt) = corrupt {
            self.found(now, corrupt, check.cause, check.counted_since.take(), log);
        }
        if !next.is_at_end() {
            self.checks.push_front(Check { at: upto, next: Some(next), ..check });
        } else if check.counted_since.is_some() {
            log.integrity().given_up(check.cause);
        }
    }

    /// Plans the repair of corrupt records, unless it is planned already.
    fn found(
        &mut self,
        now: Now,
        corrupt: &CorruptRange,
        cause: DetectedBy,
        counted_since: Option<Instant>,
        log: &Log,
    ) {
        if let Some(planned) = self.repairs.iter().find(|repair| repair.overlaps(corrupt)) {
            // An earlier check has found the range too, and the end of this one may have made it readable.
            log.quarantine(planned.corrupt().from..planned.corrupt().to.min(log.log_end()));
            if counted_since.is_some() {
                log.integrity().given_up(cause);
            }
            return;
        }
        if log.is_active(corrupt) {
            // The active segment cannot be repaired in place. Queue another check, which seals it first.
            return self.checks.push_back(Check { at: corrupt.from, next: None, hidden: None, cause, counted_since });
        }
        let Some(segment) = log.begin_repair(corrupt) else {
            // The corrupt range has been deleted or truncated in the meantime.
            return;
        };
        if counted_since.is_none() {
            tracing::error!(
                partition = %log.partition(),
                segment = corrupt.segment,
                position = corrupt.position,
                bytes = corrupt.len,
                from = corrupt.from,
                to = corrupt.to,
                reason = corrupt.reason,
                found = cause.name(),
                advice = millrace_storage::CORRUPTION_ADVICE,
                "records are corrupt"
            );
            log.integrity().found(cause, corrupt.len);
        }
        self.repairs.push_back(Repair::new(segment, cause, counted_since.unwrap_or(now.instant)));
    }

    /// Abandons the current repair because its segment was truncated or deleted. Queues a new check for any part of the
    /// corrupt range that is still in the log.
    pub(super) fn repair_is_late(&mut self, log: &Log) {
        let Some(mut repair) = self.repairs.pop_front() else { return };
        self.abandoned.extend(repair.abandon_rebuild());
        let corrupt = repair.corrupt();
        match left_of(corrupt, log) {
            Some(rest) => {
                let hidden = Some(corrupt.from..rest.end);
                let cause = repair.cause();
                let counted_since = Some(repair.since());
                self.checks.push_back(Check { at: rest.start, next: None, hidden, cause, counted_since });
            }
            None => {
                log.release(corrupt.from..corrupt.to);
                log.integrity().given_up(repair.cause());
            }
        }
    }
}

/// Returns the part of the corrupt range that is still in the log after a truncation or deletion, if any.
#[mutation(ForgetCorruptionAtTruncation => None)]
fn left_of(corrupt: &CorruptRange, log: &Log) -> Option<Range<Offset>> {
    log.remaining(corrupt)
}
