//! Writes a record batch: records are appended, the batch is sealed, and the producer's id, epoch and sequence are
//! written into its header.

use bytes::{Bytes, BytesMut};
use millrace_types::{ProducerId, Timestamp};

use crate::compress::{Codec, Levels};
use crate::crc::crc32c;
use crate::header::{BatchHeader, CRC_START, HEADER_LEN, LENGTH_END};
use crate::raw_record::RecordFields;
use crate::record::RecordError;

/// Collects records into one batch of format v2.
#[derive(Debug, Clone)]
pub struct BatchBuilder {
    /// The header. Length, codec and checksum are set when the batch is sealed.
    header: BatchHeader,
    /// How [`Self::build`] compresses the records.
    codec: Codec,
    /// Timestamp of records that are pushed without their own.
    timestamp: Timestamp,
    /// Space for the header, then the uncompressed records.
    batch: Vec<u8>,
}

impl BatchBuilder {
    /// An empty batch. Its records get `timestamp` unless they are pushed with their own.
    #[must_use]
    pub fn new(timestamp: Timestamp, codec: Codec) -> Self {
        Self { codec, timestamp, header: BatchHeader::empty(timestamp), ..Self::with_capacity(HEADER_LEN) }
    }

    /// An empty batch with room for `bytes`, header included.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        let mut batch = Vec::with_capacity(bytes.max(HEADER_LEN));
        batch.resize(HEADER_LEN, 0);
        Self { header: BatchHeader::empty(0), codec: Codec::None, timestamp: 0, batch }
    }

    /// Sets the idempotent producer of the batch.
    #[must_use]
    pub const fn producer(mut self, id: ProducerId, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as part of its producer's transaction.
    #[must_use]
    pub const fn transactional(mut self) -> Self {
        self.header.attributes |= crate::header::TRANSACTIONAL;
        self
    }

    /// Marks the batch as a control batch of its producer's transaction.
    pub(crate) const fn control(mut self) -> Self {
        self.header.attributes |= crate::header::TRANSACTIONAL | crate::header::CONTROL;
        self
    }

    /// Appends a record with the batch's timestamp and no headers.
    #[must_use]
    pub fn push(self, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        let timestamp = self.timestamp;
        self.push_at(timestamp, key, value)
    }

    /// Appends a record with its own timestamp and no headers.
    #[must_use]
    pub fn push_at(mut self, timestamp: Timestamp, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        self.append(timestamp, &RecordFields { key, value, headers: std::iter::empty() });
        self
    }

    /// Appends a record and returns its index in the batch, from 0.
    pub fn append<'a, H>(&mut self, timestamp: Timestamp, record: &RecordFields<'a, H>) -> i32
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    {
        let header = &mut self.header;
        if header.records == 0 {
            header.base_timestamp = timestamp;
            header.max_timestamp = timestamp;
        }
        let at = header.records;
        record.put(&mut self.batch, timestamp.wrapping_sub(header.base_timestamp), at);
        header.max_timestamp = header.max_timestamp.max(timestamp);
        header.last_offset_delta = at;
        header.records += 1;
        at
    }

    /// Bytes of the batch so far, before compression.
    #[must_use]
    pub fn size(&self) -> usize {
        self.batch.len()
    }

    /// Number of records so far.
    #[must_use]
    pub const fn records(&self) -> i32 {
        self.header.records
    }

    /// The bytes of the batch, with base offset 0 and an unknown leader epoch.
    ///
    /// # Errors
    /// Compressing fails, or the batch is longer than 2 GiB.
    pub fn build(self) -> Result<Bytes, RecordError> {
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = self.header;
        let codec = self.codec;
        Ok(self.seal(codec)?.stamp(producer_id, producer_epoch, base_sequence))
    }

    /// Compresses the records. [`SealedBatch::stamp`] then writes the header.
    ///
    /// # Errors
    /// Compressing fails, or the batch is longer than 2 GiB.
    pub fn seal(self, codec: Codec) -> Result<SealedBatch, RecordError> {
        let Self { mut header, mut batch, .. } = self;
        if codec != Codec::None {
            let mut packed = Vec::with_capacity(HEADER_LEN + batch.len() / 2);
            packed.resize(HEADER_LEN, 0);
            codec.compress(batch.get(HEADER_LEN..).unwrap_or_default(), Levels::default(), &mut packed)?;
            batch = packed;
        }
        let size = batch.len();
        header.length = i32::try_from(size - LENGTH_END).map_err(|_| RecordError::TooLong { size })?;
        header.set_codec(codec);
        Ok(SealedBatch { header, batch: Bytes::from(batch), is_stamped: false })
    }
}

