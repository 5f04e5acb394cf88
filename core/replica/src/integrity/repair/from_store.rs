//! The remote store as the last source of a repair. It counts as a replica that is compacted as its manifest states.
//!
//! The replica reads the newest manifest (the list of the partition's objects), and uses only the offsets up to which
//! the manifest's leader epochs match the log's. It downloads the missing batches one block of an object at a time.
//!
//! The repair of a compacted log may need all its batches from a source that removes no tombstone meanwhile, or a
//! deleted key could return. If the leader replaces the store's copy of the log with a newly compacted one, that counts
//! as such a removal.
//!
//! Before a replica gives up corrupt records, it asks the store for them:
//!
//! - If the store lacks the batch, or its block is missing or corrupt again after a new listing, the replica may give
//!   the records up.
//! - If the store does not respond for 10 s, or its id is not verified yet, the replica waits if the batch is below the
//!   tiered offset. A replica with a corrupt range does not wait if the partition has a leader, an operator has forced
//!   it to go on, or the replica is being removed.
//!
//! When a partition's only replica gives up a corrupt range, it also gives up the later ranges of that file, without
//! asking the remote store for each.

use std::time::Duration;

use millrace_raft::Compacted;
use millrace_tier::RepairAnswer;
use millrace_types::{Instant, Now, Offset};

use super::source_count;
use crate::integrity::IntegrityTasks;
use crate::integrity::rebuilding::RepairSource;
use crate::state::State;

/// The pause before a repair asks again, unless the store responds earlier.
const POLL: Duration = Duration::from_millis(250);

impl IntegrityTasks {
    /// Lets the current repair go on, since a call of the store has ended.
    pub(crate) fn wake(&mut self, now: Instant) {
        if let Some(repair) = self.repairs.front_mut() {
            repair.again_at = repair.again_at.min(now);
        }
    }

    /// Handles the store's answer for the offsets that the current repair wants.
    pub(super) fn store_answered(&mut self, now: Now, answer: RepairAnswer, state: &mut State) {
        let Some(repair) = self.repairs.front_mut() else { return };
        let offset = repair.wanted().start;
        let lacked_end = match answer {
            RepairAnswer::Pending => return repair.again_at = now.instant.after(POLL),
            RepairAnswer::Unavailable => None,
            RepairAnswer::Lacks(upto) => Some(upto),
            RepairAnswer::Found { records, compared, purged, copied_at } => {
                let compared = compared.max(purged);
                let removals = copied_at.unsigned_abs();
                let source =
                    RepairSource { replica: None, compacted: Compacted { cleaned: 0, compared, purged, removals } };
                let fits =
                    repair.rebuilding.as_ref().is_some_and(|one| one.accepts(offset, source, state.log.compacted()));
                if repair.is_giving_up() && !fits {
                    // These records fit only with the whole copy, and the previous round has failed to read that.
                    Some(Offset::MAX)
                } else if repair.take_records(now, source, records, state, &mut self.abandoned) {
                    return;
                } else {
                    None
                }
            }
        };
        let search = repair.rebuilding.as_mut().and_then(|rebuilding| rebuilding.search.as_mut());
        if let Some((search, upto)) = search.zip(lacked_end) {
            return search.store_lacks(upto);
        }
        repair.awaits_store = lacked_end.is_none();
        if repair.refused(now.instant, source_count(state)) {
            self.all_refused(now, state.log.stored());
        }
    }
}
