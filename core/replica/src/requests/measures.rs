//! Reports the extent of the log, once its end is committed and a majority has confirmed the leader.

use millrace_tier::point::{Extent, PointAnswer};
use millrace_types::{Instant, Offset};

use super::{Next, Requests};
use crate::call::{PartitionAnswer, ReplyTo};
use crate::state::State;

impl Requests {
    /// Answers with `extent` once that is safe. The admission has checked that there is room.
    pub(crate) fn report_extent(&mut self, now: Instant, to: ReplyTo, extent: Extent, state: &State) -> Next {
        self.measures.push(to, PartitionAnswer::Point(Box::new(PointAnswer::Measured(extent))), state, now)
    }

    /// Answers with the extent once a majority has confirmed the leader.
    pub(crate) fn confirm_leader(&mut self, now: Instant, to: ReplyTo, state: &State) -> Next {
        let answer = PartitionAnswer::Point(Box::new(PointAnswer::Measured(extent(state))));
        self.measures.push_below(0, to, answer, state, now)
    }
}

/// The present extent of the log.
pub(crate) fn extent(state: &State) -> Extent {
    let log = state.log.stored();
    let view = &state.view.log;
    let start = log.log_start();
    let end = log.log_end();
    let stable = view.open_transactions().iter().map(|open| open.first_offset).fold(end, Offset::min).max(start);
    let tiered = log.config().tier.as_ref().map_or(0, |tier| log.tiered().offset_in(tier.folder));
    let broker = state.raft.me().key.broker;
    let epoch = state.raft.epoch();
    Extent { broker, epoch, start, stable, end, last_epoch: view.epoch_at(end - 1), tiered }
}
