//! Announces the leader to the members (KIP-595 BeginQuorumEpoch, rule R17).

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::Leader;
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::message::{BeginEpoch, Message};
use crate::state::{State, restraint};

impl Leader {
    /// Sends `BeginEpoch` to members that are not fetching: right after the election, and again whenever a member has
    /// not fetched for a while. The pause grows while no member fetches.
    pub(super) fn announce(&mut self, now: Instant, state: &State, out: &mut Vec<Effect>) {
        let is_due = self.announce_at <= now;
        let is_absent = |key: &ReplicaKey| self.progress.get(key).is_none_or(|progress| progress.waiting().is_none());
        let absent = || state.configuration().members().filter(|key| *key != state.key()).filter(is_absent);
        let has_absent = absent().any(|key| state.sessions.is_up(key));
        if is_due {
            let has_fetched = |key| self.progress.get(&key).is_some_and(|progress| progress.has_fetched());
            for key in absent().filter(|key| !has_fetched(*key)) {
                Self::announce_to(key, state, out);
                self.send_end_of_stream(key, state, out);
            }
            for (_, progress) in self.progress.iter_mut() {
                progress.expect_fetch();
            }
            self.unanswered = self.unanswered.saturating_add(1);
        }
        let planned = if is_due { Instant::NEVER } else { self.announce_at };
        let pause = state.settings().answer_timeout() * restraint(self.unanswered);
        self.announce_at = next_announcement(now, planned, has_absent, pause);
    }

    pub(crate) fn announce_to(key: ReplicaKey, state: &State, out: &mut Vec<Effect>) {
        state.send(key, Message::BeginEpoch(BeginEpoch { epoch: state.epoch() }), out);
    }
}

/// Returns the time of the next `BeginEpoch` announcement: `planned` if set, otherwise after the `pause`.
///
/// Returns `NEVER` if `has_absent` is false, meaning that every reachable member has a fetch pending at the leader.
#[mutation(AnnounceOnce => Instant::NEVER)]
fn next_announcement(now: Instant, planned: Instant, has_absent: bool, pause: Duration) -> Instant {
    if !has_absent {
        return Instant::NEVER;
    }
    if planned == Instant::NEVER { now.after(pause) } else { planned }
}
