//! Scenarios that inject a fault and check what gossip concludes. All times are virtual. `MILLRACE_GOSSIP_SEEDS` sets
//! the number of seeds for each scenario.

use std::time::Duration;

use millrace_types::BrokerId;

use super::network::{Network, seconds};
use crate::gossip::{GossipEvent, State};
use crate::mutation::{Mutation, assert_noticed};

#[allow(clippy::disallowed_methods, reason = "a longer search takes its size from the environment")]
fn each_seed(story: impl Fn(u64)) {
    let seeds = std::env::var("MILLRACE_GOSSIP_SEEDS").map_or(4, |seeds| seeds.parse().expect("a number"));
    for seed in 0..seeds {
        println!("seed {seed}");
        story(seed);
    }
}

#[test]
fn a_killed_broker_goes_down_and_no_other() {
    each_seed(|seed| {
        let mut network = Network::settled(5, seed);
        network.kill(3);
        network.until(seconds(13), "it is down for all", |network| network.all_list(3, State::Down));
        assert_eq!(network.doubts, [(3, false), (3, true)].into(), "it was a suspect first");
    });
}

#[test]
fn a_new_process_is_alive_at_once() {
    each_seed(|seed| {
        let mut network = Network::settled(5, seed);
        // Broker 3 restarts three times: normally, without being registered by the metadata log (same `start`), and on
        // a new disk (`incarnation` is 1 again). Each time, all brokers must list it as alive within a second.
        for (start, incarnation) in [(2, 2), (2, 3), (3, 1)] {
            network.kill(3);
            network.until(seconds(13), "it is down for all", |network| network.all_list(3, State::Down));
            network.start(3, start, incarnation);
            network.until(seconds(1), "it is back", Network::agrees);
        }
        network.doubts.clear();
        network.step(3, GossipEvent::Registered(4));
        network.run(seconds(10));
        assert!(network.agrees() && network.doubts.is_empty(), "a late registration disturbs nobody");
    });
}

#[test]
fn a_broker_that_died_before_the_others_started_is_down() {
    let mut network = Network::registered(3, 0);
    network.start(1, 1, 1);
    network.start(2, 1, 1);
    network.run(seconds(5));
    assert_eq!(network.status(1, 3), None);
    network.until(seconds(6), "it is down", |network| network.all_list(3, State::Down));
    network.start(3, 1, 1);
    network.until(seconds(1), "it is back", Network::agrees);
}

#[test]
fn suspicions_from_lost_datagrams_are_refuted() {
    each_seed(|seed| {
        let mut network = Network::settled(5, seed);
        network.loss = 25;
        network.run(seconds(60));
        assert!(!network.doubts.is_empty(), "some probe has failed");
        assert!(network.doubts.iter().all(|(_, is_down)| !is_down), "{:?}", network.doubts);
    });
}

#[test]
fn a_suspect_survives_a_short_cut() {
    each_seed(|seed| {
        let mut network = Network::settled(3, seed);
        network.split(1);
        network.until(seconds(5), "a suspicion", |network| !network.doubts.is_empty());
        network.run(seconds(2));
        network.heal();
        network.until(seconds(1), "the suspicions are refuted", Network::agrees);
        network.run(seconds(10));
        assert!(network.doubts.iter().all(|(_, is_down)| !is_down), "{:?}", network.doubts);
    });
}

#[test]
fn brokers_agree_within_a_second_after_a_cut() {
    each_seed(|seed| {
        for (last, loss) in [(1, 0), (2, 0), (2, 5)] {
            let mut network = Network::settled(5, seed);
            network.split(last);
            network.run(seconds(20));
            let state = |id, of| network.status(id, of).map(|status| status.state);
            assert_eq!((state(1, 5), state(5, 1)), (Some(State::Down), Some(State::Down)));
            network.loss = loss;
            network.heal();
            network.until(seconds(1), "L7", Network::agrees);
            network.doubts.clear();
            network.run(seconds(10));
            assert!(network.doubts.iter().all(|(_, is_down)| !is_down), "no old rumour kills a broker");
        }
    });
}

#[test]
fn a_one_way_cut_makes_nobody_a_suspect() {
    each_seed(|seed| {
        for count in [3, 5] {
            let mut network = Network::settled(count, seed);
            network.cut([(1, 2)]);
            network.run(seconds(40));
            assert!(network.agrees() && network.doubts.is_empty(), "{:?}", network.doubts);
        }
    });
}

