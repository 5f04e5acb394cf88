//! Liveness invariants with a time limit: once the faults have ended, none of the states in `Wait` may last for long.

use std::collections::BTreeMap;

use super::violation;
use crate::observed::Violation;
use crate::queue::Micros;

/// A state that may last only for a limited time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// The metadata command with this token has no answer, although all voters of the metadata log are reachable
    /// (liveness rule L2).
    Decision(u64),
    /// The broker on this machine has not applied this metadata epoch (L3).
    Epoch(usize, u64),
    /// The new broker on this machine has not joined the cluster (L5).
    Join(usize),
    /// The new broker on this machine has not joined, and reports no reason for the delay (L5).
    SilentJoin(usize),
    /// An operation makes no progress and reports no reason (L6). The fields are the operation's number and the number
    /// of reassignments that it has finished.
    SilentOperation(u64, u64),
    /// Gossip tells the broker on this machine that a member is not alive, although all members are connected (L7).
    Gossip(usize),
}

impl Wait {
    /// The name of the invariant, and the time limit.
    const fn limit(self) -> (&'static str, Micros) {
        match self {
            Self::Decision(_) => ("decided", 2_000_000),
            Self::Epoch(..) => ("applied", 10_000_000),
            Self::Join(_) => ("joined", 60_000_000),
            Self::SilentJoin(_) => ("joined", 15_000_000),
            Self::SilentOperation(..) => ("ended", 30_000_000),
            Self::Gossip(_) => ("gossiped", 1_000_000),
        }
    }
}

/// The time since which each wait has lasted.
#[derive(Debug, Default)]
pub struct Waits(BTreeMap<Wait, Micros>);

impl Waits {
    /// Takes all `waits` that are in progress at `now`, each with a description. A wait that is missing from the list
    /// has ended, and is forgotten.
    ///
    /// # Errors
    /// A wait has lasted beyond its limit.
    pub fn check(&mut self, now: Micros, waits: Vec<(Wait, String)>) -> Result<(), Violation> {
        let before = std::mem::take(&mut self.0);
        for (wait, text) in waits {
            let since = before.get(&wait).copied().unwrap_or(now);
            let (name, limit) = wait.limit();
            if now - since > limit {
                return violation(name, format!("for {} ms after the faults, {text}", limit / 1_000));
            }
            self.0.insert(wait, since);
        }
        Ok(())
    }

    /// The epoch that the broker on machine `at` has yet to apply, if it was behind at the last check.
    #[must_use]
    pub fn epoch_of(&self, at: usize) -> Option<u64> {
        self.0.keys().find_map(|wait| match wait {
            Wait::Epoch(machine, epoch) if *machine == at => Some(*epoch),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_wait_beyond_its_limit_is_a_violation() {
        let mut waits = Waits::default();
        let gossip = || vec![(Wait::Gossip(0), "gossip differs".to_owned())];
        assert_eq!(waits.check(0, gossip()), Ok(()));
        assert_eq!(waits.check(900_000, Vec::new()), Ok(()));
        assert_eq!(waits.check(1_500_000, gossip()), Ok(()));
        assert_eq!(waits.check(2_500_000, gossip()), Ok(()));
        assert_eq!(waits.check(2_500_001, gossip()).map_err(|broken| broken.invariant), Err("gossiped"));
    }
}
