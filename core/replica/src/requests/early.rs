//! Writes that arrive before the replica leads, or while it hands leadership over. They wait in a bounded queue until
//! the new leader is known. Writes and reads wait here for the key index too, and for the cut of a mirror or of a
//! restore point.

use std::collections::VecDeque;

use millrace_types::Instant;

use crate::call::{PartitionOp, ReplyTo};

/// The maximum number of queued writes.
pub(super) const MAX_CALLS: usize = 1_000;
/// The maximum total size of the queued record batches, in bytes.
pub(super) const MAX_BYTES: usize = 16 << 20;

/// Writes that are waiting for an election, in arrival order. Clients write to a partition as soon as they learn of it.
/// An election takes only a few milliseconds, whereas an error would cost the client a retry backoff.
#[derive(Debug, Default)]
pub(super) struct EarlyWrites {
    calls: VecDeque<(ReplyTo, PartitionOp)>,
    bytes: usize,
}

impl EarlyWrites {
    /// Queues a write, or returns `Err(from)` if the queue is full. `from` is the caller. If a produce has no deadline
    /// of its own, it expires at the time `latest`.
    pub(super) fn push(&mut self, from: ReplyTo, op: PartitionOp, latest: Instant) -> Result<(), ReplyTo> {
        if self.calls.len() >= MAX_CALLS || self.bytes + size(&op) > MAX_BYTES {
            return Err(from);
        }
        self.push_unchecked(from, op, latest);
        Ok(())
    }

    /// As [`Self::push`], but the write may exceed the bounds. The queue must not be overfull already.
    pub(super) fn push_unchecked(&mut self, from: ReplyTo, mut op: PartitionOp, latest: Instant) {
        if let PartitionOp::Produce { deadline, .. } | PartitionOp::WriteMarker { deadline, .. } = &mut op
            && *deadline == Instant::NEVER
        {
            *deadline = latest;
        }
        self.bytes += size(&op);
        self.calls.push_back((from, op));
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.calls.len() > MAX_CALLS || self.bytes > MAX_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether each of the calls needs the key index.
    pub(super) fn all_need_keys(&self) -> bool {
        self.calls.iter().all(|(_, op)| matches!(op, PartitionOp::Produce { .. } | PartitionOp::ReadKeys { .. }))
    }

    /// Takes all waiting writes, in order.
    pub(super) fn take(&mut self) -> VecDeque<(ReplyTo, PartitionOp)> {
        self.bytes = 0;
        std::mem::take(&mut self.calls)
    }

    /// Drops the write of a caller that has left.
    pub(super) fn cancel(&mut self, from: ReplyTo) {
        let call = self.calls.iter().position(|(caller, _)| *caller == from).and_then(|at| self.calls.remove(at));
        self.bytes -= call.map_or(0, |(_, op)| size(&op));
    }

    /// Takes the writes whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<ReplyTo> {
        if self.deadline() > now {
            return Vec::new();
        }
        let (expired, left): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.calls).into_iter().partition(|(_, op)| deadline(op) <= now);
        self.calls = left;
        self.bytes = self.calls.iter().map(|(_, op)| size(op)).sum();
        expired.into_iter().map(|(from, _)| from).collect()
    }

    /// The earliest deadline.
    pub(super) fn deadline(&self) -> Instant {
        self.calls.iter().map(|(_, op)| deadline(op)).min().unwrap_or(Instant::NEVER)
    }
}

pub(super) fn size(op: &PartitionOp) -> usize {
    match op {
        PartitionOp::Produce { batches, .. } => batches.memory(),
        PartitionOp::Copy(copy) => copy.batches.len(),
        PartitionOp::ReadKeys { query, .. } => {
            query.from.len() + query.prefix.as_ref().map_or(0, |prefix| prefix.len())
        }
        PartitionOp::Watch { .. }
        | PartitionOp::DeleteRecords { .. }
        | PartitionOp::WriteMarker { .. }
        | PartitionOp::Measure
        | PartitionOp::Hold { .. }
        | PartitionOp::Cut(_)
        | PartitionOp::Anchor(_)
        | PartitionOp::Describe
        | PartitionOp::DescribeProducers => 0,
    }
}

pub(super) fn deadline(op: &PartitionOp) -> Instant {
    match op {
        PartitionOp::Produce { deadline, .. }
        | PartitionOp::WriteMarker { deadline, .. }
        | PartitionOp::ReadKeys { deadline, .. }
        | PartitionOp::DeleteRecords { deadline, .. } => *deadline,
        PartitionOp::Copy(copy) => copy.deadline,
        PartitionOp::Watch { .. }
        | PartitionOp::Measure
        | PartitionOp::Hold { .. }
        | PartitionOp::Cut(_)
        | PartitionOp::Anchor(_)
        | PartitionOp::Describe
        | PartitionOp::DescribeProducers => Instant::NEVER,
    }
}
