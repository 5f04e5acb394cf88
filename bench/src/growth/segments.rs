//! Measures logs with many segments: their removal by retention, and a restart.

use std::time::{Duration, Instant};

use millrace_client::{ProducerConfig, ProducerRecord};
use millrace_driver::child::failed;
use millrace_driver::clock::pause;
use millrace_driver::error::BenchError;
use rustix::process::Signal;

use super::broker::{Broker, LIMIT, POLL, Setup};
use super::table::Figure;
use super::{Growth, fill};
use crate::failover::Load;

/// Records per second of the background producer that runs during the measurement.
const RATE: u64 = 200;

const SETUP: Setup =
    Setup { settings: &["log.segment.initial.bytes=4096", "log.retention.check.interval.ms=500"], descriptors: None };

/// Measures how long retention takes to remove `size` segments, and how much that delays a producer and a topic
/// creation. Then measures how long the broker takes to stop during a second removal of the same size.
pub(super) fn remove(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let mut broker = Broker::start(options, SETUP)?;
    let mut cluster = broker.await_ready()?;
    let mut connection = broker.connect()?;
    fill::topic(&mut cluster, "written", 1, &[])?;
    for name in ["first", "second"] {
        fill::segments(&mut cluster, &mut connection, name, size)?;
    }
    let all = segments(&broker)?;
    let record = ProducerRecord::to("written").partition(0).value("x");
    let load = Load::start(ProducerConfig::new(&broker.address()), record, RATE)?;
    load.begin();
    let begun = Instant::now();
    expire(&broker, "first")?;
    await_segments(&broker, all - 1)?;
    let creation = Instant::now();
    let created = fill::topic(&mut cluster, "new", 1, &[])
        .and_then(|()| fill::write_all(&mut connection, "new", 0..1, &fill::batch(1)?))
        .map(|()| creation.elapsed());
    // The topic "first" loses `size` segments. Two segments are added: "first" rolls a new active segment, and the
    // topic "new" has its first one.
    let left = all.saturating_sub(usize::try_from(size).unwrap_or(0)) + 2;
    let removed = await_segments(&broker, left).map(|()| begun.elapsed());
    let longest = load.longest();
    load.finish_stored(&broker.address(), "written")?;
    let left = segments(&broker)?;
    expire(&broker, "second")?;
    await_segments(&broker, left - 1)?;
    let stopped = broker.stop(1, Signal::TERM);
    Ok(vec![
        Figure::within("until the segments are removed", removed)?,
        Figure::time("longest time without an acknowledgement during the removal", longest),
        Figure::within("creation of a topic during the removal, until its first record", created)?,
        Figure::within("a stop during the removal", stopped)?,
    ])
}

fn expire(broker: &Broker, topic: &str) -> Result<(), BenchError> {
    broker.command(&["topic", "alter", topic, "--set", "retention.ms=1"], None).map(|_| ())
}

/// Counts the segments of all logs.
fn segments(broker: &Broker) -> Result<usize, BenchError> {
    let list = |path| std::fs::read_dir(path).map_err(failed(1, "list the data of"));
    let mut count = 0;
    for partition in list(broker.path("1/topics"))?.flatten() {
        let files = list(partition.path())?.flatten();
        count += files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log")).count();
    }
    Ok(count)
}

/// Waits until at most `most` segments are left. Listing the files slows down their removal, so the pause after each
/// listing is at least 20 times as long as the listing took.
fn await_segments(broker: &Broker, most: usize) -> Result<(), BenchError> {
    let deadline = Instant::now() + LIMIT;
    loop {
        let begun = Instant::now();
        let count = segments(broker)?;
        if count <= most {
            return Ok(());
        }
        if begun >= deadline {
            let what = format!("{count} segments are left, not {most}");
            return Err(BenchError::Timeout { what, seconds: LIMIT.as_secs() });
        }
        pause(POLL.max(begun.elapsed() * 20));
    }
}

/// Measures the restart of a broker with `size` segments, after a clean stop and after SIGKILL.
pub(super) fn restart(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let mut broker = Broker::start(options, SETUP)?;
    fill::segments(&mut broker.await_ready()?, &mut broker.connect()?, "many", size)?;
    let stopped = broker.stop(1, Signal::TERM)?;
    let clean = first_record(&mut broker)?;
    broker.stop(1, Signal::KILL)?;
    let killed = first_record(&mut broker)?;
    Ok(vec![
        Figure::time("a stop", stopped),
        Figure::time("a start after that, until the first record", clean),
        Figure::time("a start after `kill -9`, until the first record", killed),
    ])
}

/// Starts the broker, and returns the time until the log has accepted a record.
fn first_record(broker: &mut Broker) -> Result<Duration, BenchError> {
    let begun = Instant::now();
    broker.start_again()?;
    broker.await_ready()?.leaders("many")?;
    fill::write_all(&mut broker.connect()?, "many", 0..1, &fill::batch(1)?)?;
    Ok(begun.elapsed())
}
