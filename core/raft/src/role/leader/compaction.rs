//! The leader's rules for compacted logs: which followers must copy the log from its start (compaction K9, K13).

use millrace_mutation::mutation;

use super::Leader;
use crate::compacted::Prefix;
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
}

/// Whether the follower may hold a record whose tombstone or transaction marker the leader has removed. The follower
/// would then keep a deleted key, or a transaction that never ends.
#[mutation(KeepLogAfterAbsence => false)]
fn misses_removed(request: &FetchRequest, state: &State) -> bool {
    let own = state.copying.own();
    let resumes = |prefix: Prefix| prefix.fits(own) && has_same_records(prefix, request, state);
    request.position.offset < own.purged
        && !request.copying.is_some_and(|since| is_unchanged(since, own.removals))
        && !request.prefix.is_some_and(resumes)
}

/// Whether the records for which the follower's copy was compacted are still this leader's. A recovery may have given
/// them up since, and their offsets then hold records of a later epoch.
#[mutation(ResumeAfterRecovery => true)]
fn has_same_records(prefix: Prefix, request: &FetchRequest, state: &State) -> bool {
    let last = state.log.epochs().newest_below(request.compared.max(prefix.clean_to));
    last.is_some_and(|last| last.epoch <= prefix.epoch)
}

/// Whether the leader has removed nothing since the follower began its copy. Only then do the records that the follower
/// has copied so far still have their tombstones and transaction markers in the leader's log.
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
