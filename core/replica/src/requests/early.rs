//! Calls that arrive before the replica can take them: before it leads, while it hands leadership over, or while a task
//! is not ready. They wait in a bounded queue, and a leader tries them again at the end of each step.

use std::collections::VecDeque;

use millrace_types::{ErrorCode, Instant};

use super::FLUSH_TIMEOUT;
use crate::call::{PartitionOp, ReplyTo};

/// The calls that wait, in arrival order. Clients write to a partition as soon as they learn of it. An election takes
/// only a few milliseconds, whereas an error would cost the client a retry backoff.
///
/// Invariant: `bytes` is the sum of the calls' sizes.
#[derive(Debug, Default)]
pub(crate) struct EarlyCalls {
    calls: VecDeque<(ReplyTo, PartitionOp)>,
    bytes: usize,
    has_paused_writes: bool,
}

impl EarlyCalls {
    /// The maximum number of queued calls.
    pub(crate) const MAX_CALLS: usize = 1_000;
    /// The maximum total size of the queued calls, in bytes.
    pub(crate) const MAX_BYTES: usize = 16 << 20;

    /// Queues a call, or returns its error if the queue is full. During an election the new leader is not known yet, so
    /// a client that was refused would not know where to go, and would retry in vain.
    pub(crate) fn push(&mut self, now: Instant, from: ReplyTo, op: PartitionOp) -> Result<(), ErrorCode> {
        if self.calls.len() >= Self::MAX_CALLS || self.bytes + op.size() > Self::MAX_BYTES {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.push_unchecked(now, from, op);
        Ok(())
    }

    /// Queues a write that has met a pause of the write gate. It may exceed the bounds.
    pub(crate) fn push_paused(&mut self, now: Instant, from: ReplyTo, op: PartitionOp) {
        debug_assert!(!self.is_overfull(), "only one write exceeds the bounds");
        self.has_paused_writes = true;
        self.push_unchecked(now, from, op);
    }

    fn push_unchecked(&mut self, now: Instant, from: ReplyTo, mut op: PartitionOp) {
        if let PartitionOp::Produce { deadline, .. } | PartitionOp::WriteMarker { deadline, .. } = &mut op
            && *deadline == Instant::NEVER
        {
            *deadline = now.after(FLUSH_TIMEOUT);
        }
        self.bytes += op.size();
        self.calls.push_back((from, op));
    }

    /// Whether [`Self::push_paused`] has queued a write since the calls were last taken.
    pub(crate) const fn has_paused_writes(&self) -> bool {
        self.has_paused_writes
    }

    pub(crate) fn is_overfull(&self) -> bool {
        self.calls.len() > Self::MAX_CALLS || self.bytes > Self::MAX_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(crate) fn ops(&self) -> impl Iterator<Item = &PartitionOp> {
        self.calls.iter().map(|(_, op)| op)
    }

    /// Takes all calls, in order.
    pub(crate) fn take(&mut self) -> VecDeque<(ReplyTo, PartitionOp)> {
        std::mem::take(self).calls
    }

    /// Drops the call of a caller that has left.
    pub(super) fn cancel(&mut self, from: ReplyTo) {
        if let Some(place) = self.calls.iter().position(|(caller, _)| *caller == from)
            && let Some((_, op)) = self.calls.remove(place)
        {
            self.bytes -= op.size();
        }
    }

    /// Drops the calls whose deadline has passed, and returns their callers.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<ReplyTo> {
        if self.deadline() > now {
            return Vec::new();
        }
        let (expired, left): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.calls).into_iter().partition(|(_, op)| op.deadline() <= now);
        self.calls = left;
        self.bytes = self.ops().map(PartitionOp::size).sum();
        expired.into_iter().map(|(from, _)| from).collect()
    }

    /// The earliest deadline.
    pub(super) fn deadline(&self) -> Instant {
        self.ops().map(PartitionOp::deadline).min().unwrap_or(Instant::NEVER)
    }
}
