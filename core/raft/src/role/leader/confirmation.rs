//! Confirms the leadership before a restored replica recovers from it (rule R22).
//!
//! Such a replica has forgotten its epoch, so it may have helped to elect this leader's successor. Another voter of that
//! election does not fetch from this leader any more.
//!
//! A directory's restoration stays in its incarnation for good. So whenever one of its replicas is recovering later,
//! even after a mere power loss, it waits until other voters have confirmed the leader (R22).
//!
//! The confirmation does not cover one case. Suppose that a partition's leader was removing one of three replicas, to
//! leave itself and the broker that is later restored. The removed replica may meanwhile have been elected with a vote
//! that is now forgotten. The records that it accepted as leader are then truncated and set aside, even if the operator
//! has run `millrace restore declare`.

use millrace_mutation::mutation;
use millrace_types::{Offset, restoration_of};

use super::Leader;
use super::progress::Progress;
use crate::configuration::ConfigurationId;
use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::FetchRequest;
use crate::state::State;

/// The order in which fetches have arrived.
#[derive(Debug, Clone, Default)]
pub(super) struct Confirmation {
    fetches: u64,
    /// Whether a restored replica has appeared, so that the voters must be asked to fetch again.
    is_wanted: bool,
    /// The latest configuration that a majority of its voters has acknowledged in this epoch.
    established: Option<ConfigurationId>,
}

impl Confirmation {
    /// Numbers a fetch. `is_first` is set for the first one of its process.
    pub(super) fn fetched(&mut self, from: ReplicaInstance, request: &FetchRequest, is_first: bool) -> u64 {
        self.is_wanted |= is_first && request.recovering && restoration_of(from.incarnation) > 0;
        self.fetches += 1;
        self.fetches
    }
}

impl Leader {
    /// Makes the voters fetch again if a restored replica waits for that.
    pub(super) fn ask_for_confirmation(&mut self, state: &State, out: &mut Vec<Effect>) {
        if std::mem::take(&mut self.confirmation.is_wanted) {
            for voter in &state.configuration().voters {
                if voter.key != state.key() && state.sessions.is_up(voter.key) {
                    Self::announce_to(voter.key, state, out);
                }
            }
        }
    }

    /// Notes when a majority has acknowledged the configuration in force.
    pub(super) fn establish_configuration(&mut self, state: &State) {
        let id = Some(state.configuration().id);
        if self.confirmation.established != id && self.is_known_to_majority(state) {
            self.confirmation.established = id;
        }
    }

    /// Whether a successor needs a majority of the present voters. Otherwise the previous voters may have elected one.
    #[mutation(ConfirmByNewVoters => true)]
    fn is_established(&self, state: &State) -> bool {
        self.is_configuration_held(state)
    }

    /// Whether a majority has acknowledged the configuration in force.
    pub(crate) fn is_configuration_held(&self, state: &State) -> bool {
        self.confirmation.established == Some(state.configuration().id)
    }

    /// The commit offset for the fetch of `key`, from which it may recover.
    pub(super) fn commit_for(&self, key: ReplicaKey, request: &FetchRequest, state: &State) -> Option<Offset> {
        if request.recovering && !self.is_confirmed_for(key, state) {
            return None;
        }
        self.commit
    }

    /// Whether `key` is not restored, or enough other voters have fetched since it has appeared: all of them, or so many
    /// intact ones that every majority with `key` has one.
    #[mutation(RecoverFromDeposedLeader => true)]
    pub(super) fn is_confirmed_for(&self, key: ReplicaKey, state: &State) -> bool {
        let Some(restored) = self.progress.get(&key).filter(|known| restoration_of(known.incarnation()) > 0) else {
            return true;
        };
        let configuration = state.configuration();
        let others = || configuration.voters.iter().filter(|voter| voter.key != key && voter.key != state.key());
        let heard = || {
            let known = others().filter_map(|voter| self.progress.get(&voter.key));
            known.filter(|other| other.has_fetched_after_first_of(restored))
        };
        let is_intact = |other: &&Progress| !other.is_recovering();
        // This leader is the one more that an overlap takes.
        let needed = configuration.voters.len() - configuration.majority();
        self.is_established(state)
            && (heard().filter(is_intact).count() >= needed || heard().count() == others().count())
    }
}
