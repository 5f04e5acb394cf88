//! Rewrites a stored batch for compaction: with fewer records, with none, or with a delete horizon (KIP-534).
//!
//! A rewritten batch keeps its base offset, last offset, leader epoch and producer fields. Its records keep their
//! offsets and timestamps.

use std::borrow::Cow;
use std::ops::Range;

use millrace_types::{LeaderEpoch, Offset, Timestamp};

use crate::compress::{Codec, Levels};
use crate::crc::crc32c;
use crate::header::{BatchHeader, CRC_START, HEADER_LEN, LENGTH_END, TimestampType};
use crate::raw_record::RawRecord;
use crate::record::{RecordError, codec_of, decompressed};

impl BatchHeader {
    /// Returns a filler: a batch without records or producer that stands in for the removed records at `offsets`.
    /// The range must hold between 1 and 2^31 offsets.
    #[must_use]
    pub fn filler(offsets: &Range<Offset>, leader_epoch: LeaderEpoch) -> [u8; HEADER_LEN] {
        Self::without_records(offsets, HEADER_LEN as u64, (leader_epoch, -1)).with_checksum()
    }

    /// Whether the batch is a filler. It then has neither records nor a producer, and only occupies its offsets.
    #[must_use]
    pub const fn is_filler(&self) -> bool {
        self.records == 0 && !self.has_producer()
    }

    /// Returns this batch without its records. A log that is copied still learns the producer's sequence from it.
    #[must_use]
    pub fn emptied(&self) -> [u8; HEADER_LEN] {
        let mut header = Self { records: 0, length: Self::empty_length(), ..*self };
        header.set_codec(Codec::None);
        header.set_delete_horizon(None);
        header.base_timestamp = self.latest_timestamp();
        header.max_timestamp = self.latest_timestamp();
        header.with_checksum()
    }

    /// Returns the records of `batch`, which holds all bytes of this batch. Compressed records may have up to `limit`
    /// bytes after decompression.
    ///
    /// # Errors
    /// The records cannot be decompressed within the limit.
    pub fn plain_records<'a>(&self, batch: &'a [u8], limit: usize) -> Result<Cow<'a, [u8]>, RecordError> {
        decompressed(self, batch, limit)
    }

    /// Returns this batch with only the records `kept`, compressed with the same codec. `horizon` becomes its delete
    /// horizon.
    ///
    /// # Errors
    /// Compressing fails, or the batch is longer than 2 GiB.
    pub fn rewritten<'a>(
        &self,
        kept: impl Iterator<Item = RawRecord<'a>>,
        horizon: Option<Timestamp>,
    ) -> Result<Vec<u8>, RecordError> {
        let timestamp = |record: &RawRecord<'_>| self.base_timestamp.wrapping_add(record.timestamp_delta);
        let mut kept = kept.peekable();
        let base_timestamp = kept.peek().map_or(self.max_timestamp, timestamp);
        let mut header = Self { records: 0, base_timestamp, ..*self };
        header.set_delete_horizon(horizon);
        let mut batch = vec![0; HEADER_LEN];
        let mut latest = None;
        for record in kept {
            record.put(&mut batch, timestamp(&record).wrapping_sub(header.base_timestamp));
            header.records = header.records.saturating_add(1);
            latest = latest.max(Some(timestamp(&record)));
        }
        if self.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = latest.unwrap_or(self.max_timestamp);
        }
        let codec = codec_of(self)?;
        if codec != Codec::None {
            let plain = batch.split_off(HEADER_LEN);
            codec.compress(&plain, Levels::default(), &mut batch)?;
        }
        let size = batch.len();
        header.length = i32::try_from(size - LENGTH_END).map_err(|_| RecordError::TooLong { size })?;
        batch[..HEADER_LEN].copy_from_slice(&header.to_bytes());
        header.crc = crc32c(&batch[CRC_START..]);
        batch[..HEADER_LEN].copy_from_slice(&header.to_bytes());
        Ok(batch)
    }

    fn empty_length() -> i32 {
        i32::try_from(HEADER_LEN - LENGTH_END).unwrap_or(i32::MAX)
    }

    /// Returns the bytes of a batch that consists of this header alone.
    fn with_checksum(self) -> [u8; HEADER_LEN] {
        Self { crc: crc32c(&self.to_bytes()[CRC_START..]), ..self }.to_bytes()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{BatchBuilder, Record, RecordFields, RecordIter};

    fn records(batch: &[u8]) -> Vec<Record> {
        RecordIter::new(&Bytes::copy_from_slice(batch)).unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn kept_records_are_unchanged_with_every_codec_and_with_a_delete_horizon() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for horizon in [None, Some(1 << 50)] {
                let mut builder = BatchBuilder::new(0, codec).producer(7, 1, 40);
                for timestamp in [500, 300, 400, 900] {
                    let headers = std::iter::once((&b"name"[..], Some(&b"value"[..])));
                    builder.append(timestamp, &RecordFields { key: Some(b"key"), value: None, headers });
                }
                let batch = builder.build().unwrap();
                let header = BatchHeader::parse(&batch).unwrap();
                let plain = header.plain_records(&batch, 1 << 20).unwrap();
                let mut rest = &*plain;
                let raw: Vec<_> = (0..4).map(|_| RawRecord::take(&mut rest).unwrap()).collect();
                let short = header.rewritten(raw[1..3].iter().copied(), horizon).unwrap();
                let new = BatchHeader::parse(&short).unwrap();
                assert!(new.is_checksum_valid(&short));
                assert_eq!(records(&short), records(&batch)[1..3]);
                assert_eq!((new.last_offset(), new.last_sequence(), new.codec()), (3, 43, Some(codec)));
                assert_eq!((new.delete_horizon(), new.latest_timestamp()), (horizon, 400));
                let empty = BatchHeader::parse(&new.emptied()).unwrap();
                assert!(empty.is_checksum_valid(&new.emptied()) && !empty.is_filler());
                assert_eq!((empty.size(), empty.last_sequence(), empty.delete_horizon()), (HEADER_LEN, 43, None));
            }
        }
    }

    #[test]
    fn a_filler_is_a_valid_batch_without_records() {
        let filler = BatchHeader::filler(&(5..5 + (1 << 31)), 3);
        let header = BatchHeader::parse(&filler).unwrap();
        assert!(header.is_filler() && header.is_checksum_valid(&filler) && records(&filler).is_empty());
        assert_eq!((header.base_offset, header.last_offset(), header.leader_epoch), (5, 4 + (1 << 31), 3));
    }
}
