//! The leader moves its partition's membership towards the target assignment, one change at a time.
//!
//! The target comes from the metadata log, and lists brokers with their registered directory ids. A broker whose disk
//! was wiped has a new directory id, so its replica is not a member. That replica joins as a learner and catches up.
//! Then the learner and the lost replica exchange their votes. No progress is stored: each leader
//! derives the next step by comparing the members with the target (rule R15).
//!
//! The steps are:
//!
//! 1. A learner outside the target is removed. For example, a leader with stale metadata may have added a replica on a
//!    data directory that has since been replaced.
//! 2. Missing replicas become learners, one at a time. An unreachable learner does not hold up the others.
//! 3. A learner that has caught up becomes a voter. If it replaces a voter whose disk was replaced, that old voter is
//!    removed first, since it can never come back. But the learner is promoted first if the removal would leave fewer
//!    voters with data than `min.insync.replicas`. The leader would otherwise acknowledge records with fewer copies.
//!    Until the old voter is then removed, it enlarges the majority: of three voters that have become four, all three
//!    live ones are needed.
//! 4. When there is one voter more than the target has, a voter outside the target is removed. If the leader is outside
//!    the target, it is removed last, after it has handed its leadership over.
//! 5. The new witness gets its vote after the old one has lost it, since a partition has only one.
//!
//! After the loss of a leader, voters campaign in the order in which they joined the configuration. So a broker with a
//! new disk campaigns last, even if it is the preferred leader.
//!
//! A move can put a replica on the broker of the partition's witness:
//!
//! - The witness first loses its vote, and the replica begins as a learner. The old witness may still be running when
//!   it receives the configuration that lists its broker as a replica with records. It then stops acknowledging
//!   offsets. Otherwise the leader could take those for the new replica's, and promote a replica that lacks the
//!   records.
//! - The witness must stay a voter while it is needed for a majority, as when one of two replicas is down. The move's
//!   other new replicas then join first. If there are none, the leader waits until a replica that is to leave has been
//!   unreachable for `replica.lag.time.max.ms`. It removes that replica from the voters, and then the witness.
//! - Such a move can leave a single voter for a time, so three precautions hold until it ends. The removed replica
//!   keeps its log, records need as many copies as before the move, and each record is flushed before it is
//!   acknowledged.
//! - A broker that may hold records of the partition never becomes its witness. If no other is free, the partition has
//!   none until the move has ended (J17).

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::{Change, Configuration, ConfigurationId, Event, ReplicaKey, Voter, VoterRole};
use millrace_storage::LogConfig;
use millrace_types::{Instant, Now};

use crate::event::{ReplicaEffect, TargetVoters};
use crate::lifecycle::Phase;
use crate::state::State;

/// The interval for retrying a membership change, and for repeating the report that the target is reached.
const RETRY: Duration = Duration::from_millis(500);

/// The target voters, and the retry state of the current membership change.
#[derive(Debug)]
pub(crate) struct Members {
    target: TargetVoters,
    /// The id of the configuration at the leader's last attempt to change the members. If the configuration has not
    /// changed since, the next attempt waits until `retry_at`.
    tried: Option<ConfigurationId>,
    /// When to retry the membership change.
    retry_at: Instant,
    /// The topic's `flush.messages`, while a move overrides it.
    topic_flush_messages: Option<u64>,
}

/// The next step that brings the membership closer to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The members already match the target.
    None,
    /// A learner has to catch up first.
    Wait,
    /// A change of the members.
    Take(Change),
    /// The leader cannot remove itself as a voter, so it must transfer leadership first.
    HandOver(ReplicaKey),
}

/// The leader's view of the members, used to choose the next membership change.
struct MemberView<'a> {
    members: &'a Configuration,
    me: ReplicaKey,
    /// `min.insync.replicas`.
    min_in_sync: usize,
    /// In-sync replicas that could lead.
    successors: Vec<ReplicaKey>,
    is_reachable: &'a dyn Fn(ReplicaKey) -> bool,
    has_caught_up: &'a dyn Fn(ReplicaKey) -> bool,
    is_long_absent: &'a dyn Fn(ReplicaKey) -> bool,
}

