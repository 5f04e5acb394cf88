//! Confirms that the leader had no successor when a request arrived (rule C4, Raft thesis 6.4).

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::Leader;
use super::progress::Progress;
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::message::{Message, Probe};
use crate::state::State;

/// The probes of one epoch, which are numbered from 1. Invariant: `confirmed <= sent <= confirmed + 1`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Probes {
    sent: u64,
    confirmed: u64,
    is_wanted: bool,
    /// When an unconfirmed probe is sent again, since messages end with their session.
    send_at: Instant,
}

impl Probes {
    /// The number of the first probe that begins after now.
    #[mutation(TrustEarlierProbe => self.confirmed + 1)]
    pub(crate) fn next(&self) -> u64 {
        self.sent + 1
    }

    pub(crate) const fn confirmed(&self) -> u64 {
        self.confirmed
    }

    pub(super) const fn deadline(&self) -> Instant {
        if self.confirmed < self.sent { self.send_at } else { Instant::NEVER }
    }
}

impl Leader {
    pub(crate) const fn probes(&self) -> &Probes {
        &self.probes
    }

    pub(crate) const fn want_probe(&mut self) {
        self.probes.is_wanted = true;
    }

    pub(crate) fn on_probe_answer(&mut self, from: ReplicaKey, number: u64) {
        if number == self.probes.sent
            && let Some(progress) = self.progress.get_mut(&from)
        {
            progress.set_probed(number);
        }
    }

    /// Counts the answers to the current probe, and begins the next one if it is wanted.
    pub(super) fn probe(&mut self, now: Instant, state: &State, out: &mut Vec<Effect>) {
        // Before the first commit, too few voters have fetched for their answers to count.
        while (self.probes.is_wanted || self.probes.confirmed < self.probes.sent) && self.commit.is_some() {
            if self.probes.confirmed == self.probes.sent {
                self.probes = Probes { sent: self.probes.sent + 1, is_wanted: false, send_at: now, ..self.probes };
            }
            let number = self.probes.sent;
            let members = state.configuration();
            let has_answered = |key: &ReplicaKey| {
                *key == state.key() || self.progress.get(key).is_some_and(|one| one.probed() == number && counts(one))
            };
            let voters = members.voters.iter().map(|voter| voter.key);
            if voters.clone().filter(has_answered).count() < members.majority() {
                if self.probes.send_at <= now {
                    let probe = Probe { epoch: state.epoch(), number, is_answer: false };
                    for key in voters.filter(|key| !has_answered(key)) {
                        state.send(key, Message::Probe(probe), out);
                    }
                    self.probes.send_at = now.after(state.settings().answer_timeout() / 4);
                }
                return;
            }
            self.probes.confirmed = number;
        }
    }
}

/// A voter that has not recovered may have forgotten a later epoch (rule R22).
#[mutation(ProbeCountsRecovering => true)]
fn counts(voter: &Progress) -> bool {
    voter.matched().is_some()
}
