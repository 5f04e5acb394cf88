//! Counts the answers of acceptors, of which some may run on a restored data directory (M15).
//!
//! Such an acceptor may have forgotten promises. It counts again once its registration is chosen, as one with a wiped
//! disk does: it cannot have taken part in any later slot.
//!
//! A broker cannot notice that its metadata log differs from another broker's before the oldest metadata entry that it
//! has kept.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, restoration_of};

use crate::config::{TopicSettings, UncleanRecovery};
use crate::identity::Proposer;

use super::core::Log;

/// The answers that decide a stage of a round.
#[derive(Debug)]
pub(super) struct Quorum {
    majority: usize,
    /// The acceptors that do not count for the majority.
    restored: Vec<BrokerId>,
    /// The number of answers that are enough if those of restored acceptors count too.
    with_restored: Option<usize>,
}

impl Quorum {
    pub(super) fn is_reached_by<'a>(&self, answered: impl Iterator<Item = &'a BrokerId> + Clone) -> bool {
        let intact = answered.clone().filter(|broker| !self.restored.contains(broker)).count();
        intact >= self.majority || self.with_restored.is_some_and(|enough| answered.count() >= enough)
    }
}

impl Log {
    /// Whether this broker's data directory is restored, and the cluster has not registered it since.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.has_forgotten(self.me)
    }

    /// Whether `process` belongs to a later restoration than the registration of its directory.
    #[mutation(CountRestoredAcceptor => false)]
    pub(super) fn has_forgotten(&self, process: Proposer) -> bool {
        let registered = self.head.broker(process.broker).filter(|known| known.directory == process.directory);
        restoration_of(process.incarnation) > registered.map_or(0, |known| restoration_of(known.incarnation))
    }

    /// Without a majority of intact acceptors, a stage needs all acceptors, and the log of every broker. It then loses
    /// only entries that no disk has.
    pub(super) fn needed(&self) -> Quorum {
        let mut restored = self.voters();
        let majority = self.quorum();
        let all = restored.len();
        restored.retain(|broker| {
            let process = if *broker == self.me.broker { Some(self.me) } else { self.sessions.last_process(*broker) };
            process.is_some_and(|process| self.has_forgotten(process))
        });
        let with_restored = match restored[..] {
            [] => None,
            _ if self.has_stopped_waiting() => Some(majority),
            _ => self.has_heard_all().then_some(all),
        };
        Quorum { majority, restored, with_restored }
    }

    /// Whether this broker is restored, and reaches too few others to register. The only acceptor would otherwise
    /// decide the next entry alone.
    pub(super) fn waits_as_restored(&self) -> bool {
        let is_reachable = |broker: &&BrokerId| **broker == self.me.broker || self.sessions.get(**broker).is_some();
        self.is_restored() && !self.needed().is_reached_by(self.voters().iter().filter(is_reachable))
    }

    /// Names the brokers with which this data directory has had a session.
    pub fn remember_peers(&mut self, peers: impl IntoIterator<Item = BrokerId>) {
        self.met = peers.into_iter().collect();
    }

    /// Keeps this process from registering, or lets it register at its next step. A copy of the only acceptor needs no
    /// other broker for that, and would begin a history of its own.
    pub const fn hold_registration(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Whether this broker must neither found the cluster nor register yet.
    pub(super) fn may_not_decide(&self) -> bool {
        (self.is_held && !self.is_registered()) || self.awaits_forgotten_brokers()
    }

    /// Whether the restored metadata list no other broker, but one that this directory has met may know more (M17).
    #[mutation(DecideWithoutForgottenBrokers => false)]
    pub(super) fn awaits_forgotten_brokers(&self) -> bool {
        let is_awaited = |broker: &BrokerId| !self.head.membership().has_removed_id(*broker) && !self.is_heard(*broker);
        self.is_restored()
            && self.head.brokers().keys().all(|broker| *broker == self.me.broker)
            && self.met.iter().any(is_awaited)
            && !self.has_stopped_waiting()
    }

    /// Whether `broker` has reported its epoch, and is not ahead.
    fn is_heard(&self, broker: BrokerId) -> bool {
        self.sessions.get(broker).and_then(|one| one.applied).is_some_and(|applied| applied <= self.head.epoch())
    }

    /// Whether every registered broker has reported its epoch, and none is ahead.
    #[mutation(RestoredHearsNobody => true)]
    fn has_heard_all(&self) -> bool {
        self.head.brokers().keys().all(|broker| *broker == self.me.broker || self.is_heard(*broker))
    }

    /// Whether this broker is restored, and has waited for as long as `unclean.recovery.strategy=after:MS` asks.
    fn has_stopped_waiting(&self) -> bool {
        let strategy = || TopicSettings::resolve(&std::collections::BTreeMap::new(), &self.head.layers());
        let waited = self.started.map_or(Duration::ZERO, |at| self.now.since(at));
        let is_over = |millis: u32| waited >= Duration::from_millis(millis.into());
        self.is_restored() && matches!(strategy().unclean_recovery, UncleanRecovery::After(millis) if is_over(millis))
    }
}
