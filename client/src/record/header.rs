//! The header of a record batch.

use millrace_protocol as protocol;
use millrace_types::{LeaderEpoch, Offset, ProducerId, Timestamp};

use super::{Codec, RecordError};

/// Size of the header of a batch.
pub const HEADER_BYTES: usize = protocol::HEADER_LEN;

/// The header of a record batch of format 2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record, even if compaction has removed it.
    pub base_offset: Offset,
    /// Bytes after the length field.
    pub batch_length: i32,
    /// Epoch of the leader that has appended the batch, or -1 in a batch that a producer sends.
    pub leader_epoch: LeaderEpoch,
    /// CRC-32C of all bytes after this field.
    pub crc: u32,
    /// Codec, timestamp type, and the flags for transactional and control batches.
    pub attributes: i16,
    /// Offset of the last record minus the base offset.
    pub last_offset_delta: i32,
    /// Base timestamp in milliseconds. Record timestamps are stored as deltas from it.
    pub base_timestamp: Timestamp,
    /// Greatest timestamp of the batch, in milliseconds.
    pub max_timestamp: Timestamp,
    /// The id of the idempotent producer, or -1.
    pub producer_id: ProducerId,
    /// The producer epoch, or -1.
    pub producer_epoch: i16,
    /// Sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// Number of records.
    pub count: i32,
}

impl BatchHeader {
    /// Reads the header at the start of `bytes`, and checks its length, format, record count and offsets.
    ///
    /// # Errors
    /// The header is incomplete, has another format, or has an impossible value.
    pub fn read(bytes: &[u8]) -> Result<Self, RecordError> {
        // Check the magic byte before parsing. It is at byte 16 in every format, and a message of format 0 or 1 may be
        // too short to parse as a format 2 header.
        if let Some(&magic) = bytes.get(16)
            && magic != 2
        {
            return Err(RecordError::Magic(magic.cast_signed()));
        }
        let header = protocol::BatchHeader::parse(bytes).map_err(RecordError::of_header)?;
        if header.records < 0 || header.last_offset_delta < 0 || header.base_offset < 0 {
            return Err(RecordError::Invalid("record count or offset"));
        }
        Ok(Self {
            base_offset: header.base_offset,
            batch_length: header.length,
            leader_epoch: header.leader_epoch,
            crc: header.crc,
            attributes: header.attributes,
            last_offset_delta: header.last_offset_delta,
            base_timestamp: header.base_timestamp,
            max_timestamp: header.max_timestamp,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            count: header.records,
        })
    }

    /// The corresponding header of `millrace-protocol`.
    fn shared(&self) -> protocol::BatchHeader {
        protocol::BatchHeader {
            base_offset: self.base_offset,
            length: self.batch_length,
            leader_epoch: self.leader_epoch,
            magic: 2,
            crc: self.crc,
            attributes: self.attributes,
            last_offset_delta: self.last_offset_delta,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.base_sequence,
            records: self.count,
        }
    }

    /// Size of the whole batch.
    #[must_use]
    pub fn total_bytes(&self) -> usize {
        self.shared().size()
    }

    /// Offset of the last record.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.shared().last_offset()
    }

    /// The codec of the records.
    ///
    /// # Errors
    /// The codec is unknown.
    pub fn codec(&self) -> Result<Codec, RecordError> {
        Codec::from_number(i16::from(self.shared().codec_number()))
    }

    /// Whether the timestamp type is LogAppendTime. If so, every record's timestamp is `max_timestamp`, the time at
    /// which the broker appended the batch.
    #[must_use]
    pub fn is_log_append_time(&self) -> bool {
        self.shared().timestamp_type() == protocol::TimestampType::LogAppendTime
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.shared().is_transactional()
    }

    /// Whether this is a control batch with a transaction marker. Consumers do not return such records.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.shared().is_control()
    }
}
