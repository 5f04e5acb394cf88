//! Scripted scenarios in which a peer falls silent, or this broker stands still.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::{Image, LocalState};
use millrace_types::{BrokerId, Instant, Now};

use super::process::broker;
use super::stories::{Story, local};
use crate::directory::Directory;
use crate::mutation::{Mutation, assert_noticed};
use crate::sessions::{PeerSettings, Sessions, SessionsEvent};

fn with_timeout(millis: u64) -> Story {
    Story::accepted(PeerSettings { session_timeout: Duration::from_millis(millis), ..PeerSettings::default() })
}

/// Runs until the session ends, and returns the milliseconds that this has taken. `each` runs every 10 ms.
fn time_to_end(mut story: Story, each: impl Fn(&mut Story)) -> u64 {
    let start = story.now;
    while story.core.peer().status().session.is_some() {
        story.now += 10_000;
        each(&mut story);
        story.timer();
    }
    (story.now - start) / 1_000
}

#[test]
fn silence_ends_the_session() {
    assert_eq!(time_to_end(Story::accepted(PeerSettings::default()), |_| {}), 3_000);
    assert_eq!(time_to_end(with_timeout(400), |_| {}), 400);
}

#[test]
fn bytes_on_another_connection_give_the_control_connection_half_a_timeout_more() {
    assert_eq!(time_to_end(with_timeout(3_000), |story| drop(story.progress(13))), 4_500);
}

#[test]
fn lag_extends_only_a_short_timeout() {
    for (timeout, lag, expected) in [(400, 50, 600), (400, 399, 1_600), (3_000, 399, 3_000)] {
        let mut story = with_timeout(timeout);
        story.step(SessionsEvent::Lag(Duration::from_millis(lag)));
        assert_eq!(time_to_end(story, |_| {}), expected);
    }
}

#[test]
fn an_own_stall_does_not_count_as_the_silence_of_the_peer() {
    for stall in [2, 60] {
        let mut story = with_timeout(3_000);
        story.now += 1_000_000 * (1 + stall);
        // Each of the host's timers reports the stall.
        for _ in 0..2 {
            story.step(SessionsEvent::Lag(Duration::from_secs(stall)));
        }
        assert_eq!(time_to_end(story, |_| {}), 2_000);
    }
}

#[test]
fn a_broker_is_absent_while_a_silent_peer_may_cost_a_majority() {
    for dead in [vec![], vec![BrokerId(77)]] {
        let directory = Arc::new(Directory::new(Image::new(LocalState::default())));
        let brokers = [broker(0), broker(1)].into_iter().chain(dead.clone());
        let core = Sessions::new(&local(1), brokers, &[], &PeerSettings::default(), Arc::clone(&directory), 9);
        let mut story = Story::accepted_by(core);
        for tenths in 1..20 {
            story.now += 100_000;
            story.step(SessionsEvent::Lag(Duration::ZERO));
            let instant = Instant::from_micros(story.now);
            let expected = if tenths >= 4 && !dead.is_empty() { instant } else { Instant::ZERO };
            assert_eq!(directory.presence().absent_at(Now { instant, wall: 0 }), expected, "{tenths} {dead:?}");
        }
    }
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "peer/tests/silence.rs",
        &[
            (Mutation::DeposeWhenSilent, silence_ends_the_session),
            (Mutation::IgnoreLag, lag_extends_only_a_short_timeout),
            (Mutation::CountOwnStall, an_own_stall_does_not_count_as_the_silence_of_the_peer),
            (Mutation::IgnoreIsolation, a_broker_is_absent_while_a_silent_peer_may_cost_a_majority),
        ],
    );
}
