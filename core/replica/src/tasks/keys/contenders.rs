//! Batches that wait for the deletion of a key, such as the attempts to acquire a lock that is held.
//!
//! The wait ends early when the connection closes, the same idempotent producer sends its next batch, or half of the
//! request's timeout has passed. At most 1,000 batches, with 16 MiB in all, wait. Further ones fail their condition at
//! once, as if they lacked the header.

use millrace_types::{Instant, Offset, ProducerId};

use super::follow::Keys;
use crate::call::{PartitionOp, ReplyTo};
use crate::requests::EarlyCalls;

#[derive(Debug)]
pub(super) struct Contender {
    pub(super) from: ReplyTo,
    pub(super) op: PartitionOp,
    pub(super) key: Box<[u8]>,
    pub(super) until: Instant,
}

/// The contenders in the order of their arrival. Invariant: none is due before `search_at`, unless a key is deleted.
#[derive(Debug, Default)]
pub(super) struct Contenders {
    waiting: Vec<Contender>,
    search_at: Instant,
}

impl Contenders {
    pub(super) fn has_capacity_for(&self, bytes: usize) -> bool {
        let used: usize = self.waiting.iter().map(|one| one.op.size()).sum();
        self.waiting.len() < EarlyCalls::MAX_CALLS && used + bytes <= EarlyCalls::MAX_BYTES
    }

    pub(super) fn push(&mut self, contender: Contender) {
        self.search_at = self.search_at.min(contender.until);
        self.waiting.push(contender);
    }

    pub(super) fn cancel(&mut self, from: ReplyTo) {
        self.waiting.retain(|one| one.from != from);
    }

    /// Takes the contender of the idempotent producer of `op`.
    pub(super) fn take_predecessor(&mut self, op: &PartitionOp) -> Option<Contender> {
        let id = producer(op)?;
        self.waiting.iter().position(|one| producer(&one.op) == Some(id)).map(|at| self.waiting.remove(at))
    }

    /// Takes the first contender whose key is absent at the offset `end`, or whose time is over.
    pub(super) fn take_due(&mut self, keys: &mut Keys, end: Offset, now: Instant) -> Option<Contender> {
        let is_loaded = !keys.is_behind(end);
        if !(is_loaded && keys.take_deleted()) && now < self.search_at {
            return None;
        }
        let due = self.waiting.iter().position(|one| one.until <= now || (is_loaded && !keys.has(&one.key)));
        let first_end = || self.waiting.iter().map(|one| one.until).min().unwrap_or(Instant::NEVER);
        self.search_at = if due.is_some() { now } else { first_end() };
        due.map(|at| self.waiting.remove(at))
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = ReplyTo> + use<> {
        std::mem::take(&mut self.waiting).into_iter().map(|one| one.from)
    }

    pub(super) const fn deadline(&self) -> Instant {
        if self.waiting.is_empty() { Instant::NEVER } else { self.search_at }
    }
}

fn producer(op: &PartitionOp) -> Option<ProducerId> {
    let PartitionOp::Produce { batches, .. } = op else { return None };
    batches.header().has_producer().then_some(batches.header().producer_id)
}
