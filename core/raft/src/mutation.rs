//! Mutations: deliberate violations of the replication rules, used to prove that the tests catch them.
//!
//! `#[mutation(NAME => value)]` marks a function that enforces a rule. While the mutation `NAME` is enabled, the
//! function returns `value` instead, which breaks the rule.

/// A deliberately broken rule. The rule numbers refer to `docs/design/replication.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// R1: the follower adds the leader's epoch to its log before it has fetched the records that precede that epoch.
    AdoptEpochBeforeLog,
    /// R1: votes are granted to candidates with shorter logs.
    VoteForAnyPosition,
    /// R2: log comparisons in elections ignore epochs that have an epoch marker but no records yet.
    VoteWithoutEpochMarkers,
    /// R3: a vote is sent before it is durable.
    VoteBeforeWrite,
    /// R3: a replica votes a second time in the same epoch.
    VoteTwice,
    /// R3: a configuration is in force before it is durable.
    ConfigureBeforeWrite,
    /// R4: the leader counts acknowledgements of an earlier epoch.
    CountEarlierEpoch,
    /// R4: a replica acknowledges the start of an epoch before its epoch marker is durable.
    CountEpochMarkerBeforeWrite,
    /// R4: records are acknowledged before they are flushed.
    CountBeforeFlush,
    /// R5: a follower accepts a stale fetch response, meant for an earlier log position.
    TakeStaleAnswer,
    /// R6: the leader checks a fetch for divergence before it checks whether the needed records are deleted.
    DivergeBeforeReset,
    /// R6: the leader makes a follower truncate its log below its log start.
    TruncateBelowStart,
    /// R7: a truncation leaves the epochs of the removed records in the epoch cache.
    TruncationKeepsEpochs,
    /// R7: a follower truncates to the leader's end offset of their last common epoch, even if that epoch ends earlier
    /// in the follower's log.
    TruncateToLeadersEnd,
    /// R8: records are appended before a truncation is durable.
    AppendBeforeTruncation,
    /// R8: the host appends records before the epoch markers of their epoch and all earlier epochs are durable.
    AppendBeforeEpochMarkers,
    /// R8: a truncation made by log recovery at startup is not written to the write-ahead log.
    ForgetRecoveryTruncation,
    /// R25: a follower that lacks a response of its stream does not ask for a new one.
    IgnoreGap,
    /// R25: each response of a stream that was given up makes the follower ask for another one.
    RestartForOldStream,
    /// R25: a leader streams to a follower that confirms nothing.
    StreamWithoutWindow,
    /// R25: a leader does not tell a silent follower how far it has streamed.
    KeepEndOfStream,
    /// R25: a leader answers a fetch whose records are on their way.
    AnswerBehindStream,
    /// R25: a replica that is not in sync gets one response for each round trip.
    FetchBacklog,
    /// R25: the stream to a removed replica, or to one on a replaced disk, keeps its memory.
    StreamToLostReplica,
    /// R26: the commit never waits for a replica that keeps pace.
    OutrunNewcomer,
    /// R26: the commit also waits for a replica that hangs.
    PauseForAnyReplica,
    /// R26: one pause of the commit follows the other.
    PauseWithoutRest,
    /// V2: timers ignore the measured round trips and flushes.
    FixedTimers,
    /// V2: a leader whose disk hangs resigns although all disks are slow.
    ResignWithoutSuccessor,
    /// V3: a follower that trails the others stays in sync.
    KeepStraggler,
    /// V3: writes wait for a follower that stands still until it is a straggler.
    WaitForOverdue,
    /// V3: one long stall makes a follower a straggler.
    StallMakesStraggler,
    /// R29: a leader answers acks=1 by itself right after an absence.
    AcknowledgeAfterAbsence,
    /// R29: a leader gives the answers that it has held back when it is deposed.
    AcknowledgeWhenDeposed,
    /// R29: the first commit after an absence confirms the leader, although an election may be under way.
    ConfirmDuringElection,
    /// R10: the time in which the leader has stood still counts as a follower's lag.
    BlameFollowerForAbsence,
    /// V4: a straggler leaves the in-sync set although too few replicas remain.
    DropNeededStraggler,
    /// V6: a drained broker keeps leading.
    LeadDegraded,
    /// V6: a drained leader that can neither commit nor hand over keeps leading.
    LeadWithoutCommit,
    /// V6: both replicas of a pair with a witness keep their partitions when their link is cut.
    SplitPair,
    /// R9: the high watermark does not wait for the majority.
    PassMajority,
    /// R9: the high watermark does not wait for `min.insync.replicas` copies.
    PassCopies,
    /// R9: the high watermark does not wait for the in-sync replicas.
    PassInSync,
    /// R10: a leader accepts records with acks=all while too few replicas are in sync.
    AdmitBelowMinimum,
    /// R10: a new leader starts as the only in-sync replica, instead of counting the reachable data voters as in sync
    /// at first.
    NoProvisional,
    /// R10: a replica stays in sync although it has not acknowledged the new leader's epoch in time.
    KeepProvisional,
    /// R10: a replica joins the in-sync replicas before it holds all committed records.
    JoinBehind,
    /// R10: a replica stays in sync after its session has ended.
    KeepSilentInSync,
    /// R10: a replica stays in sync however long it is behind.
    KeepLagging,
    /// R10: a replica that is recovering stays in sync.
    KeepRecovering,
    /// R11: a replica that may have lost records does not say so in its vote, so the vote counts like any other.
    CleanVoteWhileRecovering,
    /// R11: the leader counts acknowledgements of a recovering replica.
    CountRecovering,
    /// R11: the recovering flag is not persisted at startup.
    ForgetRecovering,
    /// R12: a replica counts as recovered as soon as it reaches the leader's high watermark.
    RecoverToHighWatermark,
    /// R12: acknowledgements of an earlier incarnation still count.
    CountOldIncarnation,
    /// R13: a majority elects a leader although too many of its voters may have lost acknowledged records.
    UncleanMajority,
    /// R13: a unanimous election does not clear the recovering flag of the replicas that voted in it.
    UnanimousRecoversNone,
    /// R13: an unclean recovery needs the vote of the witness (a voter without records), not only of all data voters.
    UnanimousAsksWitness,
    /// R13: a unanimous election takes place although the topic requires a manual unclean recovery.
    AskNoOperator,
    /// R13: a unanimous election also clears the recovering flag of a voter that has restarted after casting its vote.
    UnanimousRecoversLater,
    /// R13: a leader does not resign although it can commit nothing, because too many voters are recovering.
    StayUncommittable,
    /// R14: the leader sends offsets to the witness (a voter without records) before the in-sync replicas hold them.
    WitnessAtOnce,
    /// R14: the leader sends earlier epochs to the witness before the in-sync replicas acknowledge the current one.
    WitnessEarlierEpochs,
    /// R14: a replica joins the in-sync replicas although the witness is ahead of it.
    JoinBehindWitness,
    /// R15: a forced configuration does not skip ahead in epochs, so it may reuse an epoch of the lost voters.
    MeetLostEpochs,
    /// R15: a replica starts an election in an epoch that is reserved for a forced configuration, although it has not
    /// received that configuration.
    MeetForcedEpochs,
    /// R15: a replica that is not a member learns how far the log is committed.
    SendCommitToOutsiders,
    /// R15: votes are granted to candidates with an older configuration.
    VoteForOldConfiguration,
    /// R15: the members change before a majority has persisted the current configuration.
    ChangeBeforeConfiguration,
    /// R15: the members change before a majority has acknowledged the start of the leader's epoch.
    ChangeBeforeEpoch,
    /// R15: the members change before the present voters hold all committed records.
    ChangeBeforeCommit,
    /// R15: a voter is removed although no majority of the remaining ones is reachable.
    LeaveUnreachableMajority,
    /// R15: the members change while a live voter is recovering.
    ChangeWhileRecovering,
    /// R15: a replica asks for votes although it is not a voter in its own configuration.
    CampaignOutside,
    /// R15: the leader counts acknowledgements that a replica sent before it became a member.
    CountBeforeJoining,
    /// R15: a new leader counts the acknowledgements of a learner that may not know yet that it is a learner.
    TrustLearners,
    /// R15: a learner becomes a voter before it has caught up with the committed records.
    PromoteBehind,
    /// R15: a replica joins the in-sync set before it knows that it is a voter.
    JoinUnaware,
    /// R15: a witness applies fetch responses meant for the data replica that will replace it.
    LearnAsWitness,
    /// R16: a replica grants pre-votes although its leader is alive.
    PreVoteAgainstLeader,
    /// R16: the election timeout does not grow after elections without a winner.
    NoTimeout,
    /// R16: after granting a vote, all voters wait equally long before they start an election of their own.
    WaitAlike,
    /// R13: in an unclean recovery, a majority elects a leader without waiting for the other voters, which may hold
    /// more records.
    GiveUpAtOnce,
    /// R16: the voters of a new partition do not wait for its preferred leader.
    HurryFirstElection,
    /// R16: a candidate does not ask for pre-votes.
    NoPreVote,
    /// R17: a leader that cannot reach a majority does not resign.
    NoCheckQuorum,
    /// R17: a leader does not step down when it sees a later epoch.
    IgnoreLaterEpoch,
    /// R17: a replica that does not lead, or is inactive, leaves fetches unanswered.
    IgnoreFetch,
    /// R17: a follower stays with a leader that answers "not leader".
    DoubtRefusal,
    /// R17: a leader sends `BeginEpoch` only once, and does not repeat it to members that do not fetch.
    AnnounceOnce,
    /// R17: a replica does not answer an outdated `BeginEpoch`, so the old leader is not told that its epoch is over.
    IgnoreBegin,
    /// R18: a leader hands over before its successor has caught up.
    TransferEarly,
    /// R18: a leader still accepts records during a leadership transfer.
    AppendWhileHandingOver,
    /// R18: a leader hands over to a replica that has asked not to lead.
    TransferToIneligible,
    /// R19: a leader reports its latest offset before the start of its epoch is committed.
    ReportLatestEarly,
    /// R20: a replica accepts messages addressed to another data directory of its broker.
    IgnoreDirectory,
    /// R21: a follower raises its log start offset, and fetches again before the new offset is durable.
    FetchBeforeStart,
    /// R21: DeleteRecords is answered before a majority of the voters has deleted the records.
    DeletedByFew,
    /// R21: DeleteRecords is answered before every in-sync replica has deleted the records.
    DeletedBeforeInSync,
    /// R21: a leader does not raise its log start offset to a higher one that a follower reports.
    LeadUndeleted,
    /// R21: a leader adopts the log start offset of a follower even if that follower's log has diverged.
    FollowOtherDeletions,
    /// R21: a new leader reports its latest offset before it and a majority have applied the earlier deletions.
    LatestBeforeDeletions,
    /// R22: a restored replica recovers from a leader that no other voter has confirmed.
    RecoverFromDeposedLeader,
    /// R22: the voters of a configuration that no majority knows yet confirm a leader.
    ConfirmByNewVoters,
    /// A probe that began before a request confirms the leader for it (rule C4).
    TrustEarlierProbe,
    /// A recovering voter's answer to a probe counts (rule C4).
    ProbeCountsRecovering,
    /// R22: a recovering witness that lacks the leader's configuration confirms the leader as an intact voter.
    NewcomerIsIntact,
    /// R23: a follower resets its log without checking whether it differs from the leader's.
    ResetUncompared,
    /// R23: a removed replica retires before a leader has checked its log.
    RetireUnchecked,
    /// R24: two epochs of one number count as the same, whatever their nonces.
    IgnoreEpochNonce,
    /// R24: a leader counts the acknowledgements of a follower that is in a twin of its epoch.
    CountTwinEpoch,
    /// Compaction K9: a follower keeps its log although the leader has removed tombstones that it lacks.
    KeepLogAfterAbsence,
    /// Compaction K9: a follower continues the copy of a compacted log under another leader.
    CopyAcrossLeaders,
    /// Compaction K9: a follower continues the copy of a compacted log after the leader has removed more tombstones.
    CopyAcrossRemovals,
    /// Compaction K9: a follower appends a delayed fetch response that belongs to an earlier copy of the log.
    TakeEarlierCopy,
    /// Compaction K9: a leader removes tombstones that a reachable member has yet to fetch.
    RemoveAheadOfMembers,
    /// Compaction K9: a leader with corrupt records makes a follower drop its log.
    ResetWhileCorrupt,
    /// Compaction K13: a follower truncates the compacted part of its log, and keeps the rest.
    TruncateCompacted,
    /// A recovery elects a partial copy of a compacted log (compaction K13).
    ElectPartialCopy,
    /// Compaction K13: a follower keeps a log that was compacted in favour of records that are lost.
    KeepCompactedLog,
    /// Compaction K9: a partial copy goes on although the leader has removed tombstones that it needs.
    ResumeAnyCopy,
    /// Compaction K9: a partial copy goes on although a recovery has replaced the records that it relies on.
    ResumeAfterRecovery,
    /// Compaction K9: replicas remove tombstones while a member that they cannot reach is copying the log.
    RemoveDuringCopy,
    /// Compaction K9: tombstones stay for ever for a member that gets no further.
    AwaitForEver,
}

