//! Measures three brokers with many partitions of three replicas: their creation, an idle time, the loss of a broker,
//! and a restart of all.

use std::time::{Duration, Instant};

use millrace_driver::clock::pause;
use millrace_driver::error::BenchError;
use rustix::process::Signal;

use super::broker::{Broker, LIMIT, Setup};
use super::table::Figure;
use super::{Growth, wide_topics};

const BROKERS: u16 = 3;
/// The pause between two listings of a topic. More listings would slow the elections down.
const POLL: Duration = Duration::from_millis(200);
/// How long the brokers get for the work that follows the last election.
const SETTLE: Duration = Duration::from_secs(5);
/// The time over which the idle brokers are measured.
const IDLE: Duration = Duration::from_secs(20);

/// Runs the job with `size` partitions, in topics of 10,000.
pub(super) fn lead(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let mut broker = Broker::start_cluster(options, Setup::default(), BROKERS)?;
    let empty = broker.usage()?.anonymous_mib;
    let mut cluster = broker.await_ready()?;
    let mut topics = Vec::new();
    let begun = Instant::now();
    for (name, partitions) in wide_topics(size) {
        cluster.create_plain(&name, partitions, BROKERS.cast_signed(), &[])?;
        topics.push(name);
    }
    let created = Figure::within("creation, until all have a leader", until_led(&broker, BROKERS, &topics, begun))?;

    pause(SETTLE);
    let meter = broker.meter();
    pause(IDLE);
    let idle = Broker::used(meter)?;
    let memory = (idle.anonymous_mib - empty) * 1_024.0 / f64::from(size);

    let begun = Instant::now();
    broker.stop(3, Signal::KILL)?;
    let killed = Figure::within("`kill -9` of one broker, until the same", until_led(&broker, 2, &topics, begun))?;

    (1..=2).try_for_each(|id| broker.stop(id, Signal::KILL).map(drop))?;
    let begun = Instant::now();
    broker.start_again()?;
    Ok(vec![
        created,
        killed,
        Figure::within("restart of all after `kill -9`, until the same", until_led(&broker, BROKERS, &topics, begun))?,
        Figure::kibibytes("memory for each replica", memory),
        Figure::percent("share of a core of an idle broker", 100.0 * idle.cpu_s / IDLE.as_secs_f64()),
    ])
}

/// Returns the time since `begun` at which one of the brokers 1 to `alive` leads each partition.
fn until_led(broker: &Broker, alive: u16, topics: &[String], begun: Instant) -> Result<Duration, BenchError> {
    let mut cluster = broker.await_ready()?;
    let is_alive = |leader: i32| (1..=i32::from(alive)).contains(&leader);
    for topic in topics {
        while !cluster.is_led(topic, is_alive)? {
            if begun.elapsed() > LIMIT {
                return Err(BenchError::Timeout { what: format!("{topic} lacks leaders"), seconds: LIMIT.as_secs() });
            }
            pause(POLL);
        }
    }
    Ok(begun.elapsed())
}
