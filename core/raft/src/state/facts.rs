//! Queries on the state of a replica.

use millrace_mutation::mutation;
use millrace_types::LeaderEpoch;

use super::State;
use crate::configuration::Configuration;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::position::Acknowledged;
use crate::settings::Settings;
use crate::violation::{InvariantViolation, LogState};

impl State {
    pub(crate) const fn me(&self) -> ReplicaInstance {
        self.me
    }

    pub(crate) const fn key(&self) -> ReplicaKey {
        self.me.key
    }

    pub(crate) const fn is_witness(&self) -> bool {
        self.is_witness
    }

    pub(crate) const fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) const fn epoch(&self) -> LeaderEpoch {
        self.election.epoch()
    }

    pub(crate) const fn configuration(&self) -> &Configuration {
        self.members.current()
    }

    pub(crate) const fn is_recovering(&self) -> bool {
        self.recovery.is_recovering()
    }

    pub(crate) const fn is_ineligible(&self) -> bool {
        self.is_ineligible
    }

    pub(crate) const fn violation(&self) -> Option<InvariantViolation> {
        self.violation
    }

    pub(crate) fn log_state(&self) -> LogState {
        LogState {
            start: self.log.start(),
            high_watermark: self.log.high_watermark(),
            flushed: self.log.flushed_end(),
            end: self.log.end(),
            log_epoch: self.log.epochs().latest(),
            epoch: self.epoch(),
            is_truncating: self.log.is_truncating(),
        }
    }

    /// Whether this replica may lead: no write or flush has failed, and the host has not marked it as ineligible.
    pub(crate) const fn may_lead(&self) -> bool {
        !self.is_ineligible && !self.is_poisoned
    }

    /// Whether the replica takes part in the consensus: its startup records are durable, and no write has failed since.
    pub(crate) const fn takes_part(&self) -> bool {
        self.is_started && !self.is_poisoned
    }

    /// Whether the log or the configuration is changing. Meanwhile the replica neither fetches nor asks for votes.
    pub(crate) const fn is_busy(&self) -> bool {
        self.log.is_changing() || self.members.is_changing()
    }

    /// Whether this replica has been removed, but may have committed records that the leader lacks (rule R23).
    #[mutation(RetireUnchecked => false)]
    pub(crate) fn awaits_log_check(&self) -> bool {
        let has_records = self.log.end() > self.log.start() || self.log.is_changing();
        !self.members.is_log_checked()
            && has_records
            && !self.is_witness
            && !self.configuration().is_member(self.me.key)
    }

    /// The position up to which the log is as durable as the topic requires.
    pub(crate) fn acknowledged(&self) -> Acknowledged {
        self.log.acknowledged(self.settings.flush)
    }

    /// Whether the replica `key` is reachable. The local replica always is.
    pub(crate) fn is_reachable(&self, key: ReplicaKey) -> bool {
        key == self.me.key || self.sessions.is_up(key)
    }

    /// Whether this replica runs as a witness (a voter without records) but the configuration lists it as a data
    /// replica, or the other way round.
    ///
    /// The broker will then replace this replica by one of the other kind, with the same key. The leader must not count
    /// the old replica's acknowledgements for the new one (rule R15). A new data replica lacks the records that the
    /// witness acknowledged, and a new witness lacks the offsets that the data replica acknowledged.
    #[mutation(LearnAsWitness => false)]
    pub(crate) fn is_being_replaced(&self) -> bool {
        let configuration = self.configuration();
        configuration.is_member(self.me.key) && self.is_witness != configuration.is_witness(self.me.key)
    }
}
