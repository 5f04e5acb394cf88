//! The state of the share session with one broker, and the acknowledgements that it carries.

use std::ops::RangeInclusive;
use std::time::Duration;

use millrace_types::{ErrorCode, Instant, Offset};
use uuid::Uuid;

use super::Key;
use super::requests::Partitions;
use crate::core::Cluster;
use crate::core::backoff::Backoff;
use crate::core::cluster::RequestId;
use crate::error::ClientError;
use crate::model::TopicPartition;
use crate::model::share::Acknowledgement;

/// The session epoch that opens a session.
pub(super) const OPEN_EPOCH: i32 = 0;

/// The session epoch that closes a session.
pub(super) const CLOSE_EPOCH: i32 = -1;

/// The acknowledgement type that renews a lock.
pub(super) const RENEW: i8 = 4;

/// A share session. It has one request in flight at most, and ends with the first request that fails as a whole.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// Tells this session from earlier ones with the same broker.
    pub(super) number: u64,
    /// The epoch of the next request.
    pub(super) epoch: i32,
    /// The partitions that the broker fetches from for this session.
    pub(super) partitions: Partitions,
    /// The acknowledgements for the next request.
    pub(super) queued: Vec<AckRange>,
    pub(super) in_flight: Option<InFlightRequest>,
    /// The count of empty polls at the last fetch.
    pub(super) fetched_for: u64,
    /// The duration of a lock, or zero if the broker has named none.
    pub(super) lock: Duration,
    pub(super) renew_at: Instant,
}

impl Session {
    /// The outcome of an acknowledgement whose session has ended before it was sent.
    pub(super) fn ended() -> ClientError {
        let message = "the session that acquired the records has ended";
        ClientError::broker_with("ShareAcknowledge", ErrorCode::ShareSessionNotFound, Some(message))
    }

    /// The time at which to renew a lock that begins at `now`. A fetch in flight may delay that.
    pub(super) fn next_renewal(&self, now: Instant) -> Instant {
        if self.lock.is_zero() { Instant::NEVER } else { now.after(self.lock / 3) }
    }

    /// Returns the epoch of a `ShareAcknowledge`. That cannot open a session, but a queue takes it without one.
    pub(super) fn acknowledge_epoch(&mut self) -> i32 {
        if self.epoch == OPEN_EPOCH { 1 } else { self.take_epoch() }
    }

    /// Whether the session can end without a request.
    pub(super) fn is_unused(&self) -> bool {
        self.epoch == OPEN_EPOCH && self.in_flight.is_none() && self.queued.is_empty()
    }

    /// Returns the epoch of a request, and advances it.
    pub(super) fn take_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.epoch, next)
    }
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct InFlightRequest {
    pub(super) id: RequestId,
    pub(super) sent: Instant,
    pub(super) closes: bool,
    pub(super) acks: Vec<AckRange>,
}

/// The session that has acquired a record, and the id of the record's topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) broker: i32,
    pub(super) session: u64,
    /// The duration of the record's lock.
    pub(super) lock: Duration,
    pub(super) topic_id: Uuid,
}

/// The acknowledgement of consecutive offsets.
#[derive(Debug)]
pub(super) struct AckRange {
    pub(super) topic_id: Uuid,
    pub(super) partition: TopicPartition,
    pub(super) offsets: RangeInclusive<Offset>,
    /// `None` says that the offsets have no records, unless their locks are renewed.
    pub(super) decision: Option<Acknowledgement>,
    pub(super) renews: bool,
    /// The commit that reports the outcome. `None` if the consumer has decided, and not the application.
    pub(super) commit: Option<u64>,
}

impl AckRange {
    pub(super) const fn key(&self) -> Key {
        (self.topic_id, self.partition.partition)
    }

    /// The acknowledgement type of the protocol.
    pub(super) const fn wire(&self) -> i8 {
        match self.decision {
            None if self.renews => RENEW,
            None => 0,
            Some(Acknowledgement::Accept) => 1,
            Some(Acknowledgement::Release) => 2,
            Some(Acknowledgement::Reject) => 3,
        }
    }
}

/// The backoff after consecutive failures.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pause {
    pub(super) until: Instant,
    failures: u32,
}

impl Pause {
    /// Counts a failure, and sets the time of the next attempt.
    pub(super) fn extend(&mut self, now: Instant, cluster: &mut Cluster) {
        let first = cluster.config.retry_backoff;
        let longest = cluster.config.retry_backoff_max;
        let pause = cluster.random.backoff(first, longest, self.failures);
        // A request can fail within the step that sends it. Without any pause, that step would never end.
        self.until = now.after(pause.max(Duration::from_micros(1)));
        self.failures = self.failures.saturating_add(1);
    }
}
