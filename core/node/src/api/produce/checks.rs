//! Decides when and on which thread the records of each batch are checked.
//!
//! The connection's thread serves other clients too. So it checks at most [`STEP_BYTES`] in one step, and leaves slow
//! checks to a worker thread. Workers get one batch at a time, so that a connection occupies at most one of them.

use std::collections::VecDeque;

use millrace_protocol::{BatchError, CheckJob, ValidBatches};

use super::append::Append;
use crate::api::Context;
use crate::api::step::STEP_BYTES;

/// A batch that its partition may take, if its records pass the check.
pub(super) struct UncheckedBatch {
    pub(super) append: Append,
    pub(super) check: CheckJob,
    /// The bytes of the batch.
    pub(super) size: usize,
}

/// A batch, and the result of its check.
pub(super) type Checked = (Append, Result<ValidBatches, BatchError>);

/// The batches of one request whose checks have not ended.
#[derive(Default)]
pub(super) struct Checks {
    /// The bytes that the current step has checked.
    step_bytes: usize,
    /// The batches that are left to later steps.
    deferred: VecDeque<UncheckedBatch>,
    /// The batches that wait for the worker.
    slow: VecDeque<UncheckedBatch>,
    /// The append whose batch the worker is checking.
    at_worker: Option<Append>,
}

impl Checks {
    /// Whether a batch waits for a later step or for the worker.
    pub(super) fn is_waiting(&self) -> bool {
        self.at_worker.is_some() || !self.deferred.is_empty()
    }

    /// Checks `batch`, unless it must wait for a later step or for the worker.
    pub(super) fn add(&mut self, cx: &mut Context<'_>, mut batch: UncheckedBatch) -> Option<Checked> {
        if self.is_step_full(cx) {
            self.deferred.push_back(batch);
            cx.out.continues = true;
            return None;
        }
        if batch.check.is_slow() {
            // Scanning a small compressed batch here costs less than the way to a worker and back.
            cx.out.scan_cost += batch.check.begin();
            if batch.check.is_slow() {
                self.slow.push_back(batch);
                return None;
            }
        }
        self.step_bytes += batch.size;
        Some((batch.append, batch.check.run()))
    }

    /// Begins a later step.
    pub(super) fn begin_step(&mut self, cx: &mut Context<'_>) {
        self.step_bytes = 0;
        cx.out.scan_cost = 0;
    }

    /// Returns the next batch that an earlier step has left, if the current step has room for it.
    pub(super) fn next_deferred(&mut self, cx: &Context<'_>) -> Option<UncheckedBatch> {
        if self.is_step_full(cx) { None } else { self.deferred.pop_front() }
    }

    /// Ends the first step or a later one, and asks for another if batches are left.
    pub(super) fn end_step(&mut self, cx: &mut Context<'_>) {
        self.feed_worker(cx);
        cx.out.continues = !self.deferred.is_empty();
    }

    /// Returns the append whose batch the worker has checked, and gives the worker the next one.
    pub(super) fn take_from_worker(&mut self, cx: &mut Context<'_>) -> Append {
        let Some(append) = self.at_worker.take() else { unreachable!("the worker checks only what it was given") };
        self.feed_worker(cx);
        append
    }

    fn feed_worker(&mut self, cx: &mut Context<'_>) {
        if self.at_worker.is_none()
            && let Some(batch) = self.slow.pop_front()
        {
            self.at_worker = Some(batch.append);
            cx.check(batch.check);
        }
    }

    fn is_step_full(&self, cx: &Context<'_>) -> bool {
        self.step_bytes + cx.out.scan_cost >= STEP_BYTES
    }
}
