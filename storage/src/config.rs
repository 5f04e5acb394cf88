//! The settings of one log, from the configuration of its topic and of the broker.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_protocol::TimestampType;
use millrace_types::{FolderId, LeaderEpoch, ProducerId, TierSettings, TopicPartition};

use crate::disk::Disk;
use crate::integrity::Scrubber;
use crate::poison::Poison;
use crate::producer_state::ProducerLimits;
use crate::segment::{OpenSegments, SegmentDirectory};
use crate::shared_journal::SharedJournal;

/// The settings of a log's compaction. Times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionConfig {
    /// Time for which tombstones and transaction markers stay after their first pass (`delete.retention.ms`).
    pub delete_retention_ms: i64,
    /// Age that all records of a segment must have before it is compacted (`min.compaction.lag.ms`).
    pub min_lag_ms: i64,
    /// Age of a record at which it is compacted whatever the dirty ratio is (`max.compaction.lag.ms`).
    pub max_lag_ms: i64,
    /// Share of bytes that are not compacted yet at which a pass begins (`min.cleanable.dirty.ratio`).
    pub min_dirty_ratio: f64,
    /// Maximum size of the key map in bytes (`log.cleaner.dedupe.buffer.size`).
    pub map_bytes: u64,
    /// Maximum rate of reads and writes together (`log.cleaner.io.max.bytes.per.second`).
    pub bytes_per_second: u64,
    /// Time between two checks whether a pass is due (`log.cleaner.backoff.ms`).
    pub backoff: Duration,
    /// Whether a segment is sealed for its age without an append. Kafka waits for one.
    pub seals_idle: bool,
}

impl Default for CompactionConfig {
    /// The defaults of Kafka, except for the byte rate, which Kafka does not limit, and for `seals_idle`.
    fn default() -> Self {
        Self {
            delete_retention_ms: 24 * 3_600_000,
            min_lag_ms: 0,
            max_lag_ms: i64::MAX,
            min_dirty_ratio: 0.5,
            map_bytes: 128 << 20,
            bytes_per_second: 128 << 20,
            backoff: Duration::from_secs(15),
            seals_idle: true,
        }
    }
}

/// The settings of conditional appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConditionalConfig {
    /// The memory for keys (`conditional.append.max.bytes`); 0 if none are kept.
    pub max_bytes: u64,
    /// Whether the values are kept too.
    pub keeps_values: bool,
}

/// The queues whose jobs a log holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueConfig {
    /// The ids of their share groups (`queue.names`). There is at least one.
    pub names: Vec<Arc<str>>,
    /// The size of one queue's unfinished jobs above which producers are refused (`queue.max.bytes`).
    pub max_bytes: u64,
}

/// The sizes of the units in the store. Only tests change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierSizes {
    /// The bytes of a block, unless one batch is larger.
    pub block: u32,
    /// The bytes of batches in an object, unless one block is larger.
    pub object: u32,
    /// The number of entries at which a manifest moves them into a page.
    pub page: u32,
}

impl Default for TierSizes {
    fn default() -> Self {
        Self { block: 1 << 20, object: 128 << 20, page: 1_024 }
    }
}

/// Settings of a log. Sizes are in bytes, times in milliseconds.
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// Bytes after which a segment is rolled (`segment.bytes`).
    pub segment_bytes: u64,
    /// Size of the offset index, at 8 bytes per entry, after which a segment is rolled (`segment.index.bytes`).
    pub segment_index_bytes: u64,
    /// Age after which a segment is rolled (`segment.ms`).
    pub segment_ms: i64,
    /// Maximum jitter subtracted from the roll age (`segment.jitter.ms`), so that logs do not all roll at the same
    /// time.
    pub segment_jitter_ms: i64,
    /// Age after which a segment is deleted (`retention.ms`); negative for never.
    pub retention_ms: i64,
    /// Log size above which the oldest segments are deleted (`retention.bytes`). A negative value means no limit.
    pub retention_bytes: i64,
    /// Whether retention is checked at the same moments as in the broker's other logs, as in Kafka. It is fixed while
    /// the log is open.
    pub aligns_retention: bool,
    /// The queues that the leader asks before retention deletes records; `None` if the topic has none.
    pub queues: Option<Arc<QueueConfig>>,
    /// The settings of compaction; `None` if the log is not compacted.
    pub compaction: Option<CompactionConfig>,
    /// The settings of conditional appends; `None` if the topic has none.
    pub conditional: Option<ConditionalConfig>,
    /// The settings of tiered storage; `None` if the topic has no folder in the store.
    pub tier: Option<Arc<TierSettings>>,
    /// The sizes of the units in the store.
    pub tier_sizes: TierSizes,
    /// The latest folder that the topic has given up.
    pub gone_folder: FolderId,
    /// The producers whose copied transactions stay open at the cut (rule E17); `None` while they are unknown.
    pub carried: Option<Arc<[ProducerId]>>,
    /// Maximum size of a batch (`max.message.bytes`).
    pub max_message_bytes: usize,
    /// Bytes of log between two entries of the offset index (`index.interval.bytes`).
    pub index_interval_bytes: u32,
    /// Records after which the log must be flushed (`flush.messages`).
    pub flush_messages: u64,
    /// Age of the oldest unflushed append at which the log must be flushed (`flush.ms`).
    pub flush_ms: i64,
    /// Whether timestamps are those of the producer or of the broker (`message.timestamp.type`).
    pub timestamp_type: TimestampType,
    /// Bytes initially allocated for a segment file. It is also the least step by which the file grows.
    pub initial_segment_bytes: u64,
    /// Bytes of appends between two recovery points. Only tests change it.
    pub recovery_point_bytes: u64,
    /// Time after which the files of deleted segments are removed (`file.delete.delay.ms`).
    pub file_delete_delay_ms: i64,
    /// Time after which an idle producer is forgotten (`producer.id.expiration.ms`).
    pub producer_expiration_ms: i64,
    /// Maximum number of known producers; those idle for the longest time are forgotten first. Producers with an open
    /// transaction are never forgotten, and the same limit applies to them separately.
    pub max_producers: usize,
    /// The batches of lower leader epochs are restored ones, whose producers the log forgets. It is fixed while the log
    /// is open.
    pub restored_below: LeaderEpoch,
    /// Whether small appends become durable in `journal`. Earlier releases cannot open the directory afterwards.
    pub is_journaled: bool,
    /// The shared journal of the disk.
    pub journal: SharedJournal,
    /// The limits on open segment files, on indexes and on space ahead, shared by all logs of a disk.
    pub open_segments: OpenSegments,
    /// The rate limit and statistics of the scrub, which reads sealed segments in the background to find corruption.
    /// Shared by all logs of the broker.
    pub integrity: Scrubber,
}

