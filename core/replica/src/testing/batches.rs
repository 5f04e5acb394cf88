//! Builders of record batches for tests.

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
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

/// Begins a batch from text such as `a=1 expected.offset=0, b`. A key without `=` is a tombstone. The words after the
/// first are headers, without their prefix `millrace.`.
#[must_use]
pub fn keyed(records: &str) -> BatchBuilder {
    fn pair(word: &str) -> (&[u8], Option<&[u8]>) {
        word.split_once('=').map_or((word.as_bytes(), None), |(name, value)| (name.as_bytes(), Some(value.as_bytes())))
    }
    let mut builder = BatchBuilder::new(START_WALL, Codec::None);
    for record in records.split(", ") {
        let record = record.replace(' ', " millrace.");
        let mut headers = record.split(' ').map(pair);
        let (key, value) = headers.next().expect("a key");
        builder.append(START_WALL, &RecordFields { key: Some(key), value, headers });
    }
    builder
}
