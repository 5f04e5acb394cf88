//! The invariants of liveness that have a time limit. They hold after the faults have ended.

use std::collections::BTreeMap;

use super::violation;
use crate::observed::Violation;
use crate::queue::Micros;

/// A state that may last only for a limited time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// L2: the command with this token has no answer, although all acceptors are reachable.
    Decision(u64),
    /// L3: the broker on this machine has not applied this metadata epoch.
    Epoch(usize, u64),
    /// L5: the blank broker on this machine has not joined.
    Join(usize),
    /// L5: the blank broker on this machine does not say why it waits.
    SilentJoin(usize),
    /// L6: the operation with this number has not advanced since it finished this many moves, and does not say why.
    SilentOperation(u64, u64),
    /// L7: the gossip of the broker on this machine differs from the members, although all have sessions.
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
    /// Replaces the waits by those that last at `now`, each with a description.
    ///
    /// # Errors
    /// A wait has lasted beyond its limit.
    pub fn check(&mut self, now: Micros, waits: Vec<(Wait, String)>) -> Result<(), Violation> {
        let before = std::mem::take(&mut self.0);
        for (wait, text) in waits {
            let (since, (name, limit)) = (before.get(&wait).copied().unwrap_or(now), wait.limit());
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
        let (mut waits, gossip) = (Waits::default(), || vec![(Wait::Gossip(0), "gossip differs".to_owned())]);
        assert_eq!(waits.check(0, gossip()), Ok(()));
        assert_eq!(waits.check(900_000, Vec::new()), Ok(()));
        assert_eq!(waits.check(1_500_000, gossip()), Ok(()));
        assert_eq!(waits.check(2_500_000, gossip()), Ok(()));
        assert_eq!(waits.check(2_500_001, gossip()).map_err(|broken| broken.invariant), Err("gossiped"));
    }
}
