//! Enables each mutation in turn. A seeded run or a golden script must detect it.

use millrace_raft::mutation::Mutation;
use millrace_support::skip;

use crate::golden;
use crate::plan::Profile;
use crate::seeds;

/// The maximum number of seeds to try before a mutation counts as undetected.
const SEEDS: u64 = 2_000;

/// The test that detects a broken rule.
enum Finder {
    /// At least one seed of this profile fails.
    Seeds(Profile),
    /// The output of this golden script changes.
    Script(&'static str),
    /// A story in `src/tests/` fails.
    Story,
}

use Finder::{Script, Seeds, Story};
use Mutation as M;

/// Every mutation, and the test that detects it.
const TABLE: &[(Mutation, Finder)] = &[
    (M::AdoptEpochBeforeLog, Seeds(Profile::Storm)),
    (M::VoteForAnyPosition, Seeds(Profile::Storm)),
    (M::VoteWithoutEpochMarkers, Seeds(Profile::Figure8)),
    (M::VoteBeforeWrite, Seeds(Profile::Crashes)),
    (M::VoteTwice, Seeds(Profile::Storm)),
    (M::ConfigureBeforeWrite, Seeds(Profile::Members)),
    (M::CountEarlierEpoch, Seeds(Profile::Storm)),
    (M::CountEpochMarkerBeforeWrite, Script("raft_5_4_2_commit")),
    (M::CountBeforeFlush, Seeds(Profile::Crashes)),
    (M::TakeStaleAnswer, Seeds(Profile::Storm)),
    (M::DivergeBeforeReset, Script("kip_595_reset_trimmed")),
    (M::TruncateBelowStart, Script("force_trimmed")),
    (M::TruncationKeepsEpochs, Seeds(Profile::Storm)),
    (M::TruncateToLeadersEnd, Seeds(Profile::Storm)),
    (M::AppendBeforeTruncation, Script("hole_03_truncation")),
    (M::AppendBeforeEpochMarkers, Script("hole_03_markers")),
    (M::ForgetRecoveryTruncation, Script("hole_03_recovery_truncation")),
    (M::IgnoreGap, Story),
    (M::RestartForOldStream, Story),
    (M::StreamWithoutWindow, Story),
    (M::KeepEndOfStream, Story),
    (M::AnswerBehindStream, Story),
    (M::FetchBacklog, Story),
    (M::StreamToLostReplica, Story),
    (M::OutrunNewcomer, Story),
    (M::PauseForAnyReplica, Story),
    (M::PauseWithoutRest, Story),
    (M::FixedTimers, Story),
    (M::ResignWithoutSuccessor, Story),
    (M::KeepStraggler, Story),
    (M::WaitForOverdue, Story),
    (M::StallMakesStraggler, Story),
    (M::AcknowledgeAfterAbsence, Story),
    (M::AcknowledgeWhenDeposed, Story),
    (M::ConfirmDuringElection, Story),
    (M::BlameFollowerForAbsence, Story),
    (M::DropNeededStraggler, Story),
    (M::LeadDegraded, Story),
    (M::LeadWithoutCommit, Story),
    (M::SplitPair, Story),
    (M::PassMajority, Seeds(Profile::Storm)),
    (M::PassCopies, Seeds(Profile::Mixed)),
    (M::PassInSync, Seeds(Profile::Mixed)),
    (M::NoProvisional, Script("hole_10_provisional")),
    (M::KeepProvisional, Script("hole_10_provisional")),
    (M::JoinBehind, Seeds(Profile::Mixed)),
    (M::AdmitBelowMinimum, Script("kip_966_min_isr")),
    (M::KeepSilentInSync, Script("kip_966_min_isr")),
    (M::KeepLagging, Script("kip_966_min_isr")),
    (M::KeepRecovering, Script("hole_10_recovering")),
    (M::CleanVoteWhileRecovering, Seeds(Profile::PageCache)),
    (M::CountRecovering, Seeds(Profile::PageCache)),
    (M::ForgetRecovering, Seeds(Profile::PageCache)),
    (M::RecoverToHighWatermark, Script("hole_06_recovery_target")),
    (M::CountOldIncarnation, Seeds(Profile::PageCache)),
    (M::UncleanMajority, Seeds(Profile::PageCache)),
    (M::UnanimousRecoversNone, Seeds(Profile::PageCache)),
    (M::UnanimousAsksWitness, Script("hole_07_witness")),
    (M::AskNoOperator, Script("hole_07_manual")),
    (M::GiveUpAtOnce, Script("hole_07_after")),
    (M::UnanimousRecoversLater, Script("hole_07_later_loss")),
    (M::StayUncommittable, Seeds(Profile::PageCache)),
    (M::WitnessAtOnce, Seeds(Profile::Witness)),
    (M::WitnessEarlierEpochs, Script("hole_09_epochs")),
    (M::JoinBehindWitness, Seeds(Profile::Witness)),
    (M::MeetLostEpochs, Script("force_epochs")),
    (M::MeetForcedEpochs, Script("force_epochs_met")),
    (M::SendCommitToOutsiders, Script("raft_6_outsider")),
    (M::VoteForOldConfiguration, Script("raft_6_old_configuration")),
    (M::ChangeBeforeConfiguration, Seeds(Profile::Members)),
    (M::ChangeBeforeEpoch, Seeds(Profile::Members)),
    (M::ChangeBeforeCommit, Script("raft_6_commit")),
    (M::ChangeWhileRecovering, Script("raft_6_recovering")),
    (M::CampaignOutside, Script("raft_6_outside")),
    (M::CountBeforeJoining, Script("raft_6_rejoin")),
    (M::LeaveUnreachableMajority, Script("raft_6_silent")),
    (M::TrustLearners, Script("raft_6_witness_unaware")),
    (M::PromoteBehind, Script("raft_6_rejoin")),
    (M::JoinUnaware, Script("raft_6_rejoin")),
    (M::LearnAsWitness, Script("raft_6_witness_learns")),
    (M::PreVoteAgainstLeader, Script("kip_996_pre_vote")),
    (M::NoTimeout, Script("raft_5_2_patience")),
    (M::WaitAlike, Script("raft_5_2_voters")),
    (M::HurryFirstElection, Script("raft_5_2_first")),
    (M::NoPreVote, Script("kip_996_pre_vote")),
    (M::NoCheckQuorum, Script("thesis_6_2_check_quorum")),
    (M::IgnoreLaterEpoch, Script("raft_5_1_terms")),
    (M::IgnoreFetch, Script("hole_12_former_leader")),
    (M::DoubtRefusal, Script("hole_12_former_leader")),
    (M::AnnounceOnce, Script("kip_595_begin_epoch")),
    (M::IgnoreBegin, Script("raft_5_1_terms")),
    (M::TransferEarly, Script("thesis_3_10_transfer")),
    (M::AppendWhileHandingOver, Script("thesis_3_10_transfer")),
    (M::TransferToIneligible, Script("thesis_3_10_transfer")),
    (M::ReportLatestEarly, Seeds(Profile::Storm)),
    (M::IgnoreDirectory, Seeds(Profile::Wipe)),
    (M::FetchBeforeStart, Seeds(Profile::Retention)),
    (M::DeletedByFew, Seeds(Profile::Retention)),
    (M::DeletedBeforeInSync, Seeds(Profile::Retention)),
    (M::LeadUndeleted, Script("kip_107_deletions")),
    (M::FollowOtherDeletions, Script("force_trimmed")),
    (M::LatestBeforeDeletions, Story),
    (M::RecoverFromDeposedLeader, Script("restored_deposed_leader")),
    (M::ConfirmByNewVoters, Script("restored_new_voter")),
    (M::NewcomerIsIntact, Script("restored_witness")),
    (M::ResetUncompared, Story),
    (M::RetireUnchecked, Story),
    (M::IgnoreEpochNonce, Story),
    (M::CountTwinEpoch, Story),
    (M::KeepLogAfterAbsence, Story),
    (M::CopyAcrossLeaders, Story),
    (M::CopyAcrossRemovals, Story),
    (M::TakeEarlierCopy, Story),
    (M::RemoveAheadOfMembers, Story),
    (M::ResetWhileCorrupt, Story),
    (M::TruncateCompacted, Story),
    (M::ElectPartialCopy, Story),
    (M::KeepCompactedLog, Story),
    (M::ResumeAnyCopy, Story),
    (M::ResumeAfterRecovery, Story),
    (M::RemoveDuringCopy, Story),
    (M::AwaitForEver, Story),
    (M::TrustEarlierProbe, Story),
    (M::ProbeCountsRecovering, Story),
];

fn script(name: &str) -> String {
    let mut scripts = golden::scripts().into_iter();
    scripts.find(|(path, _)| path.file_stem().unwrap() == name).expect("the script is there").1
}

fn script_differs(mutation: Mutation, name: &str) -> bool {
    let written = script(name);
    let ran = std::panic::catch_unwind(|| golden::run(&written, Some(mutation)));
    ran.map_or(true, |ran| ran != written)
}

fn seed_fails(mutation: Mutation, profile: Profile, seed: u64) -> Option<String> {
    let ran = std::panic::catch_unwind(|| seeds::run(seed, Some(profile), Some(mutation)));
    match ran {
        Ok(world) => world.violation.map(|violation| violation.invariant.to_owned()),
        Err(_) => Some("panic".to_owned()),
    }
}

#[test]
fn every_mutation_has_a_finder() {
    for mutation in Mutation::ALL {
        assert_eq!(TABLE.iter().filter(|row| row.0 == *mutation).count(), 1, "{mutation:?}");
    }
    assert_eq!(TABLE.len(), Mutation::ALL.len());
}

#[test]
fn scripts_notice_their_mutations() {
    for (mutation, finder) in TABLE {
        if let Script(name) = finder {
            assert!(script_differs(*mutation, name), "{name} does not notice {mutation:?}");
            println!("noticed {mutation:?}: script {name}");
        }
    }
}

/// Takes minutes in a debug build: `cargo test --release -p millrace-raft --test cluster -- --ignored`.
#[test]
#[ignore = "takes minutes"]
fn seeds_notice_their_mutations() {
    std::panic::set_hook(Box::new(|_| {}));
    let only = crate::setting("MILLRACE_MUTATION");
    let mut missed = Vec::new();
    for (mutation, finder) in TABLE {
        let Seeds(profile) = finder else { continue };
        if only.as_ref().is_some_and(|only| *only != format!("{mutation:?}")) {
            continue;
        }
        match (0..SEEDS).find_map(|seed| Some((seed, seed_fails(*mutation, *profile, seed)?))) {
            Some((seed, by)) => println!("noticed {mutation:?}: {profile:?} seed {seed} by {by}"),
            None => missed.push(*mutation),
        }
    }
    let _ = std::panic::take_hook();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// A debugging tool: prints the trace of the script or seed that detects one mutation. Select them with, for example,
/// `MILLRACE_MUTATION=VoteTwice MILLRACE_SEEDS=7`.
#[test]
#[ignore = "a tool"]
fn print_trace() {
    let Some(name) = crate::setting("MILLRACE_MUTATION") else { return skip("MILLRACE_MUTATION is not set") };
    let (mutation, finder) = TABLE.iter().find(|row| format!("{:?}", row.0) == name).expect("a mutation");
    let profile = match finder {
        Seeds(profile) => profile,
        Story => panic!("run `cargo test -p millrace-raft --lib`"),
        Script(name) => panic!("{}", golden::run(&script(name), Some(*mutation))),
    };
    let Some(seed) = crate::setting("MILLRACE_SEEDS") else { return skip("MILLRACE_SEEDS is not set") };
    let lines = seeds::trace(seed.parse().unwrap(), *profile, *mutation);
    panic!("{}", lines.join("\n"));
}
