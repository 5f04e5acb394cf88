//! Bounds the settings by which a topic could take the disk, the memory or the threads of all others.
//!
//! Kafka accepts these values, and existing topics have them. So they are not refused, but have a limited effect. The
//! operator lifts each bound by the broker's default of the key.

use super::layers::Layers;
use super::settings::TopicSettings;
use super::{
    BrokerKey, DEFAULT_COMPRESSION_ZSTD_LEVEL, LOG_INDEX_INTERVAL_BYTES, LOG_PREALLOCATE, LOG_SEGMENT_DELETE_DELAY_MS,
    MEMORY_BUDGET_BYTES,
};

const MINUTE_MS: i64 = 60_000;
const PAGE: i32 = 4_096;

impl TopicSettings {
    pub(super) fn bounded(mut self, layers: &Layers<'_>) -> Self {
        let int = |key: BrokerKey<i64>| i32::try_from(layers.get(key)).unwrap_or(i32::MAX);
        // No owner is charged for the empty end of a file, or for a deleted segment.
        self.preallocate = self.preallocate && layers.get(LOG_PREALLOCATE);
        self.file_delete_delay_ms =
            self.file_delete_delay_ms.min(layers.get(LOG_SEGMENT_DELETE_DELAY_MS).max(MINUTE_MS));
        let Some(budget) = layers.get(MEMORY_BUDGET_BYTES) else { return self };
        // A dense index takes memory, unless it is tiny. With a sparse one, each read walks far on a shared thread.
        let usual = int(LOG_INDEX_INTERVAL_BYTES);
        let least = if self.segment_index_bytes <= PAGE { 0 } else { usual.min(PAGE) };
        self.index_interval_bytes = self.index_interval_bytes.clamp(least, usual.max(1 << 20));
        // For a large batch, the encoder takes tens of MiB above level 9, and hundreds above level 19.
        let most = if budget < 2 << 30 { 9 } else { 19 };
        self.zstd_level = self.zstd_level.min(int(DEFAULT_COMPRESSION_ZSTD_LEVEL).max(most));
        self
    }

    /// Whether the topic begins segments much sooner than is usual, and sooner than by the broker's `defaults`.
    #[must_use]
    pub fn has_small_segments(&self, defaults: &Self) -> bool {
        self.segment_bytes < defaults.segment_bytes.min(16 << 20)
            || self.segment_index_bytes < defaults.segment_index_bytes.min(32 << 10)
            || self.least_roll_ms() < defaults.least_roll_ms().min(10 * MINUTE_MS)
    }

    fn least_roll_ms(&self) -> i64 {
        let compaction = if self.compact { self.max_compaction_lag_ms } else { i64::MAX };
        let upload = self.tier.as_ref().map_or(i64::MAX, |tier| tier.segment_ms);
        self.segment_ms.min(compaction).min(upload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;

    #[test]
    fn only_the_broker_lifts_a_bound() {
        let table = [
            ("preallocate", "log.preallocate", "true"),
            ("file.delete.delay.ms", "log.segment.delete.delay.ms", "999999"),
            ("index.interval.bytes", "log.index.interval.bytes", "0"),
            ("compression.zstd.level", "compression.zstd.level", "22"),
        ];
        let effect = |lifted: usize| {
            let broker = table.iter().take(lifted).map(|row| (row.1, row.2));
            let config = BrokerConfig::new(broker).unwrap().with_memory(Some(1));
            let overrides = table.map(|row| (row.0.to_owned(), row.2.to_owned())).into();
            let topic = TopicSettings::resolve(&overrides, &config.layers());
            (topic.preallocate, topic.file_delete_delay_ms, topic.index_interval_bytes, topic.zstd_level)
        };
        assert_eq!([effect(0), effect(4)], [(false, 60_000, 4_096, 9), (true, 999_999, 0, 22)]);
    }
}
