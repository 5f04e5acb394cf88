//! Handles DeleteRecords. The leader persists the new log start offset, waits for every in-sync replica to do the same,
//! and then answers.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, Offset};

use super::answer;
use super::purgatory::{Purgatory, Waiting};
use crate::call::{PartitionAnswer, ReplyTo};
use crate::event::ReplicaEffect;
use crate::state::State;

/// The special `before` offset with which `DeleteRecords` asks to delete up to the high watermark.
pub(crate) const TO_HIGH_WATERMARK: Offset = -1;

/// Returns the offset up to which a deletion below `before` goes ahead, if it must wait for the rest. A new leader on a
/// full disk may commit its epoch only after its followers have made room (rule H8).
#[mutation(DeleteOnlyInCommittedEpoch => None)]
pub(crate) fn deletable_before_commit(before: Offset, state: &State) -> Option<Offset> {
    let log = state.log.stored();
    let before = if before == TO_HIGH_WATERMARK { log.log_end() } else { before };
    let waits = state.raft.latest().is_none() && log.is_disk_full() && (0..=log.log_end()).contains(&before);
    waits.then(|| before.min(state.raft.high_watermark()))
}

/// The pending DeleteRecords requests.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// Deletions that are not yet durable on this replica, by the token of their WAL write.
    writing: BTreeMap<u64, Waiting>,
    /// Deletions that are waiting for other replicas.
    replicating: Purgatory,
}

impl Deletions {
    /// Deletes the records below `before`.
    pub(crate) fn delete(
        &mut self,
        from: ReplyTo,
        before: Offset,
        deadline: Instant,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<(), ErrorCode> {
        // Only committed records may be deleted. A new leader's high watermark may be stale until the start of its
        // epoch is committed, so it refuses deletions until then (rule R19).
        let high_watermark = state.raft.latest().ok_or(ErrorCode::NotLeaderOrFollower)?;
        if self.replicating.is_full() {
            return Err(ErrorCode::RequestTimedOut);
        }
        if !(0..=high_watermark).contains(&before) {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let (start, token) = state.log.delete_records(before, out).map_err(|error| error.error_code())?;
        let waiting = Waiting::for_deletion(from, start, deadline);
        if let Some(token) = token {
            self.writing.insert(token, waiting);
        } else {
            self.replicating.push(waiting);
        }
        Ok(())
    }

    /// Called when the WAL write `token` is durable. Its deletion now waits for the other replicas.
    pub(crate) fn durable(&mut self, token: u64) {
        if let Some(request) = self.writing.remove(&token) {
            self.replicating.push(request);
        }
    }

    /// Removes the deletion whose WAL write `token` has failed, and returns its caller.
    pub(crate) fn failed(&mut self, token: u64) -> Option<ReplyTo> {
        self.writing.remove(&token).map(|request| request.from)
    }

    /// Answers the deletions that every in-sync replica has applied.
    pub(super) fn advance(&mut self, state: &State, out: &mut Vec<ReplicaEffect>) {
        if !self.replicating.is_empty()
            && let Some(start) = state.raft.deleted_everywhere()
        {
            while let Some(request) = self.replicating.release(start) {
                answer(out, request.from, PartitionAnswer::Deleted { low_watermark: start });
            }
        }
    }

    /// Returns the next caller whose deadline has passed while its deletion waits for other replicas.
    pub(super) fn expire_replicating(&mut self, now: Instant) -> Option<ReplyTo> {
        self.replicating.expire(now).map(|request| request.from)
    }

    /// Removes the requests that timed out waiting for their WAL write, and returns their callers. The records are
    /// still deleted once the write completes.
    pub(super) fn expire_writing(&mut self, now: Instant) -> Vec<ReplyTo> {
        if self.writing.is_empty() {
            return Vec::new();
        }
        let expired = self.writing.extract_if(.., |_, request| request.deadline <= now);
        expired.map(|(_, request)| request.from).collect()
    }

    /// The earliest deadline.
    pub(super) fn deadline(&self) -> Instant {
        let writing = self.writing.values().map(|request| request.deadline).min();
        writing.unwrap_or(Instant::NEVER).min(self.replicating.deadline())
    }

    /// Removes all pending deletions and returns their callers.
    pub(super) fn take(&mut self) -> impl Iterator<Item = ReplyTo> {
        let writing = std::mem::take(&mut self.writing).into_values();
        self.replicating.take().chain(writing).map(|request| request.from)
    }
}