#[test]
fn a_newcomer_without_a_link_is_found_through_third_brokers() {
    each_seed(|seed| {
        let mut network = Network::settled(4, seed);
        network.step(1, GossipEvent::Brokers([1, 2, 3].map(BrokerId).into()));
        network.cut([(1, 4), (4, 1)]);
        network.run(seconds(1));
        network.step(1, GossipEvent::Brokers([1, 2, 3, 4].map(BrokerId).into()));
        network.until(seconds(1), "it is listed", |network| network.all_list(4, State::Alive));
    });
}

#[test]
fn a_paused_broker_suspects_nobody() {
    each_seed(|seed| {
        let mut network = Network::settled(3, seed);
        // Pause broker 1 six times, each time just after a datagram was sent. Some pauses thus begin while broker 1
        // waits for the answer to a ping. The others may suspect broker 1, but broker 1 must not suspect them for the
        // late answer.
        for _ in 0..6 {
            network.tapped = Some(Vec::new());
            while network.tapped.iter().flatten().all(|(to, _)| *to == 1) {
                network.run(Duration::from_micros(100));
            }
            network.pause(1, seconds(2));
            network.run(seconds(4));
        }
        assert!(network.doubts.iter().all(|(of, _)| *of == 1), "{:?}", network.doubts);
    });
}

#[test]
fn old_datagrams_change_nothing() {
    each_seed(|seed| {
        let mut network = Network::settled(3, seed);
        network.tapped = Some(Vec::new());
        network.change(3, |digest| digest.stored_bytes = 5);
        network.run(seconds(1));
        network.kill(3);
        network.until(seconds(13), "it is down for all", |network| network.all_list(3, State::Down));
        network.start(3, 2, 1);
        let old = network.tapped.take().expect("it was set");
        network.until(seconds(1), "it is back", Network::agrees);
        for (to, payload) in old {
            network.step(to, GossipEvent::Datagram(payload));
            assert!(network.all_list(3, State::Alive) && network.all_know(3));
        }
    });
}

#[test]
fn a_removed_broker_is_forgotten_although_it_runs_and_others_lag() {
    each_seed(|seed| {
        let mut network = Network::settled(4, seed);
        network.step(1, GossipEvent::Brokers([1, 2, 3].map(BrokerId).into()));
        network.run(seconds(5));
        for id in [2, 3] {
            network.step(id, GossipEvent::Brokers([1, 2, 3].map(BrokerId).into()));
        }
        network.tapped = Some(Vec::new());
        network.run(seconds(40));
        assert!((1..=3).all(|id| network.status(id, 4).is_none()));
        assert!(network.tapped.iter().flatten().all(|(to, _)| *to != 4), "nobody talks to it");
        assert_eq!(network.status(1, 2).map(|status| status.state), Some(State::Alive));
    });
}

#[test]
fn figures_are_sent_after_a_large_change_or_half_a_minute() {
    let mut network = Network::settled(3, 0);
    network.change(1, |digest| digest.stored_bytes += digest.stored_bytes / 20);
    network.run(seconds(20));
    assert!(!network.all_know(1), "a twentieth is no news");
    network.until(seconds(12), "the refresh", |network| network.all_know(1));
    network.run(seconds(1));
    network.change(1, |digest| digest.bytes_per_second /= 2);
    network.until(Duration::from_millis(100), "half is news", |network| network.all_know(1));
}

#[test]
fn broken_rules_are_noticed() {
    let scenarios: [(Mutation, fn()); 7] = [
        (Mutation::NoWakeBySession, brokers_agree_within_a_second_after_a_cut),
        (Mutation::IgnoreVerdict, brokers_agree_within_a_second_after_a_cut),
        (Mutation::OldestStartWins, a_new_process_is_alive_at_once),
        (Mutation::LastReportWins, old_datagrams_change_nothing),
        (Mutation::NoIndirectProbe, a_one_way_cut_makes_nobody_a_suspect),
        (Mutation::CountOwnPause, a_paused_broker_suspects_nobody),
        (Mutation::GossipOfRemoved, a_removed_broker_is_forgotten_although_it_runs_and_others_lag),
    ];
    assert_noticed("gossip::tests::stories", &scenarios);
}
