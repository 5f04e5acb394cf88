//! Fills partitions with prepared batches, with many requests in flight.

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_client::record::{BatchBuilder, RecordFields};
use millrace_driver::clock::unix_ms;
use millrace_driver::error::BenchError;
use millrace_driver::raw::{Cluster, Connection};
use millrace_types::ErrorCode;

use crate::load::{Acks, Codec};
use crate::raw::payload::{Values, seal};
use crate::raw::produce::{Head, error_code};

const IN_FLIGHT: usize = 50;

/// The smallest allowed `segment.bytes`.
pub(super) const SEGMENT: (&str, &str) = ("segment.bytes", "4096");
/// A record value of this size nearly fills a 4,096-byte segment, so each record gets its own segment.
const SEGMENT_VALUE: usize = 3_900;

/// Returns a batch with one record whose value has this size.
pub(super) fn batch(size: usize) -> Result<Bytes, BenchError> {
    let mut batch = BatchBuilder::with_capacity(size + 64);
    batch.append(unix_ms(), &RecordFields { value: Some(&Values::new(1).value(size)), ..RecordFields::default() });
    seal(batch, Codec::None)
}

/// Produces `batch` to each of `partitions`. Returns the number of refused requests, and the first error code.
pub(super) fn write(
    connection: &mut Connection,
    topic: &str,
    partitions: impl Iterator<Item = i32>,
    batch: &Bytes,
) -> Result<(u32, Option<ErrorCode>), BenchError> {
    let mut refused = 0;
    let mut first = None;
    let mut waiting = VecDeque::new();
    let mut answer = |connection: &mut Connection, correlation| {
        let code = error_code(connection.receiver.receive(correlation)?);
        let code = code.map_err(|_| connection.receiver.malformed("Produce"))?;
        if code != 0 {
            refused += 1;
            first.get_or_insert_with(|| ErrorCode::from_code(code));
        }
        Ok::<(), BenchError>(())
    };
    for (correlation, partition) in (0..).zip(partitions) {
        Head::new(topic, partition, Acks::All, batch)?.send(&mut connection.sender, correlation, batch)?;
        waiting.push_back(correlation);
        if waiting.len() >= IN_FLIGHT
            && let Some(correlation) = waiting.pop_front()
        {
            answer(connection, correlation)?;
        }
    }
    while let Some(correlation) = waiting.pop_front() {
        answer(connection, correlation)?;
    }
    Ok((refused, first))
}

/// Produces `batch` to each of `partitions`, and fails if the broker refuses any of the requests.
pub(super) fn write_all(
    connection: &mut Connection,
    topic: &str,
    partitions: impl Iterator<Item = i32>,
    batch: &Bytes,
) -> Result<(), BenchError> {
    match write(connection, topic, partitions, batch)? {
        (_, Some(code)) => Err(BenchError::Refused { operation: format!("a record for {topic}"), code }),
        (_, None) => Ok(()),
    }
}

/// Creates a topic, and waits until it accepts records.
pub(super) fn topic(
    cluster: &mut Cluster,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<(), BenchError> {
    let configs: Vec<(String, String)> =
        configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    cluster.create_plain(name, partitions, 1, &configs)?;
    cluster.leaders(name).map(|_| ())
}

/// Creates a topic with one partition and `count` segments.
pub(super) fn segments(
    cluster: &mut Cluster,
    connection: &mut Connection,
    name: &str,
    count: u32,
) -> Result<(), BenchError> {
    // The high `flush.messages` avoids a flush per record. With `file.delete.delay.ms=0`, the files of expired segments
    // are deleted at once.
    topic(cluster, name, 1, &[SEGMENT, ("flush.messages", "1000000"), ("file.delete.delay.ms", "0")])?;
    write_all(connection, name, (0..count).map(|_| 0), &batch(SEGMENT_VALUE)?)
}
