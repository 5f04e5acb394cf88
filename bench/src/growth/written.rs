//! Measures writes to many partitions on a broker that has fewer file descriptors than log files. The topic does not
//! flush after each record.

use std::time::Instant;

use millrace_driver::error::BenchError;

use super::broker::{Broker, Setup};
use super::table::Figure;
use super::{Growth, fill, partitions};

const SETUP: Setup = Setup { settings: &[], descriptors: Some(1_024) };

/// Writes twice to each of `size` partitions, so that the broker has to close files and open them again.
pub(super) fn under_a_limit(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let broker = Broker::start(options, SETUP)?;
    let partitions = partitions(size)?;
    fill::topic(&mut broker.await_ready()?, "many", partitions, &[("flush.messages", "1000")])?;
    let mut connection = broker.connect()?;
    let batch = fill::batch(100)?;
    let begun = Instant::now();
    let (first, _) = fill::write(&mut connection, "many", 0..partitions, &batch)?;
    let (again, _) = fill::write(&mut connection, "many", 0..partitions, &batch)?;
    Ok(vec![
        Figure::time("two records per partition", begun.elapsed()),
        Figure::number("records refused", usize::try_from(first + again).unwrap_or(usize::MAX)),
    ])
}
