//! Limits that a topic and a request set for a produced batch.

use millrace_types::Timestamp;

use super::BatchError;
use crate::compress::{Codec, Levels};
use crate::conditional::KeyedBatch;
use crate::header::{BatchHeader, LENGTH_END, TimestampType};
use crate::record::RecordIter;

/// Limits that a topic and a request set for a produced batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchLimits {
    /// Maximum bytes of a batch (`max.message.bytes`).
    pub max_message_bytes: usize,
    /// Whether the topic's timestamps come from the producer or the leader (`message.timestamp.type`).
    pub timestamp_type: TimestampType,
    /// Maximum age of a timestamp in milliseconds (`message.timestamp.before.max.ms`); `i64::MAX` for no limit.
    pub before_max_ms: i64,
    /// Milliseconds by which a timestamp may be in the future (`message.timestamp.after.max.ms`); `i64::MAX` for no
    /// limit.
    pub after_max_ms: i64,
    /// The topic's `compression.type`. `None` means `producer`: batches are stored with the producer's codec.
    pub compression: Option<Codec>,
    /// Compression levels for batches that the broker recompresses, because `compression` differs from the producer's
    /// codec.
    pub levels: Levels,
    /// Whether every record must have a key, as in compacted topics. A delete horizon is then refused too.
    pub require_key: bool,
    /// Whether to accept control batches, and batches that have a producer id but no sequence number. Set only for the
    /// broker's own writes.
    pub allow_control: bool,
    /// Whether the request's version allows Zstandard (Produce 7 and later, KIP-110).
    pub allow_zstd: bool,
    /// Whether the topic has `conditional.append.enable`.
    pub is_conditional: bool,
    /// Whether the topic validates the schemas of keys, and those of values.
    pub has_schemas: [bool; 2],
    /// Whether the header is compared with the records even if they are compressed (`compressed.batch.check.enable`).
    /// It is off by default, since the broker's own batches need no such check.
    pub distrust_headers: bool,
}

impl BatchLimits {
    /// Whether the check must hold all records of a compressed batch in memory. This is so if the topic requires keys, has
    /// conditional appends, validates schemas, or limits the age of the producer's timestamps.
    pub(super) fn concern_records(&self) -> bool {
        let bounded_below = self.timestamp_type == TimestampType::CreateTime && self.before_max_ms != i64::MAX;
        self.require_key || self.is_conditional || self.has_schemas != [false; 2] || bounded_below
    }

    /// Whether compressed records must be read to confirm `header`. A max timestamp that is implausible or outside the
    /// allowed range is never trusted.
    pub(super) fn distrust(&self, header: &BatchHeader, now: Timestamp) -> bool {
        let is_plausible = || header.has_max_timestamp() && self.check_timestamp(header.max_timestamp, now).is_ok();
        self.distrust_headers || (self.timestamp_type == TimestampType::CreateTime && !is_plausible())
    }

    /// Whether the base timestamp is later than all records. Indexes and retention would take it for the batch's time.
    pub(super) fn needs_new_base(&self, header: &BatchHeader, max_timestamp: Timestamp) -> bool {
        self.distrust_headers
            && self.timestamp_type == TimestampType::CreateTime
            && BatchHeader { max_timestamp, ..*header }.latest_timestamp() > max_timestamp
    }

    /// Maximum bytes of a compressed batch's records after decompression.
    pub(super) fn max_decompressed(&self) -> usize {
        let limit = if self.is_conditional { KeyedBatch::MAX_DECOMPRESSED } else { RecordIter::MAX_DECOMPRESSED };
        RecordIter::affordable(limit.max(self.max_message_bytes))
    }

    /// Checks that a timestamp is unset or within the allowed range around `now`.
    pub(super) fn check_timestamp(&self, timestamp: Timestamp, now: Timestamp) -> Result<(), BatchError> {
        let earliest = now.saturating_sub(self.before_max_ms);
        let latest = now.saturating_add(self.after_max_ms);
        if timestamp == -1 || (earliest..=latest).contains(&timestamp) {
            Ok(())
        } else {
            Err(BatchError::Timestamp { timestamp, earliest, latest, records: Vec::new() })
        }
    }
}

impl Default for BatchLimits {
    /// Kafka's defaults for a topic, and the newest request version.
    fn default() -> Self {
        Self {
            max_message_bytes: 1024 * 1024 + LENGTH_END,
            timestamp_type: TimestampType::CreateTime,
            before_max_ms: i64::MAX,
            after_max_ms: 3_600_000,
            compression: None,
            levels: Levels::default(),
            require_key: false,
            allow_control: false,
            allow_zstd: true,
            is_conditional: false,
            has_schemas: [false; 2],
            distrust_headers: false,
        }
    }
}
