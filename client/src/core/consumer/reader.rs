//! Reads one partition: its position, the fetched batches, and their records.
//!
//! After a change of the leader, the reader validates its position (KIP-320), and fetches again the prefetched records
//! that the new leader may lack.

mod eviction;
mod opening;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{Instant, LeaderEpoch, Offset, ProducerId, Random};
use uuid::Uuid;

use super::memory::{Budget, Held, Opened};
use super::receipts::{Position, Receipts};
use super::reports::ResetCause;
use crate::config::{ClientConfig, ConsumerConfig};
use crate::core::backoff::Backoff;
use crate::core::lookup::LookupId;
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, OffsetSpec, TopicPartition};
use crate::record::{Batch, Batches, RecordError};

/// The state of a reader. It needs a position before it can fetch records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// The reader needs the committed offset of the group.
    Committed,
    /// The position must be reset to this `OffsetSpec`. The id is set while the lookup is in flight.
    Reset(OffsetSpec, Option<LookupId>),
    /// After a leader change, the reader checks for truncation: it asks the new leader for the end offset of the leader
    /// epoch of the last record read (KIP-320).
    Validating(LookupId),
    /// The reader has a valid position and can fetch records.
    Reading,
    /// The reader has no valid position. Polls return this error until the application seeks.
    Failed(ClientError),
}

/// The batches of one fetch response.
#[derive(Debug)]
struct Chunk {
    batches: VecDeque<Batch>,
    /// Aborted transactions that begin after the batch that is being read, each as its first offset and its producer
    /// id.
    aborted: VecDeque<(Offset, ProducerId)>,
    /// Producers whose aborted transaction has begun, but whose abort marker has not been read yet.
    open_aborted: BTreeSet<ProducerId>,
}

/// Maximum number of old positions that a reader remembers when its topic is repeatedly deleted and recreated.
const FORMER_TOPICS_MAX: usize = 32;

/// The position that the reader had reached in a topic before the topic was deleted and recreated.
#[derive(Debug)]
struct FormerTopic {
    topic_id: Uuid,
    read: (Offset, LeaderEpoch),
}

/// Reads one partition.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) stage: Stage,
    /// The stage before a rebalance, while the returning partition looks up its committed offset.
    pub(super) kept: Option<Stage>,
    /// Whether the records after the committed offset must be read again when the partition returns.
    pub(super) rereads: bool,
    /// The group's offset as this consumer has last read or written it.
    pub(super) committed: Option<Offset>,
    /// The position that has become invalid, while the next one is looked up.
    pub(super) left: Option<(Offset, ResetCause)>,
    /// Whether a batch of a transaction was opened.
    pub(super) has_read_transaction: bool,
    /// The id of the topic that is read, nil until a broker has reported it.
    pub(super) topic_id: Uuid,
    /// The reader's positions in deleted topics of the same name.
    former: VecDeque<FormerTopic>,
    /// Whether the reader has returned to an earlier topic id. This happens if the topic was recreated, and stale
    /// metadata then reports the old id again.
    pub(super) switched_back: bool,
    /// Whether the partition was never read before: neither a committed offset nor a seek has given the reader a
    /// position.
    pub(super) unread: bool,
    /// The offset of the next record for the application.
    pub(super) position: Offset,
    /// Leader epoch of the record before the position, -1 when unknown.
    pub(super) leader_epoch: LeaderEpoch,
    /// The position at the application's last poll. All earlier records count as processed.
    pub(super) processed: Option<(Offset, LeaderEpoch)>,
    /// The offset of the next record to fetch, not less than the position.
    pub(super) next_fetch: Offset,
    /// The partition's leader epoch when the position was last checked for truncation.
    pub(super) checked_epoch: LeaderEpoch,
    pub(super) paused: bool,
    /// Whether the partition is about to be given up, so that it returns no further records.
    pub(super) is_closing: bool,
    pub(super) receipts: Receipts,
    /// The broker whose session has the present `next_fetch`, and the leader epoch that it was told.
    pub(super) fetching: Option<(i32, LeaderEpoch)>,
    pub(super) retry_at: Instant,
    /// The follower that the leader has recommended, and until when to read from it (KIP-392).
    pub(super) preferred: Option<(i32, Instant)>,
    /// Until this time, the reader fetches from the leader even if the leader recommends a follower.
    pub(super) at_leader_until: Instant,
    /// A version of the metadata cache that is known to name the wrong leader. The reader fetches nothing until the
    /// cache has a newer version.
    pub(super) wrong_metadata: Option<u64>,
    pub(super) failures: u32,
    /// The offset of a corrupt batch. The backoff keeps growing, even across successful fetches, until the position has
    /// passed this offset.
    corrupt_at: Option<Offset>,
    /// Whether a corrupt batch was found and the next fetch has to wait.
    found_corruption: bool,
    pub(super) high_watermark: Offset,
    /// The last stable offset, and the time since which it is below the high watermark.
    pub(super) last_stable: (Offset, Instant),
    /// Bytes of the fetched batches that were not returned yet.
    pub(super) buffered: usize,
    /// The number of those batches.
    batches: usize,
    /// Bytes of the batch that is being read, after decompression.
    pub(super) open: Held,
    /// Whether the next batch waits for room to be decompressed.
    pub(super) lacks_room: bool,
    /// After an eviction: the size of a fetch, and the time of the last response with records.
    allowance: Option<(usize, Instant)>,
    /// The size of the largest batch in the last response.
    largest_batch: usize,
    chunks: VecDeque<Chunk>,
    records: Option<(Opened, LeaderEpoch, Offset)>,
}

