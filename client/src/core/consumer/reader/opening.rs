//! Opens and closes the batches of a reader.

use super::{Chunk, Reader};
use crate::config::{ConsumerConfig, Isolation};
use crate::core::consumer::memory::{Held, Opened, Room};
use crate::record::{Batch, RecordError, Records};

impl Reader {
    /// Makes the next buffered batch the current one, skipping batches that the application must not see. Returns
    /// `false` if no batch is left.
    pub(super) fn next_batch(&mut self, config: &ConsumerConfig, room: Room) -> Result<bool, RecordError> {
        loop {
            let Some(chunk) = self.chunks.front_mut() else { return Ok(false) };
            let Some(batch) = chunk.batches.pop_front() else {
                self.chunks.pop_front();
                continue;
            };
            let (size, epoch, last) =
                (batch.header.total_bytes(), batch.header.leader_epoch, batch.header.last_offset());
            self.buffered = self.buffered.saturating_sub(size);
            self.batches = self.batches.saturating_sub(1);
            let Some(records) = open(chunk, &batch, config)? else {
                (self.position, self.leader_epoch) = (self.position.max(last.saturating_add(1)), epoch);
                continue;
            };
            self.has_read_transaction |= batch.header.is_transactional();
            let expanded = records.unread_bytes();
            let (opened, cut) = if expanded <= size {
                self.open.fetched = size;
                (Opened::Whole(records), None)
            } else if self.receipts.pinned.held.expanded < room.expanded {
                self.open.expanded = expanded;
                (Opened::Whole(records), None)
            } else {
                Opened::excerpt(records, self.position, room.excerpt)?
            };
            if cut.is_some() {
                chunk.batches.push_front(batch);
                self.buffered += size;
                self.batches += 1;
            }
            self.records = Some((opened, epoch, cut.unwrap_or(last)));
            return Ok(true);
        }
    }

    pub(super) fn close_batch(&mut self) {
        if let Some((_, _, last)) = self.records.take().filter(|_| self.receipts.lent.is_some()) {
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
