//! Settings of a share consumer.

use std::time::Duration;

use super::ClientConfig;
use crate::error::{ClientError, Result};

/// The way in which a share consumer learns that records are processed (`share.acknowledgement.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgementMode {
    /// The next poll or commit accepts all records of the previous poll.
    Implicit,
    /// The application acknowledges each record before it polls again.
    Explicit,
}

/// Settings of a share consumer.
///
/// The group's own configuration at the broker has the start offset (`share.auto.offset.reset`), the isolation level,
/// the duration of locks and the delivery limit.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareConfig {
    /// Settings that all clients share.
    pub client: ClientConfig,
    /// `group.id`: the share group. No consumer group may have the same id.
    pub group_id: String,
    /// `client.rack`: rack of the consumer.
    pub client_rack: Option<String>,
    /// `share.acknowledgement.mode`.
    pub acknowledgement_mode: AcknowledgementMode,
    /// `max.poll.interval.ms`: maximum time between two polls. After that, the consumer leaves its group until it polls
    /// again, so that other members get its partitions. In a queue of Millrace, the queue's `share.worker.max.lock.ms`
    /// replaces the default of 5 minutes.
    pub max_poll_interval: Duration,
    /// `max.poll.records`: maximum number of records that one poll returns, and of jobs without a decision. The
    /// consumer asks each broker for as many.
    pub max_poll_records: usize,
    /// `share.acquire.mode`: whether a broker must keep to `max_poll_records` (`record_limit`), instead of rounding it up
    /// to whole batches (`batch_optimized`). On by default, unlike in Kafka. Apache Kafka has it since 4.2.
    pub strict_limit: bool,
    /// `fetch.min.bytes`: bytes of records that the broker waits for before it answers a fetch.
    pub fetch_min_bytes: i32,
    /// `fetch.max.wait.ms`: maximum time that the broker waits for `fetch_min_bytes`.
    pub fetch_max_wait: Duration,
    /// `fetch.max.bytes`: maximum bytes of one response.
    pub fetch_max_bytes: i32,
    /// `check.crcs`: whether to verify the checksum of each fetched batch.
    pub check_crcs: bool,
}

impl ShareConfig {
    pub(crate) const MAX_POLL_INTERVAL: Duration = Duration::from_secs(300);

    /// The default settings for a member of `group_id`. `bootstrap` is a comma-separated list of addresses.
    #[must_use]
    pub fn new(bootstrap: &str, group_id: impl Into<String>) -> Self {
        Self {
            client: ClientConfig::new(bootstrap),
            group_id: group_id.into(),
            client_rack: None,
            acknowledgement_mode: AcknowledgementMode::Implicit,
            max_poll_interval: Self::MAX_POLL_INTERVAL,
            max_poll_records: 500,
            strict_limit: true,
            fetch_min_bytes: 1,
            fetch_max_wait: Duration::from_millis(500),
            fetch_max_bytes: 50 << 20,
            check_crcs: true,
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`ClientError::Config`], with the name of the invalid setting.
    pub fn validate(&self) -> Result<()> {
        self.client.validate()?;
        if self.group_id.is_empty() || i16::try_from(self.group_id.len()).is_err() {
            return Err(ClientError::config("group_id must have 1 to 32767 bytes"));
        }
        if self.max_poll_records == 0 || self.fetch_max_bytes < 1 || self.max_poll_interval.is_zero() {
            return Err(ClientError::config(
                "max_poll_records, fetch_max_bytes and max_poll_interval must be greater than zero",
            ));
        }
        if self.fetch_max_wait >= self.client.request_timeout {
            return Err(ClientError::config("fetch_max_wait must be below request_timeout"));
        }
        Ok(())
    }
}
