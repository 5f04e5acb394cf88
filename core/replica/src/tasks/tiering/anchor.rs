//! Takes the request of a restore point to the uploader (rule B20).

use millrace_tier::point::{ManifestRequest, OPEN_TRANSACTION, PointAnswer, UPLOADING};
use millrace_tier::{TieringProblem, Uploader};

use crate::state::State;

/// Asks the leader's uploader to keep the manifest of `want`, and returns how far that has got.
pub(super) fn anchor(
    mut want: Box<ManifestRequest>,
    uploader: Option<&mut Uploader>,
    state: &mut State,
) -> PointAnswer {
    let log = state.log.stored();
    let extent = &mut want.extent;
    let last = state.view.log.epoch_at(extent.end - 1);
    if log.log_end() < extent.end || last.zip(extent.last_epoch).is_some_and(|(own, measured)| own != measured) {
        return PointAnswer::Overtaken;
    }
    // A deletion that the measured leader had begun may have been lost in an election.
    extent.start = extent.start.min(log.log_start());
    let end = extent.end;
    let copies = log.config().tier.as_ref().is_some_and(|tier| tier.copies);
    let is_open = state.view.log.last_stable_offset() < end;
    let is_unflushed = log.final_end() < end;
    let uploader = uploader.filter(|uploader| uploader.term().1 == state.raft.epoch());
    if !copies && uploader.as_ref().and_then(|one| one.confirmed()).is_some_and(|manifest| manifest.end() < end) {
        return PointAnswer::Overtaken;
    }
    if is_unflushed && !is_open {
        state.log.want_flush();
    }
    uploader.and_then(|uploader| uploader.anchor(want)).unwrap_or_else(|| {
        let problem = state.view.tier_status().and_then(|status| status.problem.clone());
        // Deletions that fail delay no point.
        let problem = problem.filter(|problem| !matches!(problem, TieringProblem::Sweep(_)));
        let usual = if is_open { OPEN_TRANSACTION } else { UPLOADING };
        PointAnswer::Waiting(problem.map_or_else(|| usual.to_owned(), |problem| problem.to_string()))
    })
}
