//! The 61-byte header of a record batch, and its parser.

use std::ops::Range;

use millrace_types::{LeaderEpoch, NO_PRODUCER_ID, NO_SEQUENCE, Offset, ProducerId, Timestamp};
use thiserror::Error;

use crate::compress::Codec;
use crate::crc::crc32c;
use crate::raw_record::RawRecord;

/// Bytes of the header.
pub const HEADER_LEN: usize = 61;
/// Bytes that the `length` field does not count: the base offset and the length itself.
pub(crate) const LENGTH_END: usize = 12;
/// Position of the first byte covered by the checksum: the attributes.
pub const CRC_START: usize = 21;
/// The only supported format version.
const MAGIC: i8 = 2;

const CODEC_MASK: i16 = 0x07;
const LOG_APPEND_TIME: i16 = 0x08;
pub(crate) const TRANSACTIONAL: i16 = 0x10;
pub(crate) const CONTROL: i16 = 0x20;
const DELETE_HORIZON: i16 = 0x40;

/// The bytes of a header.
pub(crate) type RawHeader = [u8; HEADER_LEN];

/// Whether the timestamps of a batch come from the producer or the leader (`message.timestamp.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum TimestampType {
    /// Each record has the producer's timestamp.
    #[default]
    CreateTime,
    /// All records have the time of the leader's append, which is stored as the batch's max timestamp.
    LogAppendTime,
}

/// The fields of a record batch's header (KIP-98), in the order of the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Bytes that follow this field.
    pub length: i32,
    /// Epoch of the leader that appended the batch.
    pub leader_epoch: LeaderEpoch,
    /// Format version; 2 in every parsed header.
    pub magic: i8,
    /// CRC-32C from the attributes to the batch's end.
    pub crc: u32,
    /// Bits 0-2 codec, 3 timestamp type, 4 transactional, 5 control, 6 delete horizon.
    pub attributes: i16,
    /// Offset of the last record, relative to the first.
    pub last_offset_delta: i32,
    /// Timestamp of the first record. If attribute bit 6 is set, this is instead the delete horizon of compaction.
    pub base_timestamp: Timestamp,
    /// The greatest timestamp of the batch.
    pub max_timestamp: Timestamp,
    /// The idempotent producer, or -1.
    pub producer_id: ProducerId,
    /// The producer's epoch, or -1.
    pub producer_epoch: i16,
    /// Sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// Number of records.
    pub records: i32,
}