impl Default for Members {
    fn default() -> Self {
        Self { target: TargetVoters::default(), tried: None, retry_at: Instant::NEVER, topic_flush_messages: None }
    }
}

impl Members {
    pub(crate) fn set_target(&mut self, target: TargetVoters) {
        if self.target != target {
            *self = Self { target, topic_flush_messages: self.topic_flush_messages, ..Self::default() };
        }
    }

    pub(crate) const fn target(&self) -> &TargetVoters {
        &self.target
    }

    /// The least cap of `min.insync.replicas` on the way to the target.
    #[mutation(AcknowledgeAloneInMove => 0)]
    pub(crate) fn kept_copies(&self) -> u8 {
        self.target.kept_copies
    }

    /// Returns the log's settings for the target, given those of the topic.
    ///
    /// A move to the witness's broker can leave one voter, which no election could give its lost records back. So it
    /// flushes before each acknowledgement, and R15 removes no voter until all committed records are flushed.
    #[mutation(CacheAloneInMove => of_topic)]
    pub(crate) fn log_config(&mut self, of_topic: LogConfig) -> LogConfig {
        self.topic_flush_messages = (self.target.kept_copies > 0).then_some(of_topic.flush_messages);
        if self.topic_flush_messages.is_some() { LogConfig { flush_messages: 1, ..of_topic } } else { of_topic }
    }

    /// Returns the topic's settings, given those of the log.
    pub(crate) fn topic_config(&self, of_log: &LogConfig) -> LogConfig {
        LogConfig { flush_messages: self.topic_flush_messages.unwrap_or(of_log.flush_messages), ..of_log.clone() }
    }

    /// When to retry the membership change.
    pub(crate) const fn deadline(&self) -> Instant {
        self.retry_at
    }

    /// Returns the Raft event for the next step towards the target, or `None` if this replica does not lead or no step
    /// is possible now. Pushes `TargetReached` once the members match the target of a reassignment.
    pub(crate) fn next_change(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) -> Option<Event> {
        if !state.leads() || state.lifecycle.phase() != Phase::Running {
            self.retry_at = Instant::NEVER;
            return None;
        }
        let members = state.raft.configuration();
        let is_reachable = |key| state.raft.is_reachable(key);
        let has_caught_up = |key| state.raft.has_caught_up(key);
        let is_long_absent = |key| state.raft.is_long_absent(key, now.instant);
        let known = || MemberView {
            members,
            me: state.raft.me().key,
            min_in_sync: state.replication.min_in_sync,
            successors: state.raft.successors(),
            is_reachable: &is_reachable,
            has_caught_up: &has_caught_up,
            is_long_absent: &is_long_absent,
        };
        let is_settled = members.learners.is_empty() && members.voters == self.target.voters;
        let step = if is_settled { Step::None } else { self.step(&known()) };
        if step == Step::None && self.target.epoch.is_none() {
            self.retry_at = Instant::NEVER;
            return None;
        }
        if step == Step::Wait || state.raft.change_blocked().is_some() {
            // A blocked membership change is usually retried when a message arrives. The timer covers the other cases.
            if self.retry_at <= now.instant || self.retry_at == Instant::NEVER {
                self.retry_at = now.instant.after(RETRY);
            }
            return None;
        }
        if self.tried == Some(members.id) && self.retry_at > now.instant && !state.raft.is_pause_reached() {
            return None;
        }
        self.tried = Some(members.id);
        self.retry_at = now.instant.after(RETRY);
        tracing::debug!(partition = %state.partition(), ?step, "membership change step");
        match step {
            Step::Take(change) => Some(Event::Change(change)),
            Step::HandOver(to) => Some(Event::Transfer { to }),
            Step::None => {
                let voters = members.voters.iter().map(|voter| (voter.key.broker, voter.key.directory)).collect();
                out.extend(self.target.epoch.map(|epoch| ReplicaEffect::TargetReached { epoch, voters }));
                None
            }
            Step::Wait => None,
        }
    }

