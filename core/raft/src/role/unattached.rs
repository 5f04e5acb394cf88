//! The unattached role: the replica knows no reachable leader. It waits for one, and asks for votes after a delay.

use millrace_types::Instant;

use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::message::Message;
use crate::state::State;

/// The state of an unattached replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unattached {
    /// The leader of the current epoch, if it is known but unreachable.
    leader: Option<ReplicaKey>,
    /// The time at which the replica starts an election, provided that `may_campaign` still allows it.
    campaign_at: Option<Instant>,
}

impl Unattached {
    /// Creates the state of a replica that waits until `leader`, if known, is reachable or the election delay expires.
    pub(crate) const fn waiting_for(leader: Option<ReplicaKey>) -> Self {
        Self { leader, campaign_at: None }
    }

    /// Like [`Unattached::waiting_for`], but with the election scheduled for `campaign_at`.
    pub(crate) const fn waiting_until(campaign_at: Instant, leader: Option<ReplicaKey>) -> Self {
        Self { leader, campaign_at: Some(campaign_at) }
    }

    pub(crate) fn waits_for(&self, leader: ReplicaKey) -> bool {
        self.leader == Some(leader)
    }

    pub(crate) const fn wait_for(&mut self, leader: ReplicaKey) {
        self.leader = Some(leader);
    }

    /// Forgets a leader that no longer leads.
    pub(crate) fn forget(&mut self, leader: ReplicaKey) {
        self.leader = self.leader.filter(|known| *known != leader);
    }

    pub(crate) const fn campaign_at(&mut self, at: Instant) {
        self.campaign_at = Some(at);
    }

    /// Postpones an election that is due without a limit, or makes one that is so postponed due again.
    pub(crate) fn hold(&mut self, holds: bool, now: Instant) {
        let Some(at) = &mut self.campaign_at else { return };
        if holds && *at <= now {
            *at = Instant::NEVER;
        } else if !holds && *at == Instant::NEVER {
            *at = now;
        }
    }

    /// Restarts the election delay if it would end after `latest`, unless the host holds the election back.
    pub(super) fn limit_wait(&mut self, latest: Instant) {
        self.campaign_at.take_if(|at| latest < *at && *at != Instant::NEVER);
    }

    /// Restarts the election delay.
    pub(crate) const fn restart_wait(&mut self) {
        self.campaign_at = None;
    }

    /// Runs the election timer while this replica is eligible. Returns whether it is time to start an election.
    pub(crate) fn run_election_timer(&mut self, now: Instant, state: &mut State, out: &mut Vec<Effect>) -> bool {
        if !state.may_campaign() {
            self.campaign_at = None;
            state.election.end_leaderless();
            return false;
        }
        state.election.begin_leaderless(now);
        let delay = state.election_delay();
        let is_new = self.campaign_at.is_none();
        let campaign_at = *self.campaign_at.get_or_insert_with(|| now.after(delay));
        if campaign_at > now && is_new {
            call_first_to_lead(state, out);
        }
        campaign_at <= now
    }

    pub(crate) fn deadline(&self, state: &State) -> Instant {
        match self.campaign_at {
            Some(at) if state.may_campaign() => at,
            Some(_) | None => Instant::NEVER,
        }
    }
}

/// Prompts the preferred leader of a new partition to ask this replica for its vote again, by sending it a pre-vote
/// request.
///
/// The preferred leader's first request may have arrived before this replica was created, and was then lost.
fn call_first_to_lead(state: &State, out: &mut Vec<Effect>) {
    if let Some(first) = state.first_to_lead().filter(|first| state.is_reachable(*first)) {
        state.send(first, Message::Vote(state.vote_request(true, None)), out);
    }
}
