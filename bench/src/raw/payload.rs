//! Builds record batches ahead of time.

use bytes::Bytes;
use millrace_client::record::{BatchBuilder, ProducerStamp, RecordFields};
use millrace_driver::clock;
use millrace_driver::error::BenchError;
pub(crate) use millrace_driver::values::Values;

use crate::load::{Codec, Load};

/// The approximate encoded size of a record without its value, in bytes.
const RECORD_OVERHEAD: u32 = 8;

/// A batch that is sent repeatedly.
#[derive(Debug, Clone)]
pub(crate) struct Prepared {
    /// The encoded batch.
    pub(crate) bytes: Bytes,
    /// Number of records.
    pub(crate) records: u64,
    /// Bytes of the record values, before compression.
    pub(crate) value_bytes: u64,
}

/// Returns the number of records in a batch with the settings of `load`.
pub(crate) fn records_per_batch(load: &Load) -> u32 {
    (load.batch_size / (load.record_size + RECORD_OVERHEAD)).max(1)
}

/// Returns a batch of `records` values with the settings of `load`.
pub(crate) fn prepare(load: &Load, records: u32, seed: u64) -> Result<Prepared, BenchError> {
    let size = usize::try_from(load.record_size).unwrap_or(usize::MAX);
    let mut values = Values::new(seed);
    let mut batch = BatchBuilder::with_capacity(64);
    let timestamp = clock::unix_ms();
    for _ in 0..records {
        let value = values.value(size);
        batch.append(timestamp, &RecordFields { value: Some(&value), ..RecordFields::default() });
    }
    let bytes = seal(batch, load.codec)?;
    let records = u64::from(records);
    Ok(Prepared { bytes, records, value_bytes: records * u64::from(load.record_size) })
}

/// Returns the encoded batch.
pub(crate) fn seal(batch: BatchBuilder, codec: Codec) -> Result<Bytes, BenchError> {
    seal_as(ProducerStamp::NONE, batch, codec)
}

/// Returns the encoded batch with a producer's id and sequence.
pub(crate) fn seal_as(stamp: ProducerStamp, batch: BatchBuilder, codec: Codec) -> Result<Bytes, BenchError> {
    let mut sealed =
        batch.seal(codec.into()).map_err(|error| BenchError::Options(format!("cannot encode a batch: {error}")))?;
    Ok(sealed.stamp(stamp))
}

impl From<Codec> for millrace_client::Codec {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}
