//! A store's new leader skips the offsets that a lost end of the log may have had, so that no token or revision repeats
//! (rule C10).

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, SKIPPED_EPOCHS, generation_of, is_restore_epoch};

use crate::state::State;

/// Returns the number of offsets that this leader has yet to skip.
///
/// A forced recovery, a restore and an unclean election skip many epochs. Every later leader sees that, until a record
/// follows the skip.
#[mutation(RepeatLostOffsets => None)]
pub(super) fn lost_offsets(state: &State) -> Option<Offset> {
    let log = state.log.stored();
    let epoch = state.raft.epoch();
    if !log.config().is_store() || !state.is_ready_to_lead() || !state.takes_writes() {
        return None;
    }
    let last = state.view.log.epoch_at(log.log_end() - 1).or_else(|| state.view.has_cut().then_some(epoch));
    let count = leap(last, epoch, state.raft.status().unanimous).unwrap_or_else(|| least_offset(epoch) - log.log_end());
    (count > 0).then(|| count.min(i32::MAX.into()))
}

/// The number of offsets to skip in `epoch`, if the log may have lost its end since its `last` epoch.
fn leap(last: Option<LeaderEpoch>, epoch: LeaderEpoch, is_unanimous: bool) -> Option<Offset> {
    let skipped = i64::from(epoch) - i64::from(last.unwrap_or(0));
    // A restore writes markers in the epoch before its first leader.
    let is_lost = skipped >= SKIPPED_EPOCHS || last.is_some_and(is_restore_epoch) || (skipped > 0 && is_unanimous);
    // Two restores of one copy skip different numbers of epochs, or have different generations.
    is_lost.then(|| skipped.max(SKIPPED_EPOCHS) << 20)
}

/// The lowest offset of a store's new records in `epoch`. The generation before may have skipped offsets from the same
/// end of the log, if both were restored from one copy.
#[mutation(RepeatSkippedOffsets => 0)]
fn least_offset(epoch: LeaderEpoch) -> Offset {
    Offset::from(generation_of(epoch).saturating_sub(1)) << 33
}

#[cfg(test)]
mod tests {
    use millrace_types::restore_epoch;

    use super::*;
    use crate::mutation::{Mutation, assert_noticed};

    /// Two restores of one copy begin at the same end, and a filler skips at most `i32::MAX` offsets.
    #[test]
    fn a_generation_begins_far_above_the_filler_of_the_one_before() {
        for generation in 1..1_000 {
            let [before, own] = [generation, generation + 1].map(|one| least_offset(restore_epoch(one) + 1));
            assert!(own - before >= 4 * Offset::from(i32::MAX));
        }
    }

    #[test]
    fn the_first_leader_leaps_after_the_markers_of_a_restore() {
        let epoch = restore_epoch(1);
        assert_eq!(leap(Some(epoch), epoch + 1, false), Some(1 << 30));
        assert_eq!(leap(Some(epoch + 1), epoch + 2, false), None);
    }

    #[test]
    fn a_repeated_leap_is_noticed() {
        let rule = (Mutation::RepeatSkippedOffsets, a_generation_begins_far_above_the_filler_of_the_one_before as fn());
        assert_noticed("tasks/keys/lost_offsets.rs", &[rule]);
    }
}