    /// The data voters of the target.
    fn data(&self) -> impl Iterator<Item = Voter> + '_ {
        self.target.voters.iter().copied().filter(|voter| voter.role == VoterRole::Data)
    }

    /// Chooses the next membership change. Replicas join one at a time, each as a learner first. The number of voters
    /// never exceeds that of the target by more than one.
    fn step(&self, known: &MemberView<'_>) -> Step {
        let MemberView { members, is_reachable, .. } = known;
        if self.target.voters.is_empty() {
            return Step::None;
        }
        if let Some(stray) = self.stray_learner(members) {
            return Step::Take(Change::RemoveLearner(stray));
        }
        let displaced = self.data().find(|voter| members.is_witness(voter.key));
        if let Some(becomes) = displaced
            && can_spare_witness(known)
        {
            // The target turns the witness (a voter without records) into a data replica. That replica starts with an
            // empty log and must catch up as a learner, so remove the witness from the voters first.
            return Step::Take(Change::RemoveVoter(becomes.key));
        }
        let mut leaving: Vec<Voter> =
            members.voters.iter().filter(|voter| !self.target.voters.contains(voter)).copied().collect();
        // A voter whose data directory was replaced never comes back, so remove it before one that is only unreachable.
        leaving.sort_by_key(|voter| !self.is_replaced(voter));
        if let Some(key) = ready_learner(known) {
            return Step::Take(self.promote(key, &leaving, known));
        }
        let leaving_data = || leaving.iter().copied().filter(|voter| voter.role == VoterRole::Data);
        if members.data_voters().count() > self.data().count() && leaving_data().next().is_some() {
            // Avoid being left with one data replica and a witness (a voter without records). An election would need
            // both votes, and after a power loss the witness may be ahead of the replica and refuse to vote for it. So
            // remove the witness before going from two data replicas to one. The exception is when one of the two is
            // unreachable: the witness is then needed for a majority, so a data replica goes first.
            let witness = leaving.iter().find(|voter| voter.role == VoterRole::Witness);
            let last_two = members.data_voters().count() == 2 && members.data_voters().all(is_reachable);
            return match witness {
                Some(witness) if last_two => Step::Take(Change::RemoveVoter(witness.key)),
                _ => self.remove_one(leaving_data().collect(), known),
            };
        }
        let missing = || self.data().filter(|voter| !members.is_data_voter(voter.key)).map(|voter| voter.key);
        // Let only one learner catch up at a time. If the existing learners are all unreachable, a reachable replica
        // may be added beside them.
        if !members.learners.iter().any(|key| is_reachable(*key)) {
            let absent = || missing().filter(|key| !members.is_member(*key));
            let first = || if members.learners.is_empty() { absent().next() } else { None };
            if let Some(next) = absent().find(|key| is_reachable(*key)).or_else(first) {
                return Step::Take(Change::AddLearner(next));
            }
            // Only the witness's broker can take a copy, and the majority needs the witness until a lost voter is out.
            let may_shrink = displaced.is_some() && self.target.kept_copies > 0;
            if let Some(lost) = leaving_data().find(|voter| may_shrink && (known.is_long_absent)(voter.key)) {
                return Step::Take(Change::RemoveVoter(lost.key));
            }
        }
        if missing().next().is_some() {
            return Step::Wait;
        }
        if let Some(witness) = self.next_witness(members, &leaving) {
            return Step::Take(Change::AddVoter(witness));
        }
        if leaving.is_empty() { Step::None } else { self.remove_one(leaving, known) }
    }

    /// Returns a learner that the target does not list as a data voter. It is removed before any other change.
    #[mutation(KeepStrayLearner => None)]
    fn stray_learner(&self, members: &Configuration) -> Option<ReplicaKey> {
        let is_meant = |learner: &ReplicaKey| self.data().any(|voter| voter.key == *learner);
        members.learners.iter().copied().find(|learner| !is_meant(learner))
    }

    /// Returns the witness (a voter without records) to add. A new witness is added only after the old one has been
    /// removed.
    #[mutation(TwoWitnesses => self.missing_witness(members))]
    fn next_witness(&self, members: &Configuration, leaving: &[Voter]) -> Option<Voter> {
        if leaving.is_empty() { self.missing_witness(members) } else { None }
    }

    fn missing_witness(&self, members: &Configuration) -> Option<Voter> {
        let witness = self.target.voters.iter().copied().find(|voter| voter.role == VoterRole::Witness);
        witness.filter(|witness| members.voter(witness.key).is_none())
    }

    /// Whether the target still has a data replica on the broker of the departing `voter`, meaning that the broker's
    /// data directory was replaced. Such a voter never comes back, unlike a voter that is merely unreachable.
    #[mutation(UnreachableFirst => true)]
    fn is_replaced(&self, voter: &Voter) -> bool {
        self.data().any(|next| next.key.broker == voter.key.broker)
    }

    /// Returns the next change towards promoting the caught-up learner `key`. `leaving` lists the voters that are not
    /// in the target.
    ///
    /// A voter whose directory was replaced is removed before the promotion, since it never votes again and only
    /// enlarges the majority. A voter that is merely unreachable may return with all its records. Such a voter is
    /// removed after the promotion. Removing it first could leave only two voters, and two voters lose their majority
    /// if one disk fails.
    fn promote(&self, key: ReplicaKey, leaving: &[Voter], known: &MemberView<'_>) -> Change {
        match self.goes_before(key, leaving, known) {
            Some(voter) if can_spare_voter(known) => Change::RemoveVoter(voter.key),
            _ => Change::AddVoter(Voter { key, role: VoterRole::Data }),
        }
    }

    /// The voter that must be removed before the learner `key` is promoted, if any.
    #[mutation(GrowFirst => None)]
    fn goes_before(&self, key: ReplicaKey, leaving: &[Voter], known: &MemberView<'_>) -> Option<Voter> {
        let is_lost = |voter: &&Voter| {
            voter.role == VoterRole::Data && self.is_replaced(voter) && !(known.is_reachable)(voter.key)
        };
        let is_whole = known.members.data_voters().count() >= self.data().count();
        let own = leaving.iter().find(|voter| voter.key.broker == key.broker && voter.key != known.me);
        if own.is_none() && is_whole { leaving.iter().find(is_lost).copied() } else { own.copied() }
    }

    /// Returns the step that removes one of the `leaving` voters, preferring an unreachable voter. If only the leader
    /// is left to remove, the step is a handover to a voter in the target.
    fn remove_one(&self, leaving: Vec<Voter>, known: &MemberView<'_>) -> Step {
        let (unreachable, reachable): (Vec<Voter>, Vec<Voter>) =
            leaving.into_iter().partition(|voter| !(known.is_reachable)(voter.key));
        let others = reachable.iter().rev().find(|voter| !must_hand_over(voter, known));
        if let Some(leaves) = unreachable.first().or(others) {
            return Step::Take(Change::RemoveVoter(leaves.key));
        }
        let stays = |key: &&ReplicaKey| self.data().any(|voter| voter.key == **key);
        known.successors.iter().find(stays).map_or(Step::Wait, |to| Step::HandOver(*to))
    }
}

/// Whether the reachable data voters are a majority without the witness.
fn can_spare_witness(known: &MemberView<'_>) -> bool {
    let reachable = known.members.data_voters().filter(|key| (known.is_reachable)(*key)).count();
    2 * reachable > known.members.data_voters().count()
}

/// Whether records need as many copies with one data voter less. The number is capped at the data voters, so the leader
/// would otherwise acknowledge records with fewer copies than `min.insync.replicas` until the promotion.
#[mutation(DipBelowMinimum => true)]
fn can_spare_voter(known: &MemberView<'_>) -> bool {
    known.members.data_voters().count() > known.min_in_sync
}

/// Returns a learner that has caught up and can be promoted to voter.
#[mutation(VacateEarly => known.members.learners.first().copied())]
fn ready_learner(known: &MemberView<'_>) -> Option<ReplicaKey> {
    known.members.learners.iter().copied().find(|key| (known.has_caught_up)(*key))
}

/// Whether `voter` is the leader, which cannot remove itself and must transfer leadership first.
#[mutation(LeaveWithoutHandingOver => false)]
fn must_hand_over(voter: &Voter, known: &MemberView<'_>) -> bool {
    voter.key == known.me
}

#[cfg(test)]
mod tests;
