//! The candidate role: the replica has begun an epoch and asks for votes (Raft 5.2).

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch, SKIPPED_EPOCHS, first_epoch, generation_of};

use super::Votes;
use crate::state::State;

/// The state of a candidate.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    votes: Votes,
    /// The deadline of the election.
    pub(super) until: Instant,
}

impl Candidate {
    /// Creates a candidate with no votes yet. Its own vote counts only once it is durable.
    pub(crate) fn new(until: Instant) -> Self {
        Self { votes: Votes::default(), until }
    }

    pub(crate) const fn votes(&self) -> &Votes {
        &self.votes
    }

    pub(crate) const fn votes_mut(&mut self) -> &mut Votes {
        &mut self.votes
    }

    /// Counts the candidate's own vote, and sets the election deadline to `until`.
    pub(crate) fn begin(&mut self, until: Instant, state: &State) {
        self.votes.grant_own(state);
        self.until = until;
    }

    pub(crate) fn is_over(&self, now: Instant, state: &State) -> bool {
        self.until <= now || state.is_ineligible()
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.until
    }
}

impl State {
    /// Returns the epoch for a new election, normally the current epoch plus one.
    ///
    /// After an operator has forced a configuration, the result skips all epochs that the lost voters may have used. If
    /// an epoch were reused, two logs could hold different records in it and nobody would notice (rule R15).
    #[mutation(MeetLostEpochs => self.epoch().saturating_add(1))]
    pub(crate) fn next_epoch(&self) -> LeaderEpoch {
        self.epoch().saturating_add(1).max(first_epoch(self.configuration().id.generation))
    }

    /// Returns the epoch for an election that may lose committed records. The last epochs of a generation stay free for
    /// ordinary elections.
    pub(crate) fn epoch_after_loss(&self) -> LeaderEpoch {
        let next = self.next_epoch();
        let step = LeaderEpoch::try_from(SKIPPED_EPOCHS).unwrap_or(0);
        let has_room = generation_of(next.saturating_add(64 * step)) == generation_of(next);
        if self.settings().marks_losses && has_room { next.saturating_add(step) } else { next }
    }

    /// Whether the next epoch is still in the range of epochs reserved for the generation of this replica's
    /// configuration.
    ///
    /// An epoch beyond that range means that an operator has forced a newer configuration, which this replica has not
    /// received yet. The replica starts no election until that configuration arrives. Otherwise the old and the new
    /// voters could each elect a leader in the same epoch (rule R15).
    #[mutation(MeetForcedEpochs => true)]
    pub(crate) fn has_epochs_left(&self) -> bool {
        let next_generation = self.configuration().id.generation.saturating_add(1);
        self.epoch().saturating_add(1) < first_epoch(next_generation)
    }

    /// The newest configuration generation that this replica knows of. Each generation has its own range of epochs, so
    /// the current epoch can reveal a generation whose configuration has not arrived yet.
    pub(crate) fn newest_generation(&self) -> u32 {
        let seen = generation_of(self.epoch());
        self.configuration().id.generation.max(seen)
    }
}
