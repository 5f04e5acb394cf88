//! Builds record batches in three steps: `append` adds records, `seal` compresses them, and `stamp` writes the header.

use bytes::Bytes;
use millrace_protocol as protocol;
use millrace_types::{NO_PRODUCER_ID, NO_SEQUENCE, ProducerId, Timestamp};

use super::decode::{Batches, Record};
use super::{Codec, RecordError};
use crate::model::Header;

/// The fields of a record to write.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecordFields<'a> {
    /// The key, if there is one.
    pub key: Option<&'a [u8]>,
    /// The value, if there is one.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: &'a [Header],
}

impl<'a> RecordFields<'a> {
    fn shared(
        &self,
    ) -> protocol::RecordFields<'a, impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone + use<'a>> {
        let headers = self.headers.iter().map(|header| (header.key.as_bytes(), header.value.as_deref()));
        protocol::RecordFields { key: self.key, value: self.value, headers }
    }
}

/// The producer id, epoch and base sequence that are written into a batch's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerStamp {
    /// The producer id, or -1.
    pub id: ProducerId,
    /// The producer epoch, or -1.
    pub epoch: i16,
    /// Sequence number of the first record, or -1.
    pub sequence: i32,
}

impl ProducerStamp {
    /// Stamp of batches whose producer is not idempotent.
    pub const NONE: Self = Self { id: NO_PRODUCER_ID, epoch: -1, sequence: NO_SEQUENCE };
}

/// A batch under construction.
#[derive(Debug)]
pub struct BatchBuilder(protocol::BatchBuilder);

impl BatchBuilder {
    /// Creates an empty batch with space for `capacity` bytes.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self(protocol::BatchBuilder::with_capacity(capacity))
    }

    /// Size of the batch before compression, including its header.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.size()
    }

    /// Number of records.
    #[must_use]
    pub fn count(&self) -> i32 {
        self.0.records()
    }

    /// Returns an upper bound for the encoded size of `record`, whatever its offset and timestamp.
    #[must_use]
    pub fn upper_bound(record: &RecordFields<'_>) -> usize {
        record.shared().max_size()
    }

    /// Appends `record` with this timestamp in milliseconds. Returns its index in the batch.
    pub fn append(&mut self, timestamp: Timestamp, record: &RecordFields<'_>) -> i32 {
        self.0.append(timestamp, &record.shared())
    }

    /// Compresses the records. [`SealedBatch::stamp`] then writes the header.
    ///
    /// # Errors
    /// The codec has failed, or the batch is longer than 2 GiB.
    pub fn seal(self, codec: Codec) -> Result<SealedBatch, RecordError> {
        self.0.seal(codec.shared()).map(SealedBatch).map_err(RecordError::of_batch)
    }
}

/// A batch whose records are final. The producer may still change the producer id, epoch and sequence in the header
/// before it resends the batch.
#[derive(Debug)]
pub struct SealedBatch(protocol::SealedBatch);

impl SealedBatch {
    /// Size of the encoded batch.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.size()
    }

    /// Decodes the batch's records. `stamp` must have written the header first.
    ///
    /// # Errors
    /// The codec cannot read its own output.
    pub(crate) fn records(&self) -> Result<Vec<Record>, RecordError> {
        let batch = Batches::new(self.0.bytes().clone()).next().ok_or(RecordError::Truncated("record batch"))??;
        batch.records(i32::MAX as usize)?.collect()
    }

    /// Marks the batch as part of a transaction, from the next call of `stamp` on.
    pub(crate) fn mark_transactional(&mut self) {
        self.0.mark_transactional();
    }

    /// Writes `stamp` into the header and returns the encoded batch. Repeated calls with the same stamp return the same
    /// buffer without copying.
    pub fn stamp(&mut self, stamp: ProducerStamp) -> Bytes {
        self.0.stamp(stamp.id, stamp.epoch, stamp.sequence)
    }
}
