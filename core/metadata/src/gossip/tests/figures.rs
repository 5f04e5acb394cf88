//! Measures gossip in virtual time.

use std::time::Duration;

use super::network::{Network, seconds};
use crate::gossip::State;

fn percentile(mut times: Vec<Duration>, per_cent: usize) -> Duration {
    times.sort_unstable();
    times[(times.len() * per_cent).div_ceil(100) - 1]
}

/// Prints the measurements for a cluster of `count` brokers.
///
/// `changes` is how many times to change a broker's report and time its spread to all brokers. `faults` is the number
/// of runs with a network partition and a killed broker.
fn measure(count: i32, changes: usize, faults: u64) {
    let mut network = Network::settled(count, 0);
    network.loss = 1;
    network.run(seconds(10));
    network.sent = 0;
    network.run(seconds(60));
    let traffic = network.sent / 60 / usize::try_from(count).expect("positive");
    assert!(traffic < 6_000, "{traffic} bytes per second and broker");
    let mut spread = Vec::new();
    for id in (1..=count).cycle().take(changes) {
        // A broker delays a new report if it has just sent one. To leave that delay out, start timing only once the
        // broker has issued the report.
        network.change(id, |digest| digest.metadata_epoch += 1);
        network.until(seconds(8), "it is reported", |network| network.has_reported(id));
        spread.push(network.until(seconds(35), "a change reaches all", |network| network.all_know(id)));
        network.run(Duration::from_millis(330));
    }
    assert!(network.doubts.iter().all(|(_, is_down)| !is_down), "{:?}", network.doubts);
    let mut healed = Vec::new();
    let mut down = Vec::new();
    for seed in 1..=faults {
        let mut network = Network::settled(count, seed);
        network.loss = 1;
        network.split(count / 2);
        network.run(seconds(20));
        network.heal();
        healed.push(network.until(seconds(1), "L7", Network::agrees));
        network.run(seconds(5));
        network.kill(1);
        down.push(network.until(seconds(15), "it is down for all", |network| network.all_list(1, State::Down)));
    }
    println!(
        "{count} brokers: {traffic} B/s per broker; a change reaches all in {:?} (median), {:?} (p99); agreement {:?} \
         after a cut (worst); a killed broker is down for all in {:?} (median)",
        percentile(spread.clone(), 50),
        percentile(spread, 99),
        percentile(healed, 100),
        percentile(down, 50),
    );
}

#[test]
fn twenty_brokers_converge() {
    measure(20, 10, 1);
}

#[test]
#[ignore = "a measurement that takes about ten seconds"]
fn figures_of_5_20_and_100_brokers() {
    measure(5, 500, 40);
    measure(20, 200, 10);
    measure(100, 100, 3);
}
