//! Tests that requests which nobody answers are repeated ever more slowly, and that a host can hold elections back.

use millrace_types::Instant;

use super::compaction::{NOW, Pair, instance, step};
use crate::{Compacted, Configuration, Effect, Event, Raft, Restored, RoleKind, Settings, Voter, VoterRole};

/// Fires the replica's timers for a minute, and returns the times at which it sends, in milliseconds.
fn sendings(raft: &mut Raft) -> Vec<u128> {
    let mut times = Vec::new();
    let end = NOW.after(std::time::Duration::from_secs(60));
    while raft.deadline() < end {
        let now: Instant = raft.deadline();
        let mut effects = Vec::new();
        raft.step(now, Event::Timer, &mut effects);
        times.extend(effects.iter().any(|one| matches!(one, Effect::Send { .. })).then(|| now.since(NOW).as_millis()));
    }
    times
}

#[test]
fn announcements_slow_down() {
    let mut pair = Pair::new(Compacted::default(), 0, 100, Compacted::default());
    assert_eq!(sendings(&mut pair.leader)[..6], [400, 800, 1_600, 3_200, 6_400, 9_600]);
}

/// Returns a replica without a leader that reaches the only other voter.
fn leaderless() -> Raft {
    let voters = [1, 2].map(|id| Voter { key: instance(id).key, role: VoterRole::Data });
    let found = Restored { configuration: Configuration::first(voters.to_vec()), ..Restored::default() };
    let mut raft = Raft::new(instance(1), found, Settings::default(), 1);
    step(&mut raft, Event::SessionUp(instance(2)));
    step(&mut raft, Event::Start);
    raft
}

#[test]
fn a_held_election_begins_when_it_is_let_go() {
    let mut raft = leaderless();
    let mut effects = Vec::new();
    raft.step(raft.deadline(), Event::Timer, &mut effects);
    let due = raft.deadline();
    for holds in [true, false] {
        step(&mut raft, Event::HoldCampaign(holds));
        assert_eq!((raft.is_campaign_due(NOW), raft.deadline()), (false, due), "the delay is not changed");
    }
    while !raft.is_campaign_due(raft.deadline()) {
        raft.step(raft.deadline(), Event::Timer, &mut effects);
    }
    let due = raft.deadline();
    raft.step(due, Event::HoldCampaign(true), &mut effects);
    raft.step(due, Event::Timer, &mut effects);
    assert_eq!((raft.role(), raft.deadline()), (RoleKind::Unattached, Instant::NEVER));
    raft.step(due, Event::HoldCampaign(false), &mut effects);
    assert_eq!(raft.role(), RoleKind::Prospective);
}

#[test]
fn pre_votes_slow_down() {
    let pauses: Vec<u128> = sendings(&mut leaderless()).windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses[..2].iter().all(|pause| *pause <= 750), "{pauses:?}");
    assert!(pauses[4..].iter().all(|pause| (1_500..=3_900).contains(pause)), "{pauses:?}");
}
