//! Builders of record batches for tests.

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::ProducerId;

use super::START_WALL;

/// A batch of records with these values.
#[must_use]
pub fn batch(values: &[&str]) -> Bytes {
    let builder = BatchBuilder::new(START_WALL, Codec::None);
    values.iter().fold(builder, |builder, value| builder.push(None, Some(value.as_bytes()))).build().expect("a batch")
}

/// A batch of an idempotent producer.
#[must_use]
pub fn sequenced(producer: ProducerId, epoch: i16, sequence: i32, values: &[&str]) -> Bytes {
    let builder = BatchBuilder::new(START_WALL, Codec::None).producer(producer, epoch, sequence);
    values.iter().fold(builder, |builder, value| builder.push(None, Some(value.as_bytes()))).build().expect("a batch")
}