impl Mutation {
    /// All mutations.
    pub const ALL: &'static [Self] = &[
        Self::AdoptEpochBeforeLog,
        Self::VoteForAnyPosition,
        Self::VoteWithoutEpochMarkers,
        Self::VoteBeforeWrite,
        Self::VoteTwice,
        Self::ConfigureBeforeWrite,
        Self::CountEarlierEpoch,
        Self::CountEpochMarkerBeforeWrite,
        Self::CountBeforeFlush,
        Self::TakeStaleAnswer,
        Self::DivergeBeforeReset,
        Self::TruncateBelowStart,
        Self::TruncationKeepsEpochs,
        Self::TruncateToLeadersEnd,
        Self::AppendBeforeTruncation,
        Self::AppendBeforeEpochMarkers,
        Self::IgnoreGap,
        Self::RestartForOldStream,
        Self::StreamWithoutWindow,
        Self::KeepEndOfStream,
        Self::AnswerBehindStream,
        Self::FetchBacklog,
        Self::StreamToLostReplica,
        Self::OutrunNewcomer,
        Self::PauseForAnyReplica,
        Self::PauseWithoutRest,
        Self::FixedTimers,
        Self::ResignWithoutSuccessor,
        Self::KeepStraggler,
        Self::WaitForOverdue,
        Self::StallMakesStraggler,
        Self::AcknowledgeAfterAbsence,
        Self::AcknowledgeWhenDeposed,
        Self::ConfirmDuringElection,
        Self::BlameFollowerForAbsence,
        Self::DropNeededStraggler,
        Self::LeadDegraded,
        Self::LeadWithoutCommit,
        Self::SplitPair,
        Self::ForgetRecoveryTruncation,
        Self::PassMajority,
        Self::PassCopies,
        Self::PassInSync,
        Self::NoProvisional,
        Self::KeepProvisional,
        Self::JoinBehind,
        Self::AdmitBelowMinimum,
        Self::KeepSilentInSync,
        Self::KeepLagging,
        Self::KeepRecovering,
        Self::CleanVoteWhileRecovering,
        Self::CountRecovering,
        Self::ForgetRecovering,
        Self::RecoverToHighWatermark,
        Self::CountOldIncarnation,
        Self::UncleanMajority,
        Self::UnanimousRecoversNone,
        Self::UnanimousAsksWitness,
        Self::AskNoOperator,
        Self::UnanimousRecoversLater,
        Self::StayUncommittable,
        Self::WitnessAtOnce,
        Self::WitnessEarlierEpochs,
        Self::JoinBehindWitness,
        Self::MeetLostEpochs,
        Self::MeetForcedEpochs,
        Self::SendCommitToOutsiders,
        Self::VoteForOldConfiguration,
        Self::ChangeBeforeConfiguration,
        Self::ChangeBeforeEpoch,
        Self::ChangeBeforeCommit,
        Self::LeaveUnreachableMajority,
        Self::ChangeWhileRecovering,
        Self::CampaignOutside,
        Self::CountBeforeJoining,
        Self::TrustLearners,
        Self::PromoteBehind,
        Self::JoinUnaware,
        Self::LearnAsWitness,
        Self::PreVoteAgainstLeader,
        Self::NoTimeout,
        Self::WaitAlike,
        Self::GiveUpAtOnce,
        Self::HurryFirstElection,
        Self::NoPreVote,
        Self::NoCheckQuorum,
        Self::IgnoreLaterEpoch,
        Self::IgnoreFetch,
        Self::DoubtRefusal,
        Self::AnnounceOnce,
        Self::IgnoreBegin,
        Self::TransferEarly,
        Self::AppendWhileHandingOver,
        Self::TransferToIneligible,
        Self::ReportLatestEarly,
        Self::IgnoreDirectory,
        Self::FetchBeforeStart,
        Self::DeletedByFew,
        Self::DeletedBeforeInSync,
        Self::LeadUndeleted,
        Self::FollowOtherDeletions,
        Self::LatestBeforeDeletions,
        Self::RecoverFromDeposedLeader,
        Self::ConfirmByNewVoters,
        Self::TrustEarlierProbe,
        Self::ProbeCountsRecovering,
        Self::NewcomerIsIntact,
        Self::ResetUncompared,
        Self::RetireUnchecked,
        Self::IgnoreEpochNonce,
        Self::CountTwinEpoch,
        Self::KeepLogAfterAbsence,
        Self::CopyAcrossLeaders,
        Self::CopyAcrossRemovals,
        Self::TakeEarlierCopy,
        Self::RemoveAheadOfMembers,
        Self::ResetWhileCorrupt,
        Self::TruncateCompacted,
        Self::ElectPartialCopy,
        Self::KeepCompactedLog,
        Self::ResumeAnyCopy,
        Self::ResumeAfterRecovery,
        Self::RemoveDuringCopy,
        Self::AwaitForEver,
    ];
}

