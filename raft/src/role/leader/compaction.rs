//! The leader's rules for compacted logs: which followers must copy the log from its start, and which tombstones must
//! stay for followers that are behind (compaction K9, K13).

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::Leader;
use crate::identity::ReplicaKey;
use crate::message::FetchRequest;
use crate::state::State;

impl Leader {
    /// Whether the follower `key` must drop its log and copy the leader's from the start. Its log must not diverge.
    ///
    /// The follower forgets records that it has acknowledged, which is safe. Only committed records are compacted, so a
    /// majority without this follower holds more of the log than the follower does.
    pub(super) fn must_copy_anew(&self, key: ReplicaKey, request: &FetchRequest, state: &State) -> bool {
        let has_records = !state.configuration().is_witness(key);
        has_records && (misses_removed(request, state) || self.relies_on_lost_records(request, state))
    }

    /// Whether the follower's log was compacted in favour of records that a recovery has since given up. Such a log
    /// lacks older values that count again.
    #[mutation(KeepCompactedLog => false)]
    fn relies_on_lost_records(&self, request: &FetchRequest, state: &State) -> bool {
        request.compared > self.start.max(state.log.high_watermark())
    }

    /// Returns the offset below which the leader may remove tombstones and markers without forcing a reachable member
    /// to copy the log again. Without this limit, a slow copy could be restarted for ever.
    #[mutation(RemoveAheadOfMembers => Offset::MAX)]
    pub(crate) fn removal_limit(&self, state: &State) -> Offset {
        let (members, purged) = (state.configuration(), state.copying.own().purged);
        let is_waited_for =
            |key: &ReplicaKey| *key != state.key() && !members.is_witness(*key) && state.is_reachable(*key);
        let limit = |key| {
            // Any removal restarts a copy that has not passed `purged` yet, even a removal below its position.
            let fetched = self.progress.get(&key).map(|progress| progress.fetch_offset());
            fetched.filter(|offset| *offset >= purged).unwrap_or(0)
        };
        members.members().filter(is_waited_for).map(limit).min().unwrap_or(Offset::MAX)
    }
}

/// Whether the follower may hold a record whose tombstone or transaction marker the leader has removed. The follower
/// would then keep a deleted key, or a transaction that never ends.
#[mutation(KeepLogAfterAbsence => false)]
fn misses_removed(request: &FetchRequest, state: &State) -> bool {
    let own = state.copying.own();
    request.position.offset < own.purged && !request.copying.is_some_and(|since| is_unchanged(since, own.removals))
}

/// Whether the leader has removed nothing since the follower began its copy. Only then do the records that the follower
/// has copied so far still have their tombstones and markers in the leader's log.
#[mutation(CopyAcrossRemovals => true)]
fn is_unchanged(since: u64, removals: u64) -> bool {
    since == removals
}

/// Whether the leader may make a follower drop its log. A leader with corrupt records may not, since the follower could
/// hold the last intact copy of them.
#[mutation(ResetWhileCorrupt => true)]
pub(super) fn can_replace_logs(state: &State) -> bool {
    !state.copying.is_corrupt()
}
