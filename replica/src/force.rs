//! Lets an operator force a new configuration after a majority of the voters is permanently lost (rule R15). The
//! replica checks the request against its own state, and answers when the configuration is durable.
//!
//! No check can prove that the other replicas are lost: the operator states that. The replica checks two things. Enough
//! time for an ordinary election must have passed, and every reachable replica with records must be among the voters.
//! So two brokers that reach each other force the same configuration when both are asked, and the one with more of the
//! remaining records leads (`docs/internals/membership.md`).

use std::collections::BTreeSet;

use millrace_raft::{Configuration, ConfigurationId, Event, Voter};
use millrace_types::{BrokerId, Instant, Now};

use crate::event::{FORCE_PATIENCE, ForceRefusal, Forced, ReplicaEffect};
use crate::lifecycle::Phase;
use crate::state::State;

/// Tracks the pending request to force a configuration, and whether a new request would be allowed.
#[derive(Debug, Default)]
pub(crate) struct Force {
    /// The token of the pending request, and the generation that is being persisted for it.
    asked: Option<(u64, u32)>,
    /// The time since which this replica has had no reachable leader.
    leaderless_since: Option<Instant>,
}

impl Force {
    /// Validates an operator's request to make `voters` the only voters. Returns the Raft event for it, or refuses the
    /// request.
    pub(crate) fn request(
        &mut self,
        now: Now,
        token: u64,
        voters: &[BrokerId],
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        self.note_leader(now, state);
        match self.next_configuration(now, voters, state) {
            Ok(configuration) => {
                self.asked = Some((token, configuration.id.generation));
                Some(Event::Force(configuration))
            }
            Err(refusal) => {
                out.push(ReplicaEffect::Forced { token, result: Err(refusal) });
                None
            }
        }
    }

    /// Builds the forced configuration, which begins a new generation.
    fn next_configuration(&self, now: Now, voters: &[BrokerId], state: &State) -> Result<Configuration, ForceRefusal> {
        let raft = &state.raft;
        let present = raft.configuration();
        let me = raft.me().key;
        let named: BTreeSet<BrokerId> = voters.iter().copied().collect();
        let takes_part = state.lifecycle.phase() == Phase::Running && !state.log.stored().is_poisoned();
        if !takes_part || !present.is_data_voter(me) {
            return Err(ForceRefusal::NotHere);
        }
        if self.asked.is_some() {
            return Err(ForceRefusal::UnderWay);
        }
        if let Some(since) = self.leaderless_since {
            let leaderless = now.instant.since(since);
            if leaderless < FORCE_PATIENCE {
                return Err(ForceRefusal::Recent(leaderless));
            }
        } else if let Some(leader) = raft.leader() {
            return Err(ForceRefusal::Led(leader.broker));
        }
        if let Some(unknown) = named.iter().find(|broker| present.data_voters().all(|voter| voter.broker != **broker)) {
            return Err(ForceRefusal::Unknown(*unknown));
        }
        if !named.contains(&me.broker) {
            return Err(ForceRefusal::NotNamed(me.broker));
        }
        let mut left_out = present.data_voters().filter(|voter| !named.contains(&voter.broker));
        if let Some(reachable) = left_out.find(|voter| raft.is_reachable(*voter)) {
            return Err(ForceRefusal::LeftOut(reachable.broker));
        }
        let stays = |voter: &&Voter| named.contains(&voter.key.broker) && present.is_data_voter(voter.key);
        let id = ConfigurationId { generation: raft.newest_generation() + 1, epoch: 0, version: 1 };
        let voters = present.voters.iter().filter(stays).copied().collect();
        Ok(Configuration { id, voters, learners: Vec::new() })
    }

    /// Called when a configuration takes effect. Answers the pending force request if this is the configuration it
    /// asked for.
    pub(crate) fn configured(&mut self, configuration: &Configuration, state: &State, out: &mut Vec<ReplicaEffect>) {
        let generation = configuration.id.generation;
        let Some((token, _)) = self.asked.take_if(|(_, asked)| generation >= *asked) else { return };
        let log = state.log.stored();
        let forced = Forced {
            generation,
            voters: configuration.voters.iter().map(|voter| voter.key.broker).collect(),
            log_start: log.log_start(),
            high_watermark: state.high_watermark(),
            log_end: log.log_end(),
            log_epoch: state.raft.status().position.epoch,
        };
        out.push(ReplicaEffect::Forced { token, result: Ok(forced) });
    }

    /// Tracks since when the partition has no reachable leader. Refuses a request whose configuration cannot become
    /// durable any more.
    pub(crate) fn settle(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) {
        self.note_leader(now, state);
        if state.lifecycle.phase() != Phase::Running
            && let Some((token, _)) = self.asked.take()
        {
            out.push(ReplicaEffect::Forced { token, result: Err(ForceRefusal::NotHere) });
        }
    }

    fn note_leader(&mut self, now: Now, state: &State) {
        let has_leader = state.raft.leader().is_some_and(|leader| state.raft.is_reachable(leader));
        self.leaderless_since = if has_leader { None } else { Some(self.leaderless_since.unwrap_or(now.instant)) };
    }
}