impl Reader {
    pub(super) fn new(stage: Stage) -> Self {
        Self {
            stage,
            kept: None,
            rereads: false,
            committed: None,
            left: None,
            has_read_transaction: false,
            topic_id: Uuid::nil(),
            former: VecDeque::new(),
            switched_back: false,
            unread: false,
            position: 0,
            leader_epoch: -1,
            processed: None,
            next_fetch: 0,
            checked_epoch: -1,
            paused: false,
            is_closing: false,
            receipts: Receipts::default(),
            fetching: None,
            retry_at: Instant::ZERO,
            preferred: None,
            at_leader_until: Instant::ZERO,
            wrong_metadata: None,
            failures: 0,
            corrupt_at: None,
            found_corruption: false,
            high_watermark: -1,
            last_stable: (-1, Instant::ZERO),
            buffered: 0,
            batches: 0,
            open: Held::default(),
            lacks_room: false,
            allowance: None,
            largest_batch: 0,
            chunks: VecDeque::new(),
            records: None,
        }
    }

    /// Sets the position to `offset` and drops all fetched records.
    pub(super) fn start_at(&mut self, offset: Offset, leader_epoch: LeaderEpoch) {
        self.clear();
        self.stage = Stage::Reading;
        self.position = offset;
        self.leader_epoch = leader_epoch;
        self.next_fetch = offset;
        self.processed = Some((offset, leader_epoch));
        self.receipts.restart_at(offset);
    }

    /// Moves back to a record that the application has not processed, and drops the fetched records.
    pub(super) fn go_back(&mut self, position: Position) {
        (self.position, self.leader_epoch) = position;
        self.processed = self.processed.map(|_| position);
        self.receipts.restart_at(position.0);
        self.refetch();
    }

    pub(super) const fn has_position(&self) -> bool {
        matches!(self.stage, Stage::Reading | Stage::Validating(_))
    }

    /// The id of the topic to which the application's `offset` belongs. An offset that this reader has not reached may
    /// have been read in a deleted topic.
    pub(super) fn topic_of(&self, offset: Offset) -> Uuid {
        let former = self.former.back().filter(|former| self.position < offset && offset <= former.read.0);
        former.map_or(self.topic_id, |former| former.topic_id)
    }

    pub(super) fn is_fetching_from(&self, broker: i32) -> bool {
        self.fetching.is_some_and(|(source, _)| source == broker)
    }

    /// Drops the fetched records, and enters `stage` to look up a new position.
    pub(super) fn find(&mut self, stage: Stage) {
        self.clear();
        self.stage = stage;
        self.unread = false;
    }

    /// Enters `stage` to look up the initial position in a log that has not been read yet.
    pub(super) fn begin(&mut self, stage: Stage) {
        self.find(stage);
        self.unread = true;
    }

    /// Drops the fetched records and fetches again from the position. The response to a fetch in flight is ignored.
    pub(super) fn refetch(&mut self) {
        self.chunks.clear();
        self.close_batch();
        self.buffered = 0;
        self.batches = 0;
        self.lacks_room = false;
        self.next_fetch = self.position;
        self.fetching = None;
    }

    /// Whether the last buffered batch has a higher leader epoch than the last consumed record.
    pub(super) fn has_fetched_later_epoch(&self) -> bool {
        let last = self.chunks.back().and_then(|chunk| chunk.batches.back());
        last.is_some_and(|batch| batch.header.leader_epoch > self.leader_epoch)
            || self.records.as_ref().is_some_and(|(_, epoch, _)| *epoch > self.leader_epoch)
    }