/// A batch whose records are final. The producer id, epoch and sequence in its header may still change between attempts
/// to send it.
#[derive(Debug)]
pub struct SealedBatch {
    header: BatchHeader,
    batch: Bytes,
    /// Whether `header` has been written into `batch`.
    is_stamped: bool,
}

impl SealedBatch {
    /// Bytes of the whole batch.
    #[must_use]
    pub fn size(&self) -> usize {
        self.batch.len()
    }

    /// The bytes of the batch, with the header of the last call of [`Self::stamp`].
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.batch
    }

    /// Marks the batch as part of a transaction. The next call of [`Self::stamp`] writes the mark into the header.
    pub const fn mark_transactional(&mut self) {
        self.is_stamped &= self.header.is_transactional();
        self.header.attributes |= crate::header::TRANSACTIONAL;
    }

    /// Writes the producer id, epoch and sequence into the header and returns the batch. Further calls with the same
    /// values share the same memory.
    pub fn stamp(&mut self, producer_id: ProducerId, producer_epoch: i16, base_sequence: i32) -> Bytes {
        let header = BatchHeader { producer_id, producer_epoch, base_sequence, ..self.header };
        if self.is_stamped && header == self.header {
            return self.batch.clone();
        }
        self.header = header;
        // If no other `Bytes` shares the batch's buffer, the header is overwritten in place. Otherwise the batch is
        // copied first.
        let mut batch =
            std::mem::take(&mut self.batch).try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        write_header(&mut batch, &self.header);
        self.header.crc = crc32c(batch.get(CRC_START..).unwrap_or_default());
        write_header(&mut batch, &self.header);
        self.batch = batch.freeze();
        self.is_stamped = true;
        self.batch.clone()
    }
}

fn write_header(batch: &mut BytesMut, header: &BatchHeader) {
    if let Some(start) = batch.first_chunk_mut() {
        *start = header.to_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RecordIter, TimestampType};

    #[test]
    fn pushed_records_are_read_back() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let batch = BatchBuilder::new(1000, codec)
                .push(Some(b"k"), Some(b"v"))
                .push_at(990, None, Some(&[7; 300]))
                .push_at(1010, Some(b""), None)
                .build()
                .expect("builds");
            let iter = RecordIter::new(&batch).expect("a whole batch");
            assert!(iter.header().is_checksum_valid(&batch));
            assert_eq!(iter.header().max_timestamp, 1010);
            assert_eq!(iter.header().timestamp_type(), TimestampType::CreateTime);
            let records: Vec<_> = iter.map(|record| record.expect("well formed")).collect();
            let seen: Vec<_> =
                records.iter().map(|r| (r.offset, r.timestamp, r.key.clone(), r.value.clone())).collect();
            let bytes = |text: &[u8]| Some(Bytes::copy_from_slice(text));
            assert_eq!(
                seen,
                [(0, 1000, bytes(b"k"), bytes(b"v")), (1, 990, None, bytes(&[7; 300])), (2, 1010, bytes(b""), None),]
            );
        }
    }

    #[test]
    fn a_batch_follows_the_definition_byte_for_byte() {
        // The expected bytes are taken from the format's definition (Kafka documentation, 5.3 Record Batch).
        let bytes = BatchBuilder::new(1, Codec::None).push(Some(b"k"), Some(b"v")).build().expect("builds");
        assert_eq!(&bytes[HEADER_LEN..], [16, 0, 0, 0, 2, b'k', 2, b'v', 0]);
        assert_eq!(&bytes[8..12], 58_i32.to_be_bytes(), "length after the length field");
        assert_eq!(&bytes[12..17], [0xff, 0xff, 0xff, 0xff, 2], "leader epoch -1, magic 2");
        assert_eq!(bytes[43..53], [0xff; 10], "neither producer id nor epoch");
    }

    #[test]
    fn another_producer_changes_only_the_header() {
        let mut sealed = BatchBuilder::new(5, Codec::None).push(None, Some(b"v")).seal(Codec::None).expect("seals");
        let first = sealed.stamp(1, 0, 10);
        assert_eq!(first.as_ptr(), sealed.stamp(1, 0, 10).as_ptr(), "the same producer shares the bytes");
        let other = sealed.stamp(1, 1, 0);
        let header = BatchHeader::parse(&other).expect("a header");
        assert!(header.is_checksum_valid(&other));
        assert_eq!((header.producer_epoch, header.base_sequence), (1, 0));
        assert_eq!(first[HEADER_LEN..], other[HEADER_LEN..]);
        assert_eq!(BatchHeader::parse(&first).expect("a header").base_sequence, 10, "bytes in use do not change");
    }
}
