//! Handles the copies of the source's batches (rule E2).

use millrace_mutation::mutation;
use millrace_raft::Refusal;
use millrace_storage::Walk;
use millrace_types::{ErrorCode, LeaderEpoch, Now};

use super::purgatory::{Reply, Waiting};
use super::{Next, Requests, answer, refuse};
use crate::call::{PartitionAnswer, ReplyTo, SourceBatches};
use crate::event::ReplicaEffect;
use crate::state::State;
use crate::tasks::adoption::Stage;

impl Requests {
    pub(super) fn copy(
        &mut self,
        now: Now,
        from: ReplyTo,
        copy: &SourceBatches,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        let appended = match self.admit_copy(copy, state) {
            Ok(epoch) => state.log.append_copied(copy, epoch, now),
            Err(error) => {
                refuse(out, from, error);
                return Next::Nothing;
            }
        };
        let next = Next::after_appends(appended.as_ref().err(), state);
        let log_start = state.log.stored().log_start();
        let end = state.log.stored().log_end();
        state.adoption.note_start(copy.source_start.min(end));
        match appended {
            Err(error) => answer(out, from, PartitionAnswer::Refused { error, log_start }),
            // The next copy fills more of the gap.
            Ok(()) if end < copy.upto => refuse(out, from, ErrorCode::ThrottlingQuotaExceeded),
            Ok(()) => {
                let bytes = copy.batches.len();
                let reply = Reply::Records { log_append_time: -1 };
                let data = Walk::new(&copy.batches).filter(|one| !one.header.is_control());
                state.view.received.add(bytes, data.map(|one| i64::from(one.header.records)).sum());
                let deadline = copy.deadline;
                self.awaiting_commit.push(Waiting { from, base_offset: copy.at, end, reply, bytes, deadline });
            }
        }
        next
    }

    fn admit_copy(&self, copy: &SourceBatches, state: &mut State) -> Result<LeaderEpoch, ErrorCode> {
        let epoch = match state.raft.admission() {
            _ if state.adoption.stage() != Stage::Copying => return Err(ErrorCode::PolicyViolation),
            _ if self.awaiting_commit.is_full() => return Err(ErrorCode::RequestTimedOut),
            Err(Refusal::NotEnoughReplicas) => return Err(ErrorCode::NotEnoughReplicas),
            Err(Refusal::NotLeader | Refusal::Transferring) => return Err(ErrorCode::NotLeaderOrFollower),
            Ok(epoch) => epoch,
        };
        check_position(copy, state)?;
        // The outcome of the open transactions is unknown, so their records must be gone before any marker follows.
        if state.log.lost_markers_end(copy).is_some() && state.raft.deleted_everywhere() < Some(copy.at) {
            state.adoption.note_start(copy.at);
            return Err(ErrorCode::OffsetNotAvailable);
        }
        for one in Walk::new(&copy.batches) {
            let admitted = state.memory.admit_producer(one.header.producer_id, false, &mut state.log);
            admitted.map_err(|error| error.error_code())?;
        }
        Ok(epoch)
    }
}

/// Checks that the copy continues this log. After a failed copy, the next one would turn its records into a gap.
#[mutation(CopyAtAnyEnd => Ok(()))]
fn check_position(copy: &SourceBatches, state: &State) -> Result<(), ErrorCode> {
    if copy.leader_epoch != state.raft.epoch() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if copy.at == state.log.stored().log_end() { Ok(()) } else { Err(ErrorCode::OffsetOutOfRange) }
}
