//! Kafka's limits of a batch, which apply to every topic.

use millrace_metadata::Topic;
use millrace_metadata::config::{Compression, TimestampType as TopicTimestampType};
use millrace_mutation::mutation;
use millrace_protocol::{BatchLimits, Codec, Levels, TimestampType};
use millrace_replica::MAX_BATCH;

use super::Client;
use crate::connection_state::ConnectionState;
use crate::settings::Settings;

/// Returns the limits of a batch that `client` writes to `topic`.
pub(super) fn of_batch(client: Client<'_>, topic: &Topic, allow_zstd: bool) -> BatchLimits {
    let settings = &topic.settings;
    let mut limits = BatchLimits {
        // A larger batch than `MAX_BATCH` could not be sent to a follower.
        max_message_bytes: usize::try_from(settings.max_message_bytes).unwrap_or(0).min(MAX_BATCH),
        timestamp_type: match settings.timestamp_type {
            TopicTimestampType::CreateTime => TimestampType::CreateTime,
            TopicTimestampType::LogAppendTime => TimestampType::LogAppendTime,
        },
        before_max_ms: settings.timestamp_before_max_ms,
        after_max_ms: settings.timestamp_after_max_ms,
        compression: match settings.compression {
            Compression::Producer => None,
            Compression::Uncompressed => Some(Codec::None),
            Compression::Gzip => Some(Codec::Gzip),
            Compression::Snappy => Some(Codec::Snappy),
            Compression::Lz4 => Some(Codec::Lz4),
            Compression::Zstd => Some(Codec::Zstd),
        },
        levels: Levels { gzip: settings.gzip_level, zstd: settings.zstd_level },
        require_key: settings.compact,
        allow_control: false,
        allow_zstd,
        distrust_headers: distrusts_headers(&client.front.settings),
        ..BatchLimits::default()
    };
    allow_for_wrong_clock(&mut limits, client.connection);
    limits
}

/// Widens the range of allowed timestamps by the amount by which this broker's time may be wrong. The refusal of a
/// timestamp is final, so the producer gets the benefit of the doubt.
fn allow_for_wrong_clock(limits: &mut BatchLimits, connection: &ConnectionState) {
    let may_be_ahead = connection.clock_doubt.max(connection.clock_lead.saturating_neg());
    let may_be_behind = connection.clock_lead.max(0);
    limits.before_max_ms = limits.before_max_ms.saturating_add(may_be_ahead);
    limits.after_max_ms = limits.after_max_ms.saturating_add(may_be_behind);
    if connection.clock_doubt == i64::MAX {
        limits.after_max_ms = i64::MAX;
    }
}

/// A header that contradicts its compressed records would give consumers wrong offsets, and searches wrong times.
#[mutation(TrustCompressedHeader => false)]
fn distrusts_headers(settings: &Settings) -> bool {
    settings.checks_compressed
}
