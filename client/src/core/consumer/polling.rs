//! Hands records, errors and rebalances to the application.

use millrace_types::Now;

use super::group::Phase;
use super::reader::Stage;
use super::{ConsumerCore, Polled};
use crate::error::{ClientError, Result};
use crate::model::ConsumerRecord;

impl ConsumerCore {
    /// Begins a poll. The records of earlier polls now count as processed.
    pub fn poll_begun(&mut self, now: Now) {
        self.returned = 0;
        self.readers.mark_processed();
        self.group_polled(now.instant);
        self.auto_commit(now.instant);
    }

    /// Continues the last poll for a stream, if it has returned fewer than `max_poll_records` and no rebalance waits. The
    /// member stays in its group, but no further record counts as processed.
    pub(crate) fn continue_poll(&mut self, now: Now) -> bool {
        let continues = (1..self.config.max_poll_records).contains(&self.returned) && self.is_settled();
        if continues {
            self.group.iter_mut().for_each(|group| group.last_poll = Some(now.instant));
            self.auto_commit(now.instant);
        }
        continues
    }

    /// Returns a pending rebalance or error, or else up to `max` buffered records. Successive polls read the partitions
    /// in round-robin order.
    ///
    /// # Errors
    /// Returns the next pending error. The application can keep polling unless the error is fatal.
    pub fn poll(&mut self, max: usize) -> Result<Polled> {
        match self.interruption(true)? {
            Some(polled) => Ok(polled),
            None => Ok(self.next_records(max)?.map_or(Polled::Nothing, Polled::Records)),
        }
    }

    /// Polls like [`ConsumerCore::poll`], but returns one record at most. A partition's turn ends after `max` records.
    ///
    /// # Errors
    /// Returns the next pending error. The application can keep polling unless the error is fatal.
    pub fn poll_one(&mut self, max: usize) -> Result<Polled> {
        match self.interruption(true)? {
            Some(polled) => Ok(polled),
            None => Ok(self.next_record(max)?.map_or(Polled::Nothing, |record| Polled::Records(vec![record]))),
        }
    }

    /// Takes a further record after [`ConsumerCore::poll_one`]. Returns `None` if there is none, or if the next poll has
    /// something else to return.
    pub fn next_ahead(&mut self) -> Option<ConsumerRecord> {
        self.interruption(false).ok()?.is_none().then_some(())?;
        self.next_record(self.config.max_poll_records).map_err(|error| self.report_error(error)).ok()?
    }

    /// Returns the result of a poll that may not take records. With `reports`, that can be a pending error.
    pub(crate) fn interruption(&mut self, reports: bool) -> Result<Option<Polled>> {
        if self.closed {
            return Err(ClientError::Closed);
        }
        if self.is_leaving() {
            return Ok(Some(Polled::Nothing));
        }
        if let Some(rebalance) = self.pending_rebalance() {
            return Ok(Some(Polled::Rebalance(rebalance)));
        }
        self.readers.file_dirty();
        if reports {
            if let Some(error) = self.group_fatal().or_else(|| self.errors.pop_front()) {
                return Err(self.on_group(error));
            }
            if let Some(Stage::Failed(error)) = self.readers.first_failed().map(|reader| &reader.stage) {
                return Err(error.clone());
            }
        }
        Ok(self.withholds_records().then_some(Polled::Nothing))
    }

    /// Whether each poll fails with the same error until the application acts.
    pub(crate) fn has_lasting_error(&self) -> bool {
        self.group_fatal().is_some() || (self.errors.is_empty() && self.readers.first_failed().is_some())
    }

    /// Whether the polls since the last `advance` have left no work for another one.
    pub(crate) fn is_calm(&self) -> bool {
        self.is_settled() && !self.changed && !self.readers.has_dirty() && !self.commits.is_due()
    }

    fn is_settled(&self) -> bool {
        self.group.as_ref().is_none_or(|group| {
            let has_changes = group.incremental.as_ref().is_some_and(|member| member.has_changes);
            matches!(group.phase, Phase::Out)
                || (matches!(group.phase, Phase::Stable) && !has_changes && group.rejoin.is_none())
        })
    }

    pub(crate) fn next_records(&mut self, max: usize) -> Result<Option<Vec<ConsumerRecord>>> {
        let Some(first) = (max > 0).then(|| self.next_record(max)).transpose()?.flatten() else { return Ok(None) };
        let mut records = Vec::with_capacity(if self.readers.buffered() > 0 { max.min(1024) } else { 1 });
        records.push(first);
        while records.len() < max {
            // The records so far are returned, and the error waits for the next poll.
            let Ok(Some(record)) = self.next_record(max).map_err(|error| self.report_error(error)) else { break };
            records.push(record);
        }
        Ok(Some(records))
    }

    pub(crate) fn next_record(&mut self, quantum: usize) -> Result<Option<ConsumerRecord>> {
        while let Some(slot) = self.readers.next_ready(quantum) {
            if let Some(record) = self.readers.take(slot, &self.config)? {
                self.records_returned();
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}
