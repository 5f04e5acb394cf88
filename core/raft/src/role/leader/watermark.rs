//! The commit offset, and the limits of the high watermark (rules R4, R9).

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};

use super::Leader;
use crate::configuration::Configuration;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::Ack;
use crate::quorum::nth_largest;
use crate::settings::AckPolicy;
use crate::state::State;

/// Returned by a condition that does not restrict the high watermark.
const NO_LIMIT: Option<Offset> = Some(Offset::MAX);

impl Leader {
    pub(crate) fn on_ack(&mut self, epoch: LeaderEpoch, from: ReplicaInstance, ack: &Ack) {
        let Some(progress) = self.progress.get_mut(&from.key) else { return };
        if self.newcomers.counts(from.key, progress.configuration()) {
            progress.acknowledge(epoch, ack.acknowledged, ack.recovering);
        }
    }

    /// Returns the offset up to which replica `key` durably holds this leader's log, or `None` if the replica has not
    /// acknowledged the epoch marker of the current epoch.
    pub(crate) fn match_of(&self, key: ReplicaKey, state: &State) -> Option<Offset> {
        if key == state.key() {
            return state.own_match();
        }
        self.progress.get(&key)?.matched().map(|matched| matched.min(state.log.end()))
    }

    /// The offset up to which a majority of the voters in the configuration `of` holds the log.
    ///
    /// A voter counts only once it holds the epoch marker of the current epoch. So no record of an earlier epoch is
    /// committed just by counting its copies (Raft 5.4.2).
    pub(super) fn held_by_majority(&self, of: &Configuration, state: &State) -> Option<Offset> {
        let held = of.voters.iter().filter_map(|voter| self.match_of(voter.key, state));
        nth_largest(held, of.majority())
    }

    pub(super) fn update_commit(&mut self, state: &State) {
        if self.commit < Some(state.log.end()) {
            self.commit = self.commit.max(self.pauses.limit(self.held_by_majority(state.configuration(), state)));
        }
    }

    pub(super) fn update_high_watermark(&self, state: &mut State) {
        if state.log.high_watermark() == state.log.end() {
            return;
        }
        let limit = self.majority_limit().min(self.copies_limit(state)).min(self.in_sync_limit(state));
        if let Some(limit) = limit {
            state.log.raise_high_watermark(limit);
        }
    }

    #[mutation(PassMajority => NO_LIMIT)]
    fn majority_limit(&self) -> Option<Offset> {
        self.commit
    }

    /// Limits the high watermark so that every acknowledged record has `min.insync.replicas` copies (KIP-966).
    #[mutation(PassCopies => NO_LIMIT)]
    fn copies_limit(&self, state: &State) -> Option<Offset> {
        let copies = state.configuration().data_voters().filter_map(|key| self.match_of(key, state));
        nth_largest(copies, copies_needed(state))
    }

    #[mutation(PassInSync => NO_LIMIT)]
    fn in_sync_limit(&self, state: &State) -> Option<Offset> {
        match state.settings().ack_policy {
            AckPolicy::InSync => self.held_by_in_sync(state),
            AckPolicy::Quorum => NO_LIMIT,
        }
    }

    /// The offset up to which all in-sync replicas hold the log.
    pub(super) fn held_by_in_sync(&self, state: &State) -> Option<Offset> {
        self.in_sync.members().map(|key| self.match_of(key, state)).min().flatten()
    }

    /// Whether enough replicas are in sync, or about to be, for a record to be acknowledged.
    #[mutation(AdmitBelowMinimum => true)]
    pub(crate) fn has_enough_in_sync(&self, state: &State) -> bool {
        self.in_sync.len_with_expected() >= copies_needed(state)
    }

    /// Whether the high watermark has reached the start of the epoch, and earlier deletions are settled.
    ///
    /// Until then, the high watermark may be lower than one that an earlier leader reported, so clients would see the
    /// latest offset go back (rule R19).
    #[mutation(ReportLatestEarly => true)]
    pub(crate) fn knows_latest(&self, state: &State) -> bool {
        state.log.high_watermark() >= self.start && self.has_settled_deletions
    }

    /// Returns the lowest offset acknowledged by the other data voters. Voters that have acknowledged nothing in this
    /// epoch are skipped; returns `None` if that leaves no voter.
    pub(crate) fn held_by_others(&self, state: &State) -> Option<Offset> {
        let others = self.progress.iter().filter(|(key, _)| state.configuration().is_data_voter(**key));
        others.filter_map(|(_, progress)| progress.matched()).min()
    }
}

impl State {
    /// Returns the offset up to which this replica's own log is durable, or `None` until the epoch marker of the
    /// current epoch is durable.
    pub(crate) fn own_match(&self) -> Option<Offset> {
        let held = self.acknowledged();
        held.counts_in(self.epoch()).then_some(held.offset)
    }
}

/// Returns how many copies a record needs: `min.insync.replicas`, capped at the number of data voters as in Kafka.
pub(super) fn copies_needed(state: &State) -> usize {
    let cap = state.configuration().data_voters().count().max(usize::from(state.settings().kept_copies));
    state.settings().min_in_sync.min(cap).max(1)
}
