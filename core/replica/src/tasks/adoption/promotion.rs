//! Closes a mirror at its cut, so that clients can write behind it (rules E11, E17).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_storage::{AppendError, Log};
use millrace_types::{LeaderEpoch, Now, Offset, ProducerId};

use crate::state::State;

/// Whether transactions are open at `cut`, and this broker's metadata have yet to say which are carried (rule E17).
pub(super) fn awaits_order(cut: Offset, state: &State) -> bool {
    state.log.stored().config().carried.is_none()
        && state.view.log.open_transactions().iter().any(|open| open.first_offset < cut)
}

/// Prepares the log for writes at or above `cut`. If a recovery has given up records below the cut, fillers take
/// their offsets, which the source and its consumers have used. The call must be repeated until they are all there.
pub(super) fn close_mirror(log: &mut Log, cut: Offset, epoch: LeaderEpoch, now: Now) -> Result<(), AppendError> {
    log.append_copied(&[], cut, epoch, now)?;
    if log.log_end() < cut {
        return Ok(());
    }
    abort_below(log, cut, epoch, now)
}

#[mutation(PromoteOpenTransaction => Ok(()))]
fn abort_below(log: &mut Log, cut: Offset, epoch: LeaderEpoch, now: Now) -> Result<(), AppendError> {
    let carried = carried(log);
    log.abort_open(cut, Offset::MAX, &carried, epoch, now)
}

#[mutation(AbortCarriedTransaction => Arc::default())]
fn carried(log: &Log) -> Arc<[ProducerId]> {
    log.config().carried.clone().unwrap_or_default()
}
