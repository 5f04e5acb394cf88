//! Holds back the answers to acks=1 after an absence, until a majority has confirmed the leader (rule R29).
//!
//! An *absence* is a time in which the other voters may not have heard this broker. They may have elected a successor
//! meanwhile, or be about to. A probe would not show the latter, since a voter answers probes until it has voted. So
//! the leader acknowledges only committed records, until it has committed one that it appended a session timeout after
//! the absence. That needs no message of its own, and costs an idle partition nothing.

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::Leader;
use crate::state::State;

/// A leader's progress in confirming its leadership.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Absences {
    /// The end of the latest absence after which a majority has confirmed the leader.
    confirmed: Instant,
    /// The end of a later absence, and the offset of the record whose commit confirms the leader.
    awaited: Option<(Instant, Offset)>,
}

impl Leader {
    pub(super) fn confirm_after_absence(&mut self, now: Instant, state: &State) {
        let absent_at = state.absent_at;
        if absent_at <= self.absences.confirmed || now < elections_ended_at(state) {
            return;
        }
        let earlier = self.absences.awaited.filter(|(at, _)| *at == absent_at);
        let offset = earlier.map_or_else(|| state.log.end(), |(_, offset)| offset);
        self.absences.awaited = Some((absent_at, offset));
        if self.commit > Some(offset) {
            self.absences = Absences { confirmed: absent_at, awaited: None };
        }
    }

    /// The offset that acknowledgements without a majority must not pass, if there is one.
    #[mutation(AcknowledgeAfterAbsence => None)]
    pub(crate) fn unconfirmed_limit(&self, state: &State) -> Option<Offset> {
        (self.absences.confirmed < state.absent_at).then(|| self.commit.unwrap_or(0))
    }
}

/// The time by which an election that the absence has caused has reached a majority.
#[mutation(ConfirmDuringElection => state.absent_at)]
fn elections_ended_at(state: &State) -> Instant {
    state.absent_at.after(state.settings().session_timeout + 2 * state.majority_time())
}