millrace_types::mutation_switch!(Mutation);

/// Implementations of the mutations that need more than one line of code.
#[cfg(any(test, feature = "mutations"))]
mod broken_rules {
    use crate::effect::Effect;
    use crate::identity::ReplicaKey;
    use crate::message::Envelope;
    use crate::raft::Raft;
    use crate::role::{Follower, Role};
    use crate::state::State;

    impl Raft {
        /// `AdoptEpochBeforeLog`: the follower adds the leader's epoch to its log before it has fetched the records
        /// that precede that epoch.
        pub(crate) fn follow_in_epoch_of(&mut self, leader: ReplicaKey, out: &mut Vec<Effect>) {
            let epoch = self.state.epoch();
            self.state.log.begin_epoch(epoch, 0);
            self.state.log.epochs_durable(epoch);
            let mut follower = Follower::new(leader);
            follower.fetch_or_acknowledge(&mut self.state, out);
            self.transition(Role::Follower(follower));
        }
    }

    impl State {
        /// `IgnoreDirectory`: replicas are told apart by their brokers alone.
        pub(crate) fn addressed_to_broker(&self, mut envelope: Envelope) -> Option<Envelope> {
            let sender = envelope.from.key;
            let known = self.configuration().members().find(|member| member.broker == sender.broker);
            envelope.from.key = known.unwrap_or(sender);
            (envelope.to.broker == self.key().broker).then_some(envelope)
        }
    }
}
