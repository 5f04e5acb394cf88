//! Builds record batches ahead of time. The values are JSON-like text, so that they compress like typical event data.

use bytes::Bytes;
use millrace_client::record::{BatchBuilder, ProducerStamp, RecordFields};
use millrace_driver::clock;
use millrace_driver::error::BenchError;

use crate::load::{Codec, Load};

/// The approximate encoded size of a record without its value, in bytes.
const RECORD_OVERHEAD: u32 = 8;
const WORDS: &[&str] =
    &["\"user\":", "\"session\":", "\"event\":\"view\",", "\"price\":", "\"region\":\"eu-west\",", "\"quantity\":"];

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

/// Generates values that depend on the seed alone.
#[derive(Debug)]
pub(crate) struct Values {
    state: u64,
}

impl Values {
    /// Creates a generator with this seed.
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1 }
    }

    /// The next number of a xorshift generator.
    fn next(&mut self) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }

    /// Returns a value of exactly `size` bytes, made of entries from `WORDS` alternating with random hex numbers.
    pub(crate) fn value(&mut self, size: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(size + 48);
        while value.len() < size {
            let number = self.next();
            let word = usize::try_from(number % WORDS.len() as u64).ok().and_then(|at| WORDS.get(at));
            value.extend_from_slice(word.map_or(&[][..], |word| word.as_bytes()));
            value.extend_from_slice(format!("{number:016x},").as_bytes());
        }
        value.truncate(size);
        value
    }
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
    let mut sealed =
        batch.seal(codec.into()).map_err(|error| BenchError::Options(format!("cannot encode a batch: {error}")))?;
    Ok(sealed.stamp(ProducerStamp::NONE))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size_and_depend_on_the_seed() {
        for size in [1, 16, 1000] {
            assert_eq!(Values::new(7).value(size).len(), size);
        }
        assert_eq!(Values::new(7).value(100), Values::new(7).value(100));
        assert_ne!(Values::new(7).value(100), Values::new(8).value(100));
        let mut values = Values::new(7);
        assert_ne!(values.value(100), values.value(100));
    }
}