/// The reason why bytes do not start with a batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// There are fewer bytes than a header has.
    #[error("{available} bytes are fewer than the {HEADER_LEN} of a batch header")]
    Short {
        /// Number of bytes.
        available: usize,
    },
    /// The length field is less than that of a batch without records.
    #[error("batch length {length} is below {}", HEADER_LEN - LENGTH_END)]
    Length {
        /// The field's value.
        length: i32,
    },
    /// The batch has another format version.
    #[error("batch format (magic) {magic} is not 2")]
    Magic {
        /// The field's value.
        magic: i8,
    },
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`. Checks only that the header is complete, that its length field is
    /// large enough for a header, and that the format version is 2.
    ///
    /// # Errors
    /// See [`HeaderError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, HeaderError> {
        let raw: &RawHeader = bytes.first_chunk().ok_or(HeaderError::Short { available: bytes.len() })?;
        let header = Self {
            base_offset: i64::from_be_bytes(field(raw, 0)),
            length: i32::from_be_bytes(field(raw, 8)),
            leader_epoch: i32::from_be_bytes(field(raw, 12)),
            magic: i8::from_be_bytes(field(raw, 16)),
            crc: u32::from_be_bytes(field(raw, 17)),
            attributes: i16::from_be_bytes(field(raw, 21)),
            last_offset_delta: i32::from_be_bytes(field(raw, 23)),
            base_timestamp: i64::from_be_bytes(field(raw, 27)),
            max_timestamp: i64::from_be_bytes(field(raw, 35)),
            producer_id: i64::from_be_bytes(field(raw, 43)),
            producer_epoch: i16::from_be_bytes(field(raw, 51)),
            base_sequence: i32::from_be_bytes(field(raw, 53)),
            records: i32::from_be_bytes(field(raw, 57)),
        };
        if header.magic != MAGIC {
            return Err(HeaderError::Magic { magic: header.magic });
        }
        if usize::try_from(header.length).is_ok_and(|length| length >= HEADER_LEN - LENGTH_END) {
            Ok(header)
        } else {
            Err(HeaderError::Length { length: header.length })
        }
    }

    /// Returns the header of an empty batch without a producer.
    pub(crate) const fn empty(timestamp: Timestamp) -> Self {
        Self {
            base_offset: 0,
            length: 0,
            leader_epoch: -1,
            magic: MAGIC,
            crc: 0,
            attributes: 0,
            last_offset_delta: 0,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: -1,
            base_sequence: NO_SEQUENCE,
            records: 0,
        }
    }

    /// Returns the header of an empty placeholder batch that replaces the records at `offsets`.
    ///
    /// `size` is the batch's total size in bytes. `leader_epoch` is the leader epoch of the replaced records, and
    /// `newest` is their greatest timestamp. The checksum is not computed.
    #[must_use]
    pub fn without_records(offsets: &Range<Offset>, size: u64, replaced: (LeaderEpoch, Timestamp)) -> Self {
        let (leader_epoch, newest) = replaced;
        let narrow = |number: i64| i32::try_from(number).unwrap_or(i32::MAX);
        Self {
            base_offset: offsets.start,
            length: i32::try_from(size).unwrap_or(i32::MAX).saturating_sub(narrow(LENGTH_END as i64)),
            leader_epoch,
            last_offset_delta: narrow(offsets.end - offsets.start - 1),
            ..Self::empty(newest)
        }
    }

    /// The header as bytes.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; HEADER_LEN] {
        let mut raw = [0; HEADER_LEN];
        set(&mut raw, 0, self.base_offset.to_be_bytes());
        set(&mut raw, 8, self.length.to_be_bytes());
        set(&mut raw, 12, self.leader_epoch.to_be_bytes());
        set(&mut raw, 16, self.magic.to_be_bytes());
        set(&mut raw, 17, self.crc.to_be_bytes());
        set(&mut raw, 21, self.attributes.to_be_bytes());
        set(&mut raw, 23, self.last_offset_delta.to_be_bytes());
        set(&mut raw, 27, self.base_timestamp.to_be_bytes());
        set(&mut raw, 35, self.max_timestamp.to_be_bytes());
        set(&mut raw, 43, self.producer_id.to_be_bytes());
        set(&mut raw, 51, self.producer_epoch.to_be_bytes());
        set(&mut raw, 53, self.base_sequence.to_be_bytes());
        set(&mut raw, 57, self.records.to_be_bytes());
        raw
    }

    /// Bytes of the whole batch.
    #[must_use]
    pub fn size(&self) -> usize {
        usize::try_from(self.length).unwrap_or(0) + LENGTH_END
    }

    /// Offset of the last record.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta))
    }

    /// Sequence number of the last record, or -1 without a producer. Sequences wrap from `i32::MAX` to 0.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        if self.has_producer() { increment_sequence(self.base_sequence, self.last_offset_delta) } else { -1 }
    }

    /// The codec of the records, or `None` if the attributes name an unknown one.
    #[must_use]
    pub fn codec(&self) -> Option<Codec> {
        Codec::from_number(self.codec_number())
    }

    /// The number of the codec in the attributes, which may be unknown.
    #[must_use]
    pub const fn codec_number(&self) -> u8 {
        (self.attributes & CODEC_MASK) as u8
    }

    /// Whether an idempotent producer wrote the batch.
    #[must_use]
    pub const fn has_producer(&self) -> bool {
        self.producer_id > NO_PRODUCER_ID
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    pub const fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether the batch holds a control record, which consumers do not see.
    #[must_use]
    pub const fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// Whether the timestamps come from the producer or the leader.
    #[must_use]
    pub const fn timestamp_type(&self) -> TimestampType {
        if self.attributes & LOG_APPEND_TIME == 0 { TimestampType::CreateTime } else { TimestampType::LogAppendTime }
    }

    /// Whether the header's max timestamp is plausible. Some producers leave it unset, or set it below the first
    /// record's timestamp.
    #[must_use]
    pub fn has_max_timestamp(&self) -> bool {
        let is_set = self.max_timestamp > 0 && self.max_timestamp >= self.base_timestamp;
        let is_rewritten = self.records <= 0 || self.delete_horizon().is_some();
        is_set || is_rewritten || self.timestamp_type() == TimestampType::LogAppendTime
    }

    /// The time from which compaction may remove the batch's tombstones or its transaction marker (KIP-534), if
    /// compaction has set one.
    #[must_use]
    pub const fn delete_horizon(&self) -> Option<Timestamp> {
        if self.attributes & DELETE_HORIZON == 0 { None } else { Some(self.base_timestamp) }
    }

    /// Sets or clears the delete horizon. A horizon takes the place of the base timestamp.
    pub(crate) const fn set_delete_horizon(&mut self, horizon: Option<Timestamp>) {
        self.attributes &= !DELETE_HORIZON;
        if let Some(horizon) = horizon {
            self.attributes |= DELETE_HORIZON;
            self.base_timestamp = horizon;
        }
    }

    /// Returns the header's max timestamp. If that value is implausible, returns the first record's timestamp instead,
    /// provided that it is greater.
    #[must_use]
    pub fn latest_timestamp(&self) -> Timestamp {
        if self.has_max_timestamp() { self.max_timestamp } else { self.max_timestamp.max(self.base_timestamp) }
    }

    /// The offset of a record of this batch.
    #[must_use]
    pub fn offset_of(&self, record: &RawRecord<'_>) -> Offset {
        self.base_offset.saturating_add(i64::from(record.offset_delta))
    }

    /// Returns the timestamp of `record`, a record of this batch. With LogAppendTime, this is the leader's append time.
    #[must_use]
    pub fn timestamp_of(&self, record: &RawRecord<'_>) -> Timestamp {
        match self.timestamp_type() {
            TimestampType::CreateTime => self.base_timestamp.wrapping_add(record.timestamp_delta),
            TimestampType::LogAppendTime => self.max_timestamp,
        }
    }

    /// Sets the codec in the attributes.
    pub(crate) const fn set_codec(&mut self, codec: Codec) {
        self.attributes = (self.attributes & !CODEC_MASK) | codec as i16;
    }

    /// Sets the time of the leader's append. The caller must update the checksum.
    pub(crate) const fn set_log_append_time(&mut self, now: Timestamp) {
        self.attributes |= LOG_APPEND_TIME;
        self.max_timestamp = now;
    }

    /// Whether the header's checksum matches `batch`, which holds all bytes of this batch.
    #[must_use]
    pub fn is_checksum_valid(&self, batch: &[u8]) -> bool {
        batch.get(CRC_START..).is_some_and(|covered| crc32c(covered) == self.crc)
    }
}

