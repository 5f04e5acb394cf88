//! Reads a range of one partition, with one response in memory.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use millrace_client::ClientError;
use millrace_host::{FetchLimits, LeaderClient, Read, RetryBudget};
use millrace_protocol::legacy::upgrade;
use millrace_protocol::{BatchHeader, RawRecord, RecordIter};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Offset};

use super::context::Partition;
use super::side::Side;
use crate::error::{Error, Result};
use crate::fetcher::batches::first;
use crate::source::{End, failed_read};

const FETCH_BYTES: i32 = 1 << 20;

/// The end of a range that reaches the high watermark of its first response.
pub(super) const OPEN_END: Offset = Offset::MAX;

/// A batch that has records.
#[derive(Clone)]
pub(super) struct Batch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    /// Whether the batch is neither a marker nor known to be aborted.
    pub(super) is_visible: bool,
}

pub(super) struct Reader<'a> {
    side: &'a Side<'a>,
    partition: Partition<'a>,
    /// The offsets that are not fetched yet.
    pub(super) unread: Range<Offset>,
    /// The log start offset, if it has overtaken the reader.
    pub(super) skipped_to: Option<Offset>,
    is_stable: bool,
    batches: VecDeque<Batch>,
}

impl<'a> Reader<'a> {
    /// The range must end at or below `limit`. Only with [`End::Stable`] does the reader learn of aborted batches.
    pub(super) fn new(side: &'a Side<'a>, partition: Partition<'a>, unread: Range<Offset>, limit: End) -> Self {
        Self { side, partition, unread, skipped_to: None, is_stable: limit == End::Stable, batches: VecDeque::new() }
    }

    /// Returns the next batch, until [`Self::pop`] removes it. It may have records outside of the range.
    pub(super) async fn peek(&mut self) -> Result<Option<Batch>> {
        while self.batches.is_empty() && !self.unread.is_empty() {
            let data = self.side.retry(async || self.fetch().await).await?;
            self.side.pace(data.records.as_ref().map_or(0, Bytes::len)).await;
            self.take(data)?;
        }
        Ok(self.batches.front().cloned())
    }

    pub(super) fn pop(&mut self) {
        self.batches.pop_front();
    }

    /// Visits the records of a visible batch, each with its offset.
    pub(super) fn records(&self, batch: &Batch, mut visit: impl FnMut(Offset, &RawRecord<'_>)) -> Result<()> {
        if batch.is_visible {
            let unreadable = || self.unreadable(batch.header.base_offset);
            let plain = batch.header.plain_records(&batch.bytes, RecordIter::MAX_DECOMPRESSED);
            let mut rest = &*plain.map_err(|_| unreadable())?;
            while !rest.is_empty() {
                let record =
                    RawRecord::take(&mut rest).ok().filter(RawRecord::has_valid_headers).ok_or_else(unreadable)?;
                visit(batch.header.offset_of(&record), &record);
            }
        }
        Ok(())
    }

    /// Visits the remaining visible records of the range. Returns whether none of its offsets lacks a record.
    pub(super) async fn visit(mut self, mut visit: impl FnMut(Offset, &RawRecord<'_>)) -> Result<bool> {
        let range = self.unread.clone();
        let mut found = 0;
        while let Some(batch) = self.peek().await? {
            found += i64::from(batch.header.records);
            self.records(&batch, |offset, record| {
                if range.contains(&offset) {
                    visit(offset, record);
                }
            })?;
            self.pop();
        }
        Ok(found >= self.unread.end - range.start)
    }

    /// Returns a response that moves the reader on.
    async fn fetch(&self) -> Result<PartitionData> {
        let name = &*self.partition.topic.name;
        let at = self.unread.start;
        let is_open = self.unread.end == OPEN_END;
        let leaders = &|_: &str, _| self.side.leader(self.partition);
        let ask = LeaderClient { brokers: self.side.brokers, leaders, retry_budget: RetryBudget::NONE };
        let reads = [Read { partition: self.partition.number, offset: at, last_epoch: -1, max_bytes: FETCH_BYTES }];
        let wait = Duration::from_secs(if is_open { 0 } else { 2 });
        let limits = FetchLimits { max_bytes: FETCH_BYTES, wait, is_committed: self.is_stable };
        // A quota, a remote store or a new leader can leave a response empty, so that proves no gap.
        let not_yet = || {
            let message = Some(format!("{} serves no records at offset {at}", self.partition).into());
            Error::Source(ClientError::Broker { api: "Fetch", code: ErrorCode::OffsetNotAvailable, message })
        };
        match ask.fetch(name, &reads, limits).await.answers.remove(0) {
            Ok(data) if is_open || data.records.as_ref().is_some_and(|bytes| !bytes.is_empty()) => Ok(data),
            Ok(_) => Err(not_yet()),
            Err(failure) if failure.code() == ErrorCode::OffsetOutOfRange => {
                let start = self.side.ends(&[self.partition], End::Start).await?.into_iter().find(|start| *start > at);
                let data = PartitionData::default().with_error_code(failure.code().code());
                Ok(data.with_log_start_offset(start.ok_or_else(not_yet)?))
            }
            Err(failure) => Err(failed_read(failure, Operation::Read, name)),
        }
    }

    fn take(&mut self, data: PartitionData) -> Result<()> {
        if data.error_code != 0 {
            self.unread.start = data.log_start_offset;
            self.skipped_to = Some(data.log_start_offset);
            return Ok(());
        }
        let before = self.unread.clone();
        if self.unread.end == OPEN_END {
            self.unread.end = data.high_watermark;
        }
        let mut bytes = upgrade(data.records.unwrap_or_default());
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        let mut aborting = BTreeSet::new();
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        while let Ok(Some(header)) = first(&bytes, self.unread.start) {
            while let Some(begun) = aborted.pop_if(|transaction| transaction.first_offset <= header.last_offset()) {
                aborting.insert(begun.producer_id.0);
            }
            if header.is_control() {
                aborting.remove(&header.producer_id);
            }
            let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
            let bytes = bytes.split_to(header.size());
            let is_visible = !header.is_control() && !is_aborted;
            if header.records > 0 && header.last_offset() >= self.unread.start && header.base_offset < self.unread.end {
                self.batches.push_back(Batch { header, bytes, is_visible });
            }
            self.unread.start = self.unread.start.max(header.last_offset() + 1);
        }
        if self.unread == before { Err(self.unreadable(before.start)) } else { Ok(()) }
    }

    fn unreadable(&self, at: Offset) -> Error {
        Error::refused(format!(
            "{}: {} has a batch at offset {at} that cannot be read",
            self.partition,
            self.side.name()
        ))
    }
}
