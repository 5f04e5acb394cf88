//! Opens and closes the batches of a reader.

use super::{Chunk, Reader};
use crate::config::{ConsumerConfig, Isolation};
use crate::core::consumer::memory::{Held, Opened};
use crate::error::ClientError;
use crate::model::TopicPartition;
use crate::record::{Batch, Codec, RecordError, Records};

impl Reader {
    /// Ends the wait for room, and opens the next batch unless one is open.
    pub(in crate::core::consumer) fn open_ahead(
        &mut self,
        partition: &TopicPartition,
        config: &ConsumerConfig,
    ) -> Result<(), ClientError> {
        self.lacks_room = false;
        if self.is_active() && self.records.is_none() {
            self.next_batch(config, true).map_err(|error| self.corrupt(partition, &error))?;
        }
        Ok(())
    }

    /// Makes the next buffered batch the current one, skipping batches that the application must not see. Returns
    /// `false` if no batch is left, or if it has to wait for room.
    pub(super) fn next_batch(&mut self, config: &ConsumerConfig, may_expand: bool) -> Result<bool, RecordError> {
        loop {
            let Some(chunk) = self.chunks.front_mut() else { return Ok(false) };
            let Some(batch) = chunk.batches.pop_front() else {
                self.chunks.pop_front();
                continue;
            };
            if !may_expand && batch.header.codec() != Ok(Codec::None) {
                chunk.batches.push_front(batch);
                self.lacks_room = true;
                return Ok(false);
            }
            let size = batch.header.total_bytes();
            let epoch = batch.header.leader_epoch;
            let last = batch.header.last_offset();
            self.buffered = self.buffered.saturating_sub(size);
            self.batches = self.batches.saturating_sub(1);
            let Some(records) = open(chunk, &batch, config)? else {
                self.position = self.position.max(last.saturating_add(1));
                self.leader_epoch = epoch;
                continue;
            };
            self.has_read_transaction |= batch.header.is_transactional();
            let expanded = records.unread_bytes();
            self.open =
                if expanded <= size { Held { fetched: size, expanded: 0 } } else { Held { fetched: 0, expanded } };
            self.records = Some((Opened::Whole(records), epoch, last));
            return Ok(true);
        }
    }

    pub(super) fn close_batch(&mut self) {
        if let Some((_, _, last)) = self.records.take()
            && self.receipts.lent.is_some()
        {
            self.receipts.pinned.push(last, self.open);
        }
        self.open = Held::default();
    }
}

/// Returns the records of `batch`, or `None` if the batch must be skipped: an empty batch, a control batch or, under
/// `ReadCommitted`, part of an aborted transaction.
fn open(chunk: &mut Chunk, batch: &Batch, config: &ConsumerConfig) -> Result<Option<Records>, RecordError> {
    if config.check_crcs {
        batch.verify()?;
    }
    let header = &batch.header;
    // Compaction leaves batches without records, including control batches whose marker it has removed.
    if header.count == 0 {
        return Ok(None);
    }
    if config.isolation == Isolation::ReadCommitted {
        while chunk.aborted.front().is_some_and(|(first, _)| *first <= header.last_offset()) {
            chunk.open_aborted.extend(chunk.aborted.pop_front().map(|(_, producer)| producer));
        }
        let aborted = header.is_transactional() && chunk.open_aborted.contains(&header.producer_id);
        if aborted {
            if batch.marker()? == Some(false) {
                chunk.open_aborted.remove(&header.producer_id);
            }
            return Ok(None);
        }
    }
    if header.is_control() {
        return Ok(None);
    }
    batch.records(config.client.max_response_bytes).map(Some)
}
