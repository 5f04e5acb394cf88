//! A leader appends a producer's batch or a transaction marker.
//!
//! With acks=all, the answer waits for the high watermark to pass the records. With acks=1, it waits until they are as
//! durable on this replica as the topic requires.

use millrace_mutation::mutation;
use millrace_raft::Refusal;
use millrace_storage::{AppendError, Appended};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, Offset};

use super::Replica;
use crate::call::{Acks, PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::log::Entry;
use crate::requests::{FLUSH_TIMEOUT, Next, Reply, Waiting, answer};

/// A request to append a batch or a marker.
#[derive(Debug)]
pub(super) struct AppendRequest {
    pub(super) from: ReplyTo,
    pub(super) entry: Entry,
    pub(super) acks: Acks,
    pub(super) deadline: Instant,
}

impl AppendRequest {
    /// Turns the request back into its call, so that it can wait.
    fn into_op(self) -> PartitionOp {
        let Self { entry, acks, deadline, .. } = self;
        match entry {
            Entry::Batches { batches, token, at } => PartitionOp::Produce { batches, token, at, acks, deadline },
            Entry::Marker { marker, token } => PartitionOp::WriteMarker { marker, token, deadline },
        }
    }
}

/// Describes an entry for the answer. The replica builds it first, because the append consumes the entry.
#[derive(Debug, Clone, Copy)]
enum Content {
    Records {
        bytes: usize,
        count: i64,
    },
    /// `first_offset` is that of the transaction which the marker ends, if one is open.
    Marker {
        first_offset: Option<Offset>,
    },
}

impl Replica {
    /// Appends the entry of an admitted request, and lets its answer wait for the acks.
    pub(super) fn produce(
        &mut self,
        now: Now,
        request: AppendRequest,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<Next, ErrorCode> {
        debug_assert!(self.state.leads(), "only a leader admits an append");
        debug_assert!(self.state.takes_writes(), "the task that closes the gate admits no append");

        if self.requests.is_full_for(Acks::All) || self.requests.is_full_for(Acks::Leader) {
            return Err(ErrorCode::RequestTimedOut);
        }
        let epoch = match self.state.append_epoch(request.acks) {
            Ok(epoch) => epoch,
            Err(Refusal::Transferring) => return self.try_again_later(now, request.from, request.into_op()),
            Err(Refusal::NotLeader) => return Err(ErrorCode::NotLeaderOrFollower),
            Err(Refusal::NotEnoughReplicas) => {
                // This may be the retry of any batch.
                self.state.memory.note_retry(0);
                return Err(ErrorCode::NotEnoughReplicas);
            }
        };
        if let Entry::Batches { at: Some(at), .. } = request.entry
            && at != self.state.log.stored().log_end()
        {
            return Err(ErrorCode::OffsetOutOfRange);
        }

        let AppendRequest { from, entry, acks, deadline } = request;
        let content = self.content_of(&entry);
        let appended = match self.append(now, from, entry, epoch) {
            Ok(appended) => appended,
            Err(error) => return Ok(self.refuse_append(from, error, out)),
        };

        let waits_for_others = acks == Acks::All && !self.state.is_alone();
        let deadline = if waits_for_others { deadline } else { deadline.max(now.instant.after(FLUSH_TIMEOUT)) };
        self.requests.await_acks(waiting(from, content, &appended, deadline), acks, &self.state, out);
        if appended.duplicate {
            self.state.memory.note_retry(appended.base_offset);
            return Ok(Next::Repeated);
        }
        if let Content::Records { bytes, count } = content {
            self.state.view.received.add(bytes, count);
        }
        Ok(Next::Appended)
    }

    fn content_of(&self, entry: &Entry) -> Content {
        match entry {
            Entry::Batches { batches, .. } => {
                Content::Records { bytes: batches.size(), count: batches.records().into() }
            }
            Entry::Marker { marker, .. } => {
                let open = self.state.view.log.open_transaction(marker.producer.id);
                Content::Marker { first_offset: open.map(|open| open.first_offset) }
            }
        }
    }

    /// Appends `entry` if the tasks allow it and there is memory for its producer. The tasks learn the outcome.
    fn append(&mut self, now: Now, from: ReplyTo, entry: Entry, epoch: LeaderEpoch) -> Result<Appended, AppendError> {
        let state = &mut self.state;
        let has_records = matches!(entry, Entry::Batches { .. });
        let appended = self
            .tasks
            .before_append(from, &entry, state)
            .and_then(|()| state.memory.admit(&entry, &mut state.log))
            .and_then(|()| state.log.append(entry, epoch, now));
        let new_records = match &appended {
            Ok(appended) if has_records && !appended.duplicate => Some(appended.offsets()),
            _ => None,
        };
        self.tasks.after_append(now.instant, new_records.as_ref());
        appended
    }

    /// Answers with `error`. The replica gives up if the error has poisoned its log.
    fn refuse_append(&mut self, to: ReplyTo, error: AppendError, out: &mut Vec<ReplicaEffect>) -> Next {
        let next = match self.state.log.append_failed(&error) {
            Ok(()) => Next::Nothing,
            Err(failed) => Next::GiveUp(failed),
        };
        answer(out, to, PartitionAnswer::Refused { error, log_start: self.state.log.stored().log_start() });
        next
    }
}

fn waiting(from: ReplyTo, content: Content, appended: &Appended, deadline: Instant) -> Waiting {
    let base_offset = appended.base_offset;
    let end = acknowledged_at(appended);
    match content {
        Content::Records { bytes, .. } => {
            let reply = Reply::Records { log_append_time: appended.log_append_time };
            Waiting { from, base_offset, end, reply, bytes, deadline }
        }
        Content::Marker { first_offset } => {
            let first_offset = first_offset.unwrap_or(base_offset);
            let reply = Reply::Marker { is_repeated: appended.duplicate, first_offset };
            Waiting { from, base_offset, end, reply, bytes: 0, deadline }
        }
    }
}

/// The offset that the high watermark (for acks=1, the durable offset) must reach before the produce is acknowledged. A
/// retried batch waits for the same offset as the original batch.
#[mutation(AcknowledgeDuplicateAtOnce => if appended.duplicate { 0 } else { appended.last_offset + 1 })]
fn acknowledged_at(appended: &Appended) -> Offset {
    appended.last_offset + 1
}
