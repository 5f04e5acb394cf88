//! A leader moves the last stable offset past the deleted batches of open transactions (transactions T12). The offset is
//! unknown until then.

use millrace_mutation::mutation;
use millrace_storage::FirstBatches;
use millrace_types::LeaderEpoch;

use super::Requests;
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::state::State;

impl Requests {
    /// Moves the last stable offset if a deletion has made it unknown, or starts the search that this needs.
    pub(crate) fn pass_deleted_batches(&mut self, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        let is_unknown = |state: &State| state.view.log.known_last_stable_offset().is_none();
        if self.is_searching || !is_unknown(state) || state.raft.latest().is_none() || !is_deletion_final(state) {
            return;
        }
        if let Some(search) = state.log.pass_deleted_batches() {
            self.is_searching = true;
            out.push(ReplicaEffect::Job(DiskJob::search(state.raft.epoch(), search)));
        } else if !is_unknown(state) {
            self.wake_watchers(out);
        }
    }

    /// Handles the result of a search that began in `epoch`. In a later epoch the log may have been truncated.
    pub(crate) fn searched(
        &mut self,
        epoch: LeaderEpoch,
        found: FirstBatches,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        self.is_searching = false;
        if epoch == state.raft.epoch() {
            state.log.found_first_batches(found);
            self.wake_watchers(out);
        }
    }
}

/// Whether every later leader will know the log start offset. Otherwise it could report a lower last stable offset.
#[mutation(StableBeforeDeletion => true)]
fn is_deletion_final(state: &State) -> bool {
    state.raft.deleted_everywhere() >= Some(state.view.log.log_start())
}
