//! The leader moves its partition's membership towards the target assignment, one change at a time.
//!
//! The target comes from the metadata log, and lists brokers with their registered directory ids. A broker whose disk
//! was wiped has a new directory id, so its replica is not a member. That replica joins as a learner and catches up.
//! Then the learner and the lost replica exchange their votes. No progress is stored: each leader
//! derives the next step by comparing the members with the target (rule R15).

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
    pub(crate) fn settle(
        &mut self,
        now: Now,
        state: &State,
        min_in_sync: usize,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<Event> {
        if !state.leads() || state.lifecycle.phase() != Phase::Running {
            self.retry_at = Instant::NEVER;
            return None;
        }
        let members = state.raft.configuration();
        let (is_reachable, has_caught_up) = (|key| state.raft.is_reachable(key), |key| state.raft.has_caught_up(key));
        let is_long_absent = |key| state.raft.is_long_absent(key, now.instant);
        let known = || MemberView {
            members,
            me: state.raft.me().key,
            min_in_sync,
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
        (self.tried, self.retry_at) = (Some(members.id), now.instant.after(RETRY));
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
        if let Some(becomes) = displaced.filter(|_| can_spare_witness(known)) {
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
            return match witness.filter(|_| last_two) {
                Some(witness) => Step::Take(Change::RemoveVoter(witness.key)),
                None => self.remove_one(leaving_data().collect(), known),
            };
        }
        let missing = || self.data().filter(|voter| !members.is_data_voter(voter.key)).map(|voter| voter.key);
        // Let only one learner catch up at a time. If the existing learners are all unreachable, a reachable replica
        // may be added beside them.
        if !members.learners.iter().any(|key| is_reachable(*key)) {
            let absent = || missing().filter(|key| !members.is_member(*key));
            let first = || absent().next().filter(|_| members.learners.is_empty());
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
        self.missing_witness(members).filter(|_| leaving.is_empty())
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
        match self.goes_before(key, leaving, known).filter(|_| can_spare_voter(known)) {
            Some(voter) => Change::RemoveVoter(voter.key),
            None => Change::AddVoter(Voter { key, role: VoterRole::Data }),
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
        own.or_else(|| leaving.iter().find(is_lost).filter(|_| is_whole)).copied()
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
mod tests {
    use super::*;
    use crate::mutation::{Mutation, assert_noticed};
    use millrace_types::{BrokerId, DirectoryId};

    fn key(broker: i32, directory: u128) -> ReplicaKey {
        ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(directory) }
    }

    fn voters(data: &[(i32, u128)], witness: Option<(i32, u128)>) -> Vec<Voter> {
        let voter = |(broker, directory), role| Voter { key: key(broker, directory), role };
        let data = data.iter().map(|one| voter(*one, VoterRole::Data));
        data.chain(witness.map(|one| voter(one, VoterRole::Witness))).collect()
    }

    /// The changes that turn the voters `from` into `to`, each with the number of voters after it.
    fn steps(from: Vec<Voter>, to: Vec<Voter>) -> Vec<(Change, usize)> {
        walk(from, to, 1, &[])
    }

    /// Like `steps`, but broker `leader` leads at first, and the brokers in `unreachable` are down.
    fn walk(from: Vec<Voter>, to: Vec<Voter>, leader: i32, unreachable: &[i32]) -> Vec<(Change, usize)> {
        walk_with(1, from, to, leader, unreachable)
    }

    fn walk_with(
        min_in_sync: usize,
        from: Vec<Voter>,
        to: Vec<Voter>,
        leader: i32,
        unreachable: &[i32],
    ) -> Vec<(Change, usize)> {
        let mut subject = Members::default();
        subject.set_target(TargetVoters { voters: to, kept_copies: 2, ..TargetVoters::default() });
        let (mut members, mut steps) = (Configuration::first(from), Vec::new());
        let mut me = members.data_voters().find(|key| key.broker == BrokerId(leader)).expect("a voter");
        let is_reachable = |key: ReplicaKey| !unreachable.contains(&key.broker.0);
        loop {
            let successors = members.data_voters().filter(|key| *key != me && is_reachable(*key)).collect();
            let known = MemberView {
                members: &members,
                me,
                min_in_sync,
                successors,
                is_reachable: &is_reachable,
                has_caught_up: &|key| is_reachable(key),
                is_long_absent: &|key| !is_reachable(key),
            };
            match subject.step(&known) {
                Step::Take(step) => {
                    assert_ne!(step, Change::RemoveVoter(me), "a leader cannot take its own vote");
                    members = members.after(step).expect("a step that applies");
                    steps.push((step, members.voters.len()));
                    assert!(steps.len() < 20, "{steps:?}");
                }
                Step::HandOver(to) => me = to,
                Step::Wait => {
                    assert!(!unreachable.is_empty(), "no replica to wait for: {steps:?}");
                    return steps;
                }
                Step::None => break,
            }
        }
        let sorted = |mut voters: Vec<Voter>| {
            voters.sort_unstable();
            voters
        };
        assert_eq!(sorted(members.voters), sorted(subject.target.voters));
        assert!(members.learners.is_empty());
        steps
    }

    /// Formats the steps by broker id: `+l4` and `-l4` add and remove a learner, `+4` and `-4` a voter.
    fn shown(steps: &[(Change, usize)]) -> String {
        let one = |(step, _): &(Change, usize)| match step {
            Change::AddLearner(key) => format!("+l{}", key.broker),
            Change::RemoveLearner(key) => format!("-l{}", key.broker),
            Change::AddVoter(voter) => format!("+{}", voter.key.broker),
            Change::RemoveVoter(key) => format!("-{}", key.broker),
        };
        steps.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    fn on(brokers: &[i32]) -> Vec<Voter> {
        voters(&brokers.iter().map(|id| (*id, 1)).collect::<Vec<_>>(), None)
    }

    #[test]
    fn one_replica_after_the_other_and_the_leader_last() {
        let moved = walk(on(&[1, 2, 3]), on(&[4, 5, 6]), 1, &[]);
        assert_eq!(shown(&moved), "+l4 +4 -3 +l5 +5 -2 +l6 +6 -1");
        assert!(moved.iter().all(|(_, voters)| (3..=4).contains(voters)));
        assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[2, 3, 4]), 2, &[])), "+l4 +4 -1");
        assert_eq!(shown(&walk(on(&[1]), on(&[2]), 1, &[])), "+l2 +2 -1");
        assert_eq!(shown(&walk(on(&[1]), on(&[3, 1, 2]), 1, &[])), "+l3 +3 +l2 +2");
        assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[3]), 1, &[])), "-2 -1");
    }

    #[test]
    fn an_unreachable_voter_keeps_its_vote_until_another_has_one_and_delays_no_other_replica() {
        assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[1, 2, 4]), 1, &[3])), "+l4 +4 -3");
        assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[4, 5, 6]), 1, &[4])), "+l5 +5 -3 +l6 +6 -2 +l4");
    }

    #[test]
    fn a_witness_gets_a_replica_as_a_learner_and_another_takes_its_place() {
        let from = voters(&[(1, 1), (2, 1)], Some((3, 1)));
        let to = voters(&[(1, 1), (3, 1)], Some((4, 1)));
        assert_eq!(shown(&walk(from, to, 1, &[])), "-3 +l3 +3 -2 +4");
    }

    #[test]
    fn a_witness_keeps_its_vote_while_the_majority_needs_it() {
        let moved = |to: &[i32], down: &[i32]| shown(&walk(voters(&[(1, 1), (2, 1)], Some((3, 1))), on(to), 1, down));
        assert_eq!(moved(&[1, 2, 3], &[]), "-3 +l3 +3");
        assert_eq!(moved(&[1, 2, 3], &[2]), "", "a replica that stays is awaited");
        assert_eq!(moved(&[1, 3], &[2]), "-2 -3 +l3 +3");
        assert_eq!(moved(&[1, 3, 4], &[2]), "+l4 +4 -3 +l3 +3 -2", "another broker copies first");
        assert_eq!(moved(&[3, 4], &[2]), "+l4 +4 -3 -2 +l3 +3 -1");
        assert_eq!(moved(&[1, 4], &[2, 4]), "+l4", "the lost replica is not in the way");
    }

    #[test]
    fn no_replica_is_left_alone_with_a_witness() {
        let from = || voters(&[(1, 1), (2, 1)], Some((3, 1)));
        assert_eq!(shown(&walk(from(), on(&[1]), 1, &[])), "-3 -2");
        assert_eq!(shown(&walk(from(), on(&[1]), 1, &[2])), "-2 -3", "without 2 the witness is needed for a majority");
    }

    #[test]
    fn a_new_directory_replaces_the_lost_one() {
        let new = Voter { key: key(3, 9), role: VoterRole::Data };
        assert_eq!(
            steps(voters(&[(1, 1), (2, 2), (3, 3)], None), voters(&[(1, 1), (2, 2), (3, 9)], None)),
            [(Change::AddLearner(new.key), 3), (Change::RemoveVoter(key(3, 3)), 2), (Change::AddVoter(new), 3)]
        );
    }

    #[test]
    fn the_data_voters_never_fall_below_the_minimum_of_copies() {
        let exchange = |minimum, old: &[(i32, u128)], new: &[(i32, u128)], witness| {
            shown(&walk_with(minimum, voters(old, witness), voters(new, witness), 1, &[]))
        };
        let (old, new) = ([(1, 1), (2, 1), (3, 1)], [(1, 1), (2, 9), (3, 1)]);
        assert_eq!(exchange(2, &old, &new, None), "+l2 -2 +2");
        assert_eq!(exchange(3, &old, &new, None), "+l2 +2 -2");
        assert_eq!(exchange(2, &old[..2], &new[..2], Some((3, 1))), "+l2 +2 -2");
    }

    #[test]
    fn a_replaced_directory_loses_its_vote_before_an_unreachable_replica() {
        let from = voters(&[(1, 1), (2, 1), (3, 1)], None);
        let to = voters(&[(1, 1), (3, 9), (4, 1)], None);
        assert_eq!(shown(&walk(from, to, 1, &[2, 3])), "+l4 -3 +4 +l3", "2 may come back with all its records");
    }

    #[test]
    fn there_are_never_two_witnesses_and_never_two_steps_in_one() {
        let witness = Voter { key: key(3, 9), role: VoterRole::Witness };
        assert_eq!(
            steps(voters(&[(1, 1), (2, 2)], Some((3, 3))), voters(&[(1, 1), (2, 2)], Some((3, 9)))),
            [(Change::RemoveVoter(key(3, 3)), 2), (Change::AddVoter(witness), 3)]
        );
        let several = steps(voters(&[(1, 1), (2, 2), (3, 3)], None), voters(&[(1, 7), (2, 8), (3, 3)], None));
        assert_eq!(several.len(), 6);
    }

    #[test]
    fn a_learner_outside_the_target_goes_first() {
        let mut subject = Members::default();
        let mut members = Configuration::first(on(&[1]));
        let step = |subject: &Members, members: &Configuration| {
            let (is_reachable, has_caught_up) = (&|_| true, &|_| false);
            subject.step(&MemberView {
                members,
                me: key(1, 1),
                min_in_sync: 1,
                successors: Vec::new(),
                is_reachable,
                has_caught_up,
                is_long_absent: &|_| false,
            })
        };
        assert_eq!(step(&subject, &members), Step::None, "the target is not known");
        subject.set_target(on(&[1]).into());
        members.learners.push(key(2, 1));
        assert_eq!(step(&subject, &members), Step::Take(Change::RemoveLearner(key(2, 1))));
        subject.set_target(on(&[1, 2]).into());
        assert_eq!(step(&subject, &members), Step::Wait, "it has not caught up");
    }

    #[test]
    fn a_broken_rule_of_members_is_noticed() {
        assert_noticed(
            "a_broken_rule_of_members_is_noticed",
            &[
                (Mutation::KeepStrayLearner, a_learner_outside_the_target_goes_first),
                (Mutation::VacateEarly, a_learner_outside_the_target_goes_first),
                (Mutation::GrowFirst, a_new_directory_replaces_the_lost_one),
                (
                    Mutation::UnreachableFirst,
                    an_unreachable_voter_keeps_its_vote_until_another_has_one_and_delays_no_other_replica,
                ),
                (Mutation::DipBelowMinimum, the_data_voters_never_fall_below_the_minimum_of_copies),
                (Mutation::TwoWitnesses, there_are_never_two_witnesses_and_never_two_steps_in_one),
            ],
        );
    }
}