    /// Resets the reader to `stage` because its topic was recreated with the id `topic_id`.
    ///
    /// A broker with stale metadata may briefly report the old topic id again. So the reader remembers its position for
    /// each id, and resumes there if that id reappears.
    pub(super) fn topic_recreated(&mut self, topic_id: Uuid, stage: Stage) {
        let mut former = std::mem::take(&mut self.former);
        if self.has_position() {
            let read = self.receipts.limit((self.position, self.leader_epoch));
            former.push_back(FormerTopic { topic_id: self.topic_id, read });
        }
        let known = former.iter().position(|log| log.topic_id == topic_id).and_then(|at| former.remove(at));
        if former.len() > FORMER_TOPICS_MAX {
            former.pop_front();
        }
        let left = self.has_position().then_some(self.position).or_else(|| self.left.map(|left| left.0));
        let left = left.map(|position| (position, ResetCause::Recreated));
        *self = Self { topic_id, former, left, paused: self.paused, is_closing: self.is_closing, ..Self::new(stage) };
        if let Some(log) = known {
            self.switched_back = true;
            self.start_at(log.read.0, log.read.1);
        }
    }

    fn clear(&mut self) {
        self.refetch();
        self.kept = None;
        self.left = None;
        self.rereads = false;
        self.retry_at = Instant::ZERO;
        self.corrupt_at = None;
        self.found_corruption = false;
    }

    /// Resets the backoff after a fetch with valid batches. If a corrupt batch was found earlier, the backoff is reset
    /// only once the position has passed that batch.
    pub(super) fn fetch_succeeded(&mut self) {
        self.fetching = None;
        self.corrupt_at = self.corrupt_at.filter(|at| self.position <= *at);
        if self.corrupt_at.is_none() {
            self.failures = 0;
        }
    }

    /// Counts a failure and delays the next fetch with a backoff.
    pub(super) fn pause(&mut self, now: Instant, config: &ClientConfig, random: &mut Random) {
        let pause = random.backoff(config.retry_backoff, config.retry_backoff_max, self.failures);
        self.failures = self.failures.saturating_add(1);
        self.retry_at = now.after(pause);
    }

    /// Makes the reader fetch only from the leader for `retry_backoff_max`. Otherwise the leader would at once
    /// recommend the follower that has just failed.
    pub(super) fn stay_at_leader(&mut self, now: Instant, config: &ClientConfig) {
        self.preferred = None;
        self.at_leader_until = now.after(config.retry_backoff_max);
    }

    /// Whether to read from the leader even if it recommends a follower.
    pub(super) fn stays_at_leader(&self, now: Instant) -> bool {
        self.at_leader_until > now
    }

    /// Returns whether a corrupt batch was found since the last call.
    pub(super) fn take_corruption(&mut self) -> bool {
        std::mem::take(&mut self.found_corruption)
    }

    /// Whether to fetch this partition now.
    pub(super) fn wants_fetch(&self, now: Instant, config: &ConsumerConfig) -> bool {
        self.is_active() && self.retry_at <= now && !self.is_full(config)
    }

    /// Whether more than one response is buffered, or so much that a slow partition would stop the others. A reader
    /// with an allowance does not prefetch.
    pub(super) fn is_full(&self, config: &ConsumerConfig) -> bool {
        self.buffered > usize::try_from(config.max_partition_fetch_bytes).unwrap_or(0)
            || self.held().fetched > Budget::new(config.prefetch_max_bytes).share(1)
            || (self.allowance.is_some() && self.is_ahead())
    }

    /// The memory that the fetched records take.
    pub(super) const fn held(&self) -> Held {
        let waiting = Held { fetched: self.buffered + self.batches * size_of::<Batch>(), expanded: 0 };
        waiting.plus(self.open).plus(self.receipts.pinned.held)
    }

    /// The last offset of the batch that is being read.
    pub(super) fn open_until(&self) -> Option<Offset> {
        self.records.as_ref().map(|(_, _, last)| *last)
    }

    pub(super) const fn is_active(&self) -> bool {
        !self.paused && !self.is_closing && matches!(self.stage, Stage::Reading)
    }

    pub(super) fn has_records(&self) -> bool {
        self.is_active() && self.is_ahead() && !self.receipts.is_window_full && !self.lacks_room
    }

    /// Whether the reader has buffered records that the application has not taken yet.
    pub(super) fn is_ahead(&self) -> bool {
        self.records.is_some() || !self.chunks.is_empty()
    }

