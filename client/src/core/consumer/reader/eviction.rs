//! Reduces a reader to its share of the memory, and keeps its fetches small until it keeps up again.

use std::time::Duration;

use millrace_types::Instant;

use super::Reader;
use crate::config::ConsumerConfig;
use crate::core::consumer::memory::Pinned;
use crate::error::Result;
use crate::model::TopicPartition;

/// A reader keeps up if it needs its next response within this time.
const KEEP_UP_TIME: Duration = Duration::from_secs(1);

impl Reader {
    /// Whether the reader needs memory for its next record.
    pub(in crate::core::consumer) fn is_starved(&self) -> bool {
        self.is_active() && (self.lacks_room || !self.is_ahead())
    }

    /// Drops all but an excerpt, if the reader holds more than `share`.
    pub(in crate::core::consumer) fn evict(
        &mut self,
        now: Instant,
        partition: &TopicPartition,
        config: &ConsumerConfig,
        share: usize,
    ) -> Result<()> {
        if self.allowance.replace((share, now)).is_none() {
            // The fetch session has the former size.
            self.fetching = None;
        }
        let held = self.held();
        if held.fetched + held.expanded <= share {
            return Ok(());
        }
        tracing::debug!(%partition, "records are evicted: a higher prefetch_max_bytes would save fetching them again");
        self.open_ahead(partition, config)?;
        let records = self.records.take();
        let open = if self.is_active() { records } else { None };
        self.refetch();
        if let Some((records, epoch, last)) = open {
            let (excerpt, cut) = records.excerpt(self.position, share);
            let last = cut.unwrap_or(last);
            self.records = Some((excerpt, epoch, last));
            self.next_fetch = last.saturating_add(1);
        }
        self.receipts.pinned = Pinned::default();
        self.receipts.must_detach = self.receipts.lent.is_some();
        Ok(())
    }

    /// The bytes to ask for. A batch has to fit, since a response has only one that exceeds its limit.
    pub(in crate::core::consumer) fn fetch_bytes(&self, config: &ConsumerConfig) -> i32 {
        let bytes = self.allowance.and_then(|(bytes, _)| i32::try_from(bytes.max(self.largest_batch).max(1)).ok());
        bytes.unwrap_or(i32::MAX).min(config.max_partition_fetch_bytes)
    }

    /// Notes a response with records. The allowance of a reader that keeps up doubles, until it limits nothing.
    pub(in crate::core::consumer) fn raise_allowance(&mut self, now: Instant, config: &ConsumerConfig) {
        let Some((bytes, since)) = &mut self.allowance else { return };
        if now.since(std::mem::replace(since, now)) < KEEP_UP_TIME {
            *bytes = bytes.saturating_mul(2).max(1);
            if *bytes / 2 >= usize::try_from(config.max_partition_fetch_bytes).unwrap_or(0) {
                self.allowance = None;
            }
        }
    }
}