/// Adds `delta` to the sequence number `sequence`, wrapping from `i32::MAX` to 0.
pub(crate) fn increment_sequence(sequence: i32, delta: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(delta);
    i32::try_from(sum).unwrap_or_else(|_| i32::try_from(sum - (i64::from(i32::MAX) + 1)).unwrap_or(0))
}

/// Returns the `N` bytes from `at`. The indexing cannot panic: every caller passes a constant range inside the header.
#[inline]
fn field<const N: usize>(raw: &RawHeader, at: usize) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&raw[at..at + N]);
    bytes
}

/// Overwrites the `N` bytes from `at`.
#[inline]
fn set<const N: usize>(raw: &mut RawHeader, at: usize, bytes: [u8; N]) {
    raw[at..at + N].copy_from_slice(&bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> BatchHeader {
        BatchHeader {
            base_offset: 0x0102_0304_0506_0708,
            length: 0x1112_1314,
            leader_epoch: 0x2122_2324,
            magic: 2,
            crc: 0x3132_3334,
            attributes: 0x0014,
            last_offset_delta: 9,
            base_timestamp: 5,
            max_timestamp: 6,
            producer_id: 7,
            producer_epoch: 8,
            base_sequence: i32::MAX - 3,
            records: 10,
        }
    }

    #[test]
    fn the_fields_have_kafkas_positions() {
        let raw = header().to_bytes();
        assert_eq!(&raw[..17], &[1, 2, 3, 4, 5, 6, 7, 8, 0x11, 0x12, 0x13, 0x14, 0x21, 0x22, 0x23, 0x24, 2]);
        assert_eq!(&raw[17..23], &[0x31, 0x32, 0x33, 0x34, 0, 0x14]);
        assert_eq!(BatchHeader::parse(&raw), Ok(header()));
    }

    #[test]
    fn attributes_and_derived_fields() {
        let header = header();
        assert_eq!(header.codec(), Some(Codec::Zstd));
        assert!(header.is_transactional() && !header.is_control());
        assert_eq!(header.timestamp_type(), TimestampType::CreateTime);
        assert_eq!(header.last_sequence(), 5, "sequences wrap to 0 after i32::MAX");
        assert_eq!(header.size(), 0x1112_1314 + 12);
        assert_eq!(increment_sequence(i32::MAX, 1), 0);
    }

    #[test]
    fn a_missing_greatest_timestamp_is_that_of_the_first_record() {
        let newest = |base_timestamp, max_timestamp| {
            let header = BatchHeader { base_timestamp, max_timestamp, ..header() };
            (header.has_max_timestamp(), header.latest_timestamp())
        };
        assert_eq!(newest(5, 6), (true, 6));
        assert_eq!(newest(-1, 6), (true, 6));
        for left_out in [-1, 0, 4, i64::MIN] {
            assert_eq!(newest(5, left_out), (false, 5), "{left_out}");
        }
        assert_eq!(newest(-1, -1), (false, -1));
        let stamped = BatchHeader { attributes: LOG_APPEND_TIME, base_timestamp: 9, ..header() };
        assert_eq!(
            (stamped.has_max_timestamp(), stamped.latest_timestamp()),
            (true, 6),
            "the leader's time may be below the first record's"
        );
    }

    #[test]
    fn bytes_without_a_header_are_refused() {
        assert_eq!(BatchHeader::parse(&[0; 60]), Err(HeaderError::Short { available: 60 }));
        assert_eq!(BatchHeader::parse(&[0; 61]), Err(HeaderError::Magic { magic: 0 }));
        let mut short = header();
        for length in [-1, 0, 48] {
            short.length = length;
            assert_eq!(BatchHeader::parse(&short.to_bytes()), Err(HeaderError::Length { length }));
        }
    }

    #[test]
    fn any_bytes_parse_or_are_refused() {
        bolero::check!().with_iterations(2000).for_each(|bytes: &[u8]| {
            if let Ok(header) = BatchHeader::parse(bytes) {
                assert_eq!(header.to_bytes(), bytes[..HEADER_LEN]);
                assert!(header.size() >= HEADER_LEN);
                let _ = (header.last_offset(), header.last_sequence(), header.codec(), header.is_checksum_valid(bytes));
            }
        });
    }
}
