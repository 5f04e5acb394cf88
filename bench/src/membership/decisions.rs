//! Measures how long a metadata change takes: right after a broker is killed, and until all brokers know of the change.

use std::time::{Duration, Instant};

use millrace_driver::error::BenchError;
use millrace_driver::fleet::Fleet;
use millrace_driver::raw::Cluster;
use millrace_driver::watched::TIMEOUT;

use super::Membership;

/// Kills each of three brokers in turn, and times the creation of a topic through a survivor right afterwards.
///
/// This measures the slow case. In the metadata log, the broker that proposed the last change can propose the next one
/// without a Paxos prepare round. Each trial kills that broker, so the survivor needs the extra round.
pub(super) fn after_kills(options: &Membership, fleet: &mut Fleet) -> Result<Vec<(String, Duration)>, BenchError> {
    (1..=3).try_for_each(|n| fleet.start(n))?;
    let mut figures = Vec::new();
    for victim in 1..=3_u16 {
        let mut times = Vec::new();
        for trial in 0..options.trials {
            (1..=3).try_for_each(|n| fleet.await_size(n, 3, 3))?;
            let survivor = (victim + u16::from(trial % 2 == 0)) % 3 + 1;
            let mut cluster = Cluster::open(&fleet.address(survivor))?;
            Cluster::open(&fleet.address(victim))?.create_plain(&format!("before-{victim}-{trial}"), 1, 3, &[])?;
            let process = fleet.kill(victim)?;
            let begun = Instant::now();
            cluster.create_plain(&format!("after-{victim}-{trial}"), 3, 3, &[])?;
            times.push(begun.elapsed());
            drop(process);
            fleet.start(victim)?;
        }
        figures.extend(summary(&format!("to create a topic after broker {victim} is killed"), times, 100));
    }
    Ok(figures)
}

/// Creates topics through each of five brokers in turn. Measures the time from each request until every broker lists
/// the topic.
pub(super) fn spread(options: &Membership, fleet: &mut Fleet) -> Result<Vec<(String, Duration)>, BenchError> {
    (1..=5).try_for_each(|n| fleet.start(n))?;
    (1..=5).try_for_each(|n| fleet.await_size(n, 5, 3))?;
    let mut brokers = (1..=5).map(|n| Cluster::open(&fleet.address(n))).collect::<Result<Vec<_>, _>>()?;
    let mut times = Vec::new();
    for (trial, at) in (0..options.trials * 20).zip((0..brokers.len()).cycle()) {
        let name = format!("spread-{trial}");
        let begun = Instant::now();
        brokers[at].create_plain(&name, 1, 3, &[])?;
        for broker in &mut brokers {
            while !broker.has_topic(&name)? {
                if begun.elapsed() > TIMEOUT {
                    return Err(BenchError::Timeout { what: format!("{name} is unknown"), seconds: TIMEOUT.as_secs() });
                }
            }
        }
        times.push(begun.elapsed());
    }
    Ok(summary("from the request until five brokers list a new topic", times, 99))
}

/// Returns the median and the `upper` percentile of `times`, each with a label that ends in `what`.
fn summary(what: &str, mut times: Vec<Duration>, upper: usize) -> Vec<(String, Duration)> {
    times.sort_unstable();
    let figure = |percent: usize| {
        let time = times.get((times.len() * percent).div_ceil(100).checked_sub(1)?)?;
        Some((format!("p{percent} of {} times {what}", times.len()), *time))
    };
    [50, upper].into_iter().filter_map(figure).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_a_time_that_was_measured() {
        let times = |count, upper| summary("", (1..=count).rev().map(Duration::from_secs).collect(), upper);
        let seconds = |count, upper| times(count, upper).iter().map(|(_, time)| time.as_secs()).collect::<Vec<_>>();
        assert_eq!([seconds(200, 99), seconds(10, 100), seconds(1, 99)], [[100, 198], [5, 10], [1, 1]]);
    }
}
