//! Measures the run time of `millrace` commands such as `consume` and `produce`.

use std::fmt::Write as _;
use std::time::Duration;

use millrace_driver::child::failed;
use millrace_driver::error::BenchError;

use super::broker::{Broker, Setup};
use super::table::Figure;
use super::{Growth, fill, partitions};

/// Measures `millrace consume --exit-at-end` with `size` partitions that hold one record each.
pub(super) fn consume(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let broker = Broker::start(options, Setup::default())?;
    let partitions = partitions(size)?;
    fill::topic(&mut broker.await_ready()?, "wide", partitions, &[])?;
    fill::write_all(&mut broker.connect()?, "wide", 0..partitions, &fill::batch(100)?)?;
    let took = broker.command(&["consume", "wide", "--from-beginning", "--exit-at-end"], None);
    checked(&broker, took, size)
}

/// Measures `millrace topic describe` with `size` topics in one call.
pub(super) fn describe(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let broker = Broker::start(options, Setup::default())?;
    let mut cluster = broker.await_ready()?;
    let names: Vec<String> = (0..size).map(|number| format!("topic-{number}")).collect();
    for name in &names {
        fill::topic(&mut cluster, name, 1, &[])?;
    }
    let mut arguments = vec!["topic", "describe", "--json"];
    arguments.extend(names.iter().map(String::as_str));
    let took = broker.command(&arguments, None);
    checked(&broker, took, size)
}

/// Measures `millrace produce --json` with `size` lines.
pub(super) fn produce(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let broker = Broker::start(options, Setup::default())?;
    fill::topic(&mut broker.await_ready()?, "lines", 1, &[])?;
    let mut lines = String::new();
    for number in 0..size {
        // Writing to a `String` cannot fail.
        let _always = writeln!(lines, "line {number} of the input");
    }
    std::fs::write(broker.path("lines"), lines).map_err(failed(1, "write the input for"))?;
    let took = broker.command(&["produce", "lines", "--json"], Some("lines"));
    checked(&broker, took, size)
}

/// Turns the last command's run time `took` into a result. Fails if the command succeeded, but did not print exactly
/// `expected` lines.
fn checked(broker: &Broker, took: Result<Duration, BenchError>, expected: u32) -> Result<Vec<Figure>, BenchError> {
    let lines = broker.output_lines()?;
    if took.is_ok() && u32::try_from(lines) != Ok(expected) {
        return Err(BenchError::Options(format!("the command printed {lines} lines, not {expected}")));
    }
    Ok(vec![Figure::within("total time", took)?])
}
