//! The markers that a coordinator still has to write, with their retries.
//!
//! The pauses between the attempts grow from 5 to 250 ms. If `millrace_transaction_pending_markers` stays above 0, a
//! partition of some transaction has no leader.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Doubling, Instant, LogPlace, Marker};

use super::request::NamedPartition;

/// The maximum number of markers of one shard that wait for an answer. Further markers wait in the shard, so that they
/// do not fill the queues of other cores.
const MAX_IN_FLIGHT: usize = 1_024;

/// The pauses before the retries of a marker.
const PAUSES: Doubling = Doubling { first: Duration::from_millis(5), longest: Duration::from_millis(250) };

/// A marker that the host must send to the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkerToSend {
    /// Identifies this attempt when the host reports its result.
    pub token: u64,
    /// The partition.
    pub partition: NamedPartition,
    /// The producer and the outcome.
    pub marker: Marker,
    /// The producer's previous marker in the partition, if the shard remembers one.
    pub after: Option<LogPlace>,
}

/// One marker of one transaction.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) id: Arc<str>,
    pub(super) partition: NamedPartition,
    pub(super) marker: Marker,
    /// The pause after the next failure.
    pause: Duration,
}

impl Delivery {
    /// Whether the marker has failed so often that its next pause is the first of maximal length.
    pub(super) fn has_become_slow(&self) -> bool {
        self.pause < PAUSES.longest && PAUSES.after(self.pause) == PAUSES.longest
    }
}

/// The markers of a shard. Each one is either ready, in flight or paused.
#[derive(Debug, Default)]
pub(super) struct Markers {
    ready: VecDeque<Delivery>,
    in_flight: BTreeMap<u64, Delivery>,
    /// The failed markers, by the time of their retry and the token of the failed attempt.
    paused: BTreeMap<(Instant, u64), Delivery>,
    last_token: u64,
}

impl Markers {
    pub(super) fn len(&self) -> usize {
        self.ready.len() + self.in_flight.len() + self.paused.len()
    }

    pub(super) fn push(&mut self, id: Arc<str>, partition: NamedPartition, marker: Marker) {
        self.ready.push_back(Delivery { id, partition, marker, pause: PAUSES.first });
    }

    /// Returns the next marker to send, unless too many are in flight.
    pub(super) fn next(&mut self) -> Option<MarkerToSend> {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            return None;
        }
        let delivery = self.ready.pop_front()?;
        self.last_token += 1;
        let send = MarkerToSend {
            token: self.last_token,
            partition: delivery.partition.clone(),
            marker: delivery.marker,
            after: None,
        };
        self.in_flight.insert(send.token, delivery);
        Some(send)
    }

    /// Removes the marker whose attempt `token` was answered.
    pub(super) fn answered(&mut self, token: u64) -> Option<Delivery> {
        self.in_flight.remove(&token)
    }

    /// Schedules another attempt after the attempt `token` has failed.
    pub(super) fn retry(&mut self, now: Instant, token: u64, delivery: Delivery) {
        // Many markers may wait long for room in their partitions. They get 2,000 attempts a second together.
        let crowd = if delivery.pause == PAUSES.longest { self.paused.len() as u64 } else { 0 };
        let at = now.after(delivery.pause.max(Duration::from_micros(500 * crowd)));
        self.paused.insert((at, token), Delivery { pause: PAUSES.after(delivery.pause), ..delivery });
    }

    pub(super) fn next_retry(&self) -> Instant {
        self.paused.first_key_value().map_or(Instant::NEVER, |((at, _), _)| *at)
    }

    /// Makes the markers ready whose pause is over.
    pub(super) fn resume(&mut self, now: Instant) {
        while let Some(due) = self.paused.first_entry().filter(|first| first.key().0 <= now) {
            self.ready.push_back(due.remove());
        }
    }
}