    /// Adds the batches of a fetch response.
    ///
    /// # Errors
    /// `records` is not empty but yields no usable batch: the data is corrupt, incomplete, or entirely before the fetch
    /// offset.
    pub(super) fn fetched(
        &mut self,
        records: Bytes,
        mut aborted: Vec<(Offset, ProducerId)>,
    ) -> std::result::Result<(), RecordError> {
        let mut batches = VecDeque::new();
        let mut rest = Batches::new(records);
        let mut bad = None;
        let mut behind = false;
        for batch in rest.by_ref() {
            let batch = match batch.and_then(|batch| self.in_place(batch)) {
                Ok(batch) => batch,
                Err(error) => {
                    bad = Some(error);
                    break;
                }
            };
            // Compare the last offset, not the base offset: the broker returns whole batches, so the first one may
            // start before the fetch offset.
            if batch.header.last_offset() >= self.next_fetch {
                self.next_fetch = batch.header.last_offset().saturating_add(1);
                batches.push_back(batch.detached());
            } else {
                behind = true;
            }
        }
        if batches.is_empty() {
            let cut_short = (rest.remaining() > 0).then_some(RecordError::Truncated("record batch"));
            // Batches that all lie before the fetch offset are an error. Otherwise the consumer would refetch them
            // forever, without a backoff.
            let behind = behind.then_some(RecordError::Invalid("offset"));
            return bad.or(cut_short).or(behind).map_or(Ok(()), Err);
        }
        // Keep the batches before a corrupt one. The next fetch begins with the corrupt batch and reports it.
        aborted.sort_unstable();
        batches.shrink_to_fit();
        self.batches += batches.len();
        self.largest_batch = batches.iter().map(|batch| batch.header.total_bytes()).max().unwrap_or(0);
        self.buffered += batches.iter().map(|batch| batch.header.total_bytes()).sum::<usize>();
        self.chunks.push_back(Chunk { batches, aborted: aborted.into(), open_aborted: BTreeSet::new() });
        Ok(())
    }

    /// Returns `batch` if its offsets are plausible, and an error otherwise. This check is needed because the checksum
    /// does not cover the base offset.
    ///
    /// A batch counts as corrupt if it starts after the fetch offset and also reaches the high watermark. Accepting it
    /// would skip all records between the fetch offset and the batch. A batch that starts at or before the fetch offset
    /// may extend beyond the high watermark. Kafka determines the high watermark before it reads the log, and the log
    /// can grow in between.
    fn in_place(&self, batch: Batch) -> std::result::Result<Batch, RecordError> {
        let last = batch.header.last_offset();
        let follows = batch.header.base_offset <= self.next_fetch;
        let beyond = self.high_watermark >= 0 && last >= self.high_watermark && !follows;
        if beyond || batch.header.base_offset > last { Err(RecordError::Invalid("offset")) } else { Ok(batch) }
    }

    /// Returns the next buffered record, and advances the position.
    ///
    /// # Errors
    /// A batch is corrupt. The position stays before it, and the consumer fetches it again after a pause.
    pub(super) fn next(
        &mut self,
        partition: &TopicPartition,
        config: &ConsumerConfig,
        may_expand: bool,
    ) -> Result<Option<ConsumerRecord>> {
        loop {
            if self.records.is_none()
                && !self.next_batch(config, may_expand).map_err(|error| self.corrupt(partition, &error))?
            {
                return Ok(None);
            }
            let Some((records, leader_epoch, last_offset)) = &mut self.records else { return Ok(None) };
            let leader_epoch = *leader_epoch;
            let last_offset = *last_offset;
            match records.next_record() {
                Some(Ok(record)) if record.offset < self.position => {}
                Some(Ok(record)) => {
                    self.position = record.offset + 1;
                    self.leader_epoch = leader_epoch;
                    if record.offset == last_offset && self.open.expanded > 0 {
                        self.close_batch();
                    }
                    return Ok(Some(ConsumerRecord {
                        topic: Arc::clone(&partition.topic),
                        partition: partition.partition,
                        offset: record.offset,
                        leader_epoch,
                        timestamp: record.timestamp,
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    }));
                }
                Some(Err(error)) => return Err(self.corrupt(partition, &error)),
                None => {
                    self.close_batch();
                    // Compaction may have removed the batch's last records. So take the next position from the last
                    // offset in the batch's header, not from the last record.
                    self.position = self.position.max(last_offset.saturating_add(1));
                    self.leader_epoch = leader_epoch;
                }
            }
        }
    }

    fn corrupt(&mut self, partition: &TopicPartition, error: &RecordError) -> ClientError {
        let position = self.position;
        self.clear();
        self.corrupt_at = Some(position);
        self.found_corruption = true;
        corrupt(partition, position, error)
    }
}

/// The error for an unreadable batch.
pub(in crate::core) fn corrupt(partition: &TopicPartition, offset: Offset, error: &RecordError) -> ClientError {
    if let RecordError::Compression { codec, .. } = error
        && !codec.is_built_in()
    {
        let name = codec.name();
        return ClientError::config(format!("reading {partition} needs the Cargo feature `{name}` of millrace-client"));
    }
    ClientError::Corrupt {
        topic: Arc::clone(&partition.topic),
        partition: partition.partition,
        offset,
        reason: Arc::from(error.to_string()),
    }
}