impl ProducerLimits {
    pub(crate) const fn of(config: &LogConfig) -> Self {
        Self { count: config.max_producers, restored_below: config.restored_below, idle_below: 0 }
    }
}

impl Default for LogConfig {
    /// The defaults of Kafka, except for `flush.messages`: it is 1 here, so acknowledged records are flushed.
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_index_bytes: 10 << 20,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            retention_ms: 7 * 24 * 3_600_000,
            retention_bytes: -1,
            aligns_retention: false,
            queues: None,
            compaction: None,
            conditional: None,
            tier: None,
            tier_sizes: TierSizes::default(),
            gone_folder: 0,
            carried: Some(Arc::default()),
            max_message_bytes: 1024 * 1024 + 12,
            index_interval_bytes: 4096,
            flush_messages: 1,
            flush_ms: i64::MAX,
            timestamp_type: TimestampType::CreateTime,
            initial_segment_bytes: 64 << 10,
            recovery_point_bytes: 32 << 20,
            file_delete_delay_ms: 60_000,
            producer_expiration_ms: 24 * 3_600_000,
            max_producers: 10_000,
            restored_below: 0,
            is_journaled: true,
            journal: SharedJournal::default(),
            open_segments: OpenSegments::default(),
            integrity: Scrubber::default(),
        }
    }
}

impl LogConfig {
    /// Maximum size of a segment in bytes. As in Kafka, a file position must fit into an `i32`.
    pub(crate) const SEGMENT_MAX: u64 = i32::MAX as u64;
    /// Size of a Kafka index entry, used to convert `segment.index.bytes` into a number of entries.
    ///
    /// Our entries are larger, because they also serve as the time index. Counting with Kafka's size makes a topic roll
    /// its segments at the same point as in Kafka.
    const INDEX_ENTRY: u64 = 8;

    /// Whether the log's owner may keep records that have expired.
    pub(crate) const fn may_keep_expired(&self) -> bool {
        self.queues.is_some()
    }

    /// Whether the log is that of a key-value store, whose offsets are revisions and tokens.
    #[must_use]
    pub fn is_store(&self) -> bool {
        self.conditional.is_some_and(|config| config.keeps_values && config.max_bytes > 0)
    }

    /// Returns the size at which a segment is rolled: `segment_bytes`, capped so that file positions fit into an `i32`.
    #[must_use]
    pub fn segment_limit(&self) -> u64 {
        self.segment_bytes.clamp(1, Self::SEGMENT_MAX)
    }

    /// Maximum size of a batch. It must respect `max.message.bytes`, and fit into a segment.
    pub(crate) fn batch_limit(&self) -> usize {
        self.max_message_bytes.min(usize::try_from(self.segment_limit()).unwrap_or(usize::MAX))
    }

    /// The place of the segments of the log in `dir`.
    pub(crate) fn home(&self, disk: &Arc<dyn Disk>, dir: &Path, partition: TopicPartition) -> SegmentDirectory {
        let pool = self.open_segments.clone();
        let journal = self.journal.clone();
        SegmentDirectory {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            pool,
            partition,
            journal,
            poison: Poison::default(),
        }
    }

    /// The most bytes that one flush makes durable in the shared journal; 0 if the log always flushes its own files.
    /// Other logs than those that flush before each acknowledgement would only write their bytes twice.
    pub(crate) fn journal_limit(&self) -> usize {
        if self.is_journaled && self.flush_messages <= 1 { self.journal.max_entry() } else { 0 }
    }

    /// A smaller segment gets no recovery point, since its scan costs no more than two further files.
    pub(crate) fn least_point_bytes(&self) -> u64 {
        (self.recovery_point_bytes / 512).max(1)
    }

    /// Maximum number of entries of an offset index. A segment is rolled when its index would exceed this number.
    pub(crate) fn index_limit(&self) -> u64 {
        self.segment_index_bytes / Self::INDEX_ENTRY
    }
}
