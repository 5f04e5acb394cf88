//! The invariants that tests and debug builds check after each step, beside those of `violation.rs`.

use crate::raft::Raft;
use crate::role::{Leader, Role};
use crate::settings::AckPolicy;

/// A violated invariant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Violation(pub &'static str);

fn holds(formula: bool, name: &'static str) -> Result<(), Violation> {
    if formula { Ok(()) } else { Err(Violation(name)) }
}

impl Raft {
    /// Checks all invariants. This costs about as much as one call of `step`.
    ///
    /// # Errors
    /// Returns the first invariant that is violated.
    pub fn check(&self) -> Result<(), Violation> {
        if let Some(violation) = self.violation() {
            return Err(Violation(violation.invariant.formula()));
        }
        let log = &self.state.log;
        let epochs = self.state.log.epochs();
        holds(log.start() <= log.high_watermark(), "log start <= high watermark")?;
        holds(epochs.is_ordered(), "e1 < e2 => start(e1) <= start(e2)")?;
        holds(epochs.starts().all(|known| known.start <= log.end()), "an epoch begins at or below the log end")?;
        let held = self.state.acknowledged();
        holds(held.epoch <= epochs.latest() && held.offset <= log.end(), "acknowledged <= position")?;
        let votes_for_itself = self.state.election.voted_for() == Some(self.state.key());
        match &self.role {
            Role::Unattached(_) => Ok(()),
            Role::Follower(follower) => holds(follower.leader() != self.state.key(), "no replica follows itself"),
            Role::Prospective(_) => holds(!self.state.is_busy(), "no pre-vote is asked for while the log changes"),
            Role::Candidate(_) => {
                holds(votes_for_itself, "a candidate votes for itself")?;
                holds(!self.state.is_witness(), "a witness never campaigns")
            }
            Role::Leader(leader) => {
                holds(votes_for_itself, "a leader has voted for itself")?;
                self.check_leader(leader)
            }
            Role::Resigned(_) => holds(votes_for_itself, "a resigned leader has voted for itself"),
        }
    }

    fn check_leader(&self, leader: &Leader) -> Result<(), Violation> {
        let state = &self.state;
        let log = &self.state.log;
        let start = leader.start();
        let commit = leader.commit();
        holds(log.epochs().latest() == state.epoch(), "a leader's last epoch is its own")?;
        holds(log.epochs().start_of(state.epoch()) == Some(start), "its epoch begins where its log ended")?;
        holds(!state.is_witness() && !state.is_recovering(), "a leader holds the log")?;
        holds(!log.is_changing(), "a leader's log is only appended to")?;
        holds(log.high_watermark() <= commit.unwrap_or(start).max(start), "high watermark <= commit")?;
        holds(commit.is_none_or(|commit| commit >= start), "commit >= start of the epoch")?;
        holds(leader.in_sync().contains(state.key()), "a leader is in sync")?;
        let followers = leader.progress();
        let is_counted = followers.values().any(|progress| progress.is_recovering() && progress.matched().is_some());
        holds(!is_counted, "acknowledgements of a recovering replica are not counted")?;
        let has_both = followers.values().any(|progress| progress.stream().is_some() && progress.waiting().is_some());
        holds(!has_both, "no fetch waits behind a stream")?;
        for key in leader.in_sync().full().filter(|key| *key != state.key()) {
            let is_whole = followers.get(&key).is_some_and(|progress| !progress.is_recovering());
            holds(is_whole, "an in-sync replica has lost nothing")?;
            let holds_all = leader.match_of(key, state).is_none_or(|matched| matched >= log.high_watermark());
            let is_needed = state.settings().ack_policy == AckPolicy::InSync;
            holds(holds_all || !is_needed, "an in-sync replica holds what is acknowledged")?;
        }
        Ok(())
    }
}
