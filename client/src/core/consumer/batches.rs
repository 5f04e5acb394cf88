//! Hands out records in batches, each record with a receipt.

use std::time::Duration;

use super::readers::Entry;
use super::{ConsumerCore, DeliveryId};
use crate::config::Isolation;
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, GroupOffsets};

impl ConsumerCore {
    /// Begins a run with batches, and returns `max_poll_interval`.
    pub(crate) fn begin_batches(&mut self, is_transactional: bool) -> Result<Duration> {
        self.check_run()?;
        if is_transactional {
            self.group_id().ok_or(ClientError::State { reason: "transactions need a group_id" })?;
            self.is_transactional = true;
            self.config.auto_commit = false;
            self.config.isolation = Isolation::ReadCommitted;
            self.readers.for_each(|entry| entry.reader.refetch());
        }
        Ok(self.config.max_poll_interval)
    }

    /// Takes up to `max_poll_records` records.
    pub(crate) fn next_batch(&mut self) -> Result<Option<Vec<(ConsumerRecord, DeliveryId)>>> {
        let Some(first) = self.next_with_ticket()? else { return Ok(None) };
        let mut batch = vec![first];
        while batch.len() < self.config.max_poll_records {
            // The records so far are returned, and the error waits for the next poll.
            let Ok(Some(next)) = self.next_with_ticket().map_err(|error| self.report_error(error)) else { break };
            batch.push(next);
        }
        Ok(Some(batch))
    }

    /// Returns the offsets that cover the oldest unfinished records, which have these `tickets`.
    pub(crate) fn offsets_after(&self, tickets: &[DeliveryId]) -> Result<GroupOffsets> {
        let mut offsets = self.group_offsets()?;
        if !tickets.iter().all(|ticket| self.is_current(ticket)) {
            let cause = ClientError::State { reason: "a partition of the batch was revoked or deleted" };
            return Err(ClientError::MustAbort { cause: Box::new(cause) });
        }
        let Some(last) = tickets.last() else { return Ok(offsets) };
        for (partition, reader) in self.readers.iter() {
            if let Some(at) = offsets.offsets.get_mut(partition) {
                let next = reader.receipts.first_after(last);
                (at.offset, at.leader_epoch) = next.unwrap_or((reader.position, reader.leader_epoch));
            }
        }
        Ok(offsets)
    }

    /// Takes back an unfinished record and all later ones of its partition, so that they are read again.
    pub(crate) fn give_back(&mut self, ticket: &DeliveryId) {
        if let Some(Entry { reader, .. }) = self.entry_mut(ticket)
            && let Some(position) = reader.receipts.before(ticket)
        {
            reader.go_back(position);
        }
    }
}
