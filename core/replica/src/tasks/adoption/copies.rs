//! Appends the copies of the source's batches (rules E2, E3).

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_raft::Refusal;
use millrace_storage::Walk;
use millrace_types::{ErrorCode, LeaderEpoch, Offset};

use super::stage::{Progress, Stage};
use crate::call::{Acks, PartitionAnswer, ReplyTo, SourceBatches};
use crate::requests::{Next, Reply, Waiting, answer, refuse};
use crate::state::State;
use crate::task::Context;

/// Appends a range of the source's log. The answer waits for its commit.
pub(super) fn append(
    from: ReplyTo,
    copy: &SourceBatches,
    progress: &mut Progress,
    cx: &mut Context<'_>,
) -> Result<Next, ErrorCode> {
    let epoch = admit(copy, progress, cx)?;
    let now = cx.now;
    let state = &mut *cx.state;
    let lost_markers_end = lost_markers_end(copy, state);
    let appended = state.log.append_as_leader(now, |log| {
        if let Some(end) = lost_markers_end {
            log.abort_open(copy.at, end, &[], epoch, now)?;
        }
        log.append_copied(&copy.batches, copy.upto, epoch, now)
    });
    let next = Next::after_appends(appended.as_ref().err(), state);
    let log_start = state.log.stored().log_start();
    let end = state.log.stored().log_end();
    progress.note_start(copy.source_start.min(end));
    match appended {
        Err(error) => answer(cx.out, from, PartitionAnswer::Refused { error, log_start }),
        // The next copy fills more of the gap.
        Ok(()) if end < copy.upto => refuse(cx.out, from, ErrorCode::ThrottlingQuotaExceeded),
        Ok(()) => {
            let bytes = copy.batches.len();
            let data = Walk::new(&copy.batches).filter(|one| !one.header.is_control());
            state.view.received.add(bytes, data.map(|one| i64::from(one.header.records)).sum());
            let reply = Reply::Records { log_append_time: -1 };
            let waiting = Waiting { from, base_offset: copy.at, end, reply, bytes, deadline: copy.deadline };
            cx.requests.await_acks(waiting, Acks::All, state, cx.out);
        }
    }
    Ok(next)
}

/// Returns the epoch in which to append `copy`, if this leader may do so.
fn admit(copy: &SourceBatches, progress: &mut Progress, cx: &mut Context<'_>) -> Result<LeaderEpoch, ErrorCode> {
    let state = &mut *cx.state;
    if progress.stage() != Stage::Copying {
        return Err(ErrorCode::PolicyViolation);
    }
    if cx.requests.is_full_for(Acks::All) {
        return Err(ErrorCode::RequestTimedOut);
    }
    let epoch = state.raft.admission().map_err(|refusal| match refusal {
        Refusal::NotEnoughReplicas => ErrorCode::NotEnoughReplicas,
        Refusal::NotLeader | Refusal::Transferring => ErrorCode::NotLeaderOrFollower,
    })?;
    check_position(copy, state)?;
    // The outcome of the open transactions is unknown, so their records must be gone before any marker follows.
    if lost_markers_end(copy, state).is_some() && state.raft.deleted_everywhere() < Some(copy.at) {
        progress.note_start(copy.at);
        return Err(ErrorCode::OffsetNotAvailable);
    }
    for one in Walk::new(&copy.batches) {
        let admitted = state.memory.admit_producer(one.header.producer_id, false, &mut state.log);
        admitted.map_err(|error| error.error_code())?;
    }
    Ok(epoch)
}

/// Checks that the copy continues this log. After a failed copy, the next one would turn its records into a gap.
#[mutation(CopyAtAnyEnd => Ok(()))]
fn check_position(copy: &SourceBatches, state: &State) -> Result<(), ErrorCode> {
    if copy.leader_epoch != state.raft.epoch() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if copy.at == state.log.stored().log_end() { Ok(()) } else { Err(ErrorCode::OffsetOutOfRange) }
}

/// If transactions are open, and the source has deleted the offsets after our end: returns the end of these
/// offsets. They may have had the markers, so abort markers take their place.
fn lost_markers_end(copy: &SourceBatches, state: &State) -> Option<Offset> {
    let first = BatchHeader::parse(&copy.batches).map_or(copy.upto, |header| header.base_offset);
    let end = first.min(copy.source_start);
    (end > copy.at && state.view.log.has_open_transactions()).then_some(end)
}
