//! Lets an operator force a new configuration after a majority of the voters is permanently lost (rule R15). The
//! replica checks the request against its own state, and answers when the configuration is durable.
//!
//! The replica cannot verify that the other voters are lost, and trusts the operator on that. It checks only that an
//! ordinary election has had enough time, and that the request names every reachable data voter. Because of the second
//! check, two brokers that reach each other cannot be forced into separate configurations. Of the named voters, the one
//! with the most complete log wins the election (`docs/design/membership.md#forced-configurations`).
//!
//! The order goes to a broker with a surviving replica, which answers when the new configuration is durable. The broker
//! refuses an order
//!
//! - without `accept_loss`,
//! - if it has no running replica of the partition that is a voter with records,
//! - if the partition has had a reachable leader in the last 10 s, since an election may still succeed,
//! - that names a broker whose replica is not a voter with records, or omits the broker that receives the order,
//! - that omits a reachable replica with records. So brokers that reach each other force the same configuration.
//!
//! There is one exception to the rule that only voters can be named. A partition's only replica may be wiped during its
//! move, while all the new replicas are still learners. No voter is left then. A broker recognizes this case in the
//! metadata, where the wiped broker has another directory id than the assignment. It then accepts an order that names
//! the replicas of the move's target, with the records that they have copied so far.
//!
//! A reachable majority of the voters is no reason to refuse a forced configuration, because such a majority may never
//! elect a leader. For example, a witness denies its vote if it remembers a longer log than the surviving replica has.

use std::collections::BTreeSet;

use millrace_raft::{Configuration, ConfigurationId, Event, ReplicaKey, Voter, VoterRole};
use millrace_types::{BrokerId, Instant, Now};

use crate::event::{FORCE_TIMEOUT, ForceRefusal, ForceResult, ReplicaEffect, TargetVoters};
use crate::lifecycle::Phase;
use crate::state::State;

/// Tracks the pending request to force a configuration, and whether a new request would be allowed.
#[derive(Debug, Default)]
pub(crate) struct Force {
    /// The token of the pending request, and the generation number of the forced configuration that is being persisted.
    asked: Option<(u64, u32)>,
    /// The time since which this replica has had no reachable leader.
    leaderless_since: Option<Instant>,
    /// Whether the operator was told, in this time without a leader, that the replica is a partial copy.
    has_warned: bool,
}

impl Force {
    /// Validates an operator's request to make `voters` the only voters, and returns the event to pass to Raft. If the
    /// request is refused, pushes the refusal onto `out` and returns `None`.
    pub(crate) fn request(
        &mut self,
        now: Now,
        token: u64,
        voters: &[BrokerId],
        target: &TargetVoters,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        self.note_leader(now, state);
        match self.next_configuration(now, voters, target, state) {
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

    /// Checks the request, and builds the forced configuration. Its generation number is higher than any that this
    /// replica has seen, so it supersedes all earlier configurations.
    fn next_configuration(
        &self,
        now: Now,
        voters: &[BrokerId],
        target: &TargetVoters,
        state: &State,
    ) -> Result<Configuration, ForceRefusal> {
        let raft = &state.raft;
        let present = raft.configuration();
        let me = raft.me().key;
        let named: BTreeSet<BrokerId> = voters.iter().copied().collect();
        let takes_part = state.lifecycle.phase() == Phase::Running && !state.log.stored().is_poisoned();
        let eligible = eligible(present, me, target);
        if !takes_part || eligible.iter().all(|voter| voter.key != me) {
            return Err(ForceRefusal::NotHere);
        }
        if self.asked.is_some() {
            return Err(ForceRefusal::UnderWay);
        }
        if let Some(since) = self.leaderless_since {
            let leaderless = now.instant.since(since);
            if leaderless < FORCE_TIMEOUT {
                return Err(ForceRefusal::Recent(leaderless));
            }
        } else if let Some(leader) = raft.leader() {
            return Err(ForceRefusal::Led(leader.broker));
        }
        if let Some(unknown) = named.iter().find(|broker| eligible.iter().all(|voter| voter.key.broker != **broker)) {
            return Err(ForceRefusal::Unknown(*unknown));
        }
        if !named.contains(&me.broker) {
            return Err(ForceRefusal::NotNamed(me.broker));
        }
        let mut left_out = eligible.iter().map(|voter| voter.key).filter(|voter| !named.contains(&voter.broker));
        if let Some(reachable) = left_out.find(|voter| raft.is_reachable(*voter)) {
            return Err(ForceRefusal::LeftOut(reachable.broker));
        }
        let id = ConfigurationId { generation: raft.newest_generation() + 1, epoch: 0, version: 1 };
        let voters = eligible.into_iter().filter(|voter| named.contains(&voter.key.broker)).collect();
        Ok(Configuration { id, voters, learners: Vec::new(), cut: present.cut })
    }

    /// Called when `configuration` takes effect. Answers the pending request if `configuration` has the generation that
    /// the request forced, or a later generation.
    pub(crate) fn configured(&mut self, configuration: &Configuration, state: &State, out: &mut Vec<ReplicaEffect>) {
        let generation = configuration.id.generation;
        let Some((token, _)) = self.asked.take_if(|(_, asked)| generation >= *asked) else { return };
        let log = state.log.stored();
        let forced = ForceResult {
            generation,
            voters: configuration.voters.iter().map(|voter| voter.key.broker).collect(),
            log_start: log.log_start(),
            high_watermark: state.high_watermark(),
            log_end: log.log_end(),
            log_epoch: state.raft.status().position.epoch,
        };
        out.push(ReplicaEffect::Forced { token, result: Ok(forced) });
    }

    /// Tracks how long the partition has had no reachable leader. Refuses the pending request if the replica has failed
    /// or is stopping, since the configuration can then no longer be persisted.
    pub(crate) fn follow(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) {
        self.note_leader(now, state);
        let is_stuck = self.leaderless_since.is_some_and(|since| since.after(FORCE_TIMEOUT) <= now.instant)
            && state.raft.withholds_partial_copy();
        if !std::mem::replace(&mut self.has_warned, is_stuck) && is_stuck {
            tracing::error!(
                partition = %state.partition(),
                "this replica is a partial copy of a compacted log, and does not lead. If no complete replica returns, \
                 stop this broker and force the partition onto the others, or set unclean.recovery.strategy=after:0"
            );
        }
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

/// The replicas that an order at `me` may make voters: the data voters. If an only replica is lost before its move has
/// given `me` a vote, the replicas of the target join them, with the records that they have copied.
fn eligible(present: &Configuration, me: ReplicaKey, target: &TargetVoters) -> Vec<Voter> {
    let is_data = |voter: &&Voter| voter.role == VoterRole::Data;
    let may_join = target.is_source_lost && !present.is_data_voter(me);
    let joining: Vec<Voter> =
        if may_join { target.voters.iter().filter(is_data).copied().collect() } else { Vec::new() };
    let is_other = |voter: &&Voter| joining.iter().all(|one| one.key.broker != voter.key.broker);
    present.voters.iter().filter(is_data).filter(is_other).chain(&joining).copied().collect()
}
