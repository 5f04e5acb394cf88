//! The administrator's reassignment requests. They move partitions to other brokers, change the number of replicas, or
//! cancel a reassignment in progress.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, StrBytes};
use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_support::SeededRng;
use millrace_types::Instant;

use crate::options::{DEAD_LETTERS, JOBS, Options};

/// The version of `ListPartitionReassignments` requests.
pub(super) const LIST: i16 = 0;
/// The timeout of reassignment requests.
const TIMEOUT_MS: i32 = 2_000;
/// The interval at which the administrator polls for unfinished reassignments after the faults end.
const AGAIN: Duration = Duration::from_millis(200);

/// A topic whose partitions may be reassigned.
#[derive(Debug, Clone)]
struct Topic {
    name: String,
    partitions: u64,
    /// The initial replication factor.
    replicas: u64,
}

/// Decides when to reassign partitions, and to which brokers.
#[derive(Debug)]
pub(super) struct Moves {
    /// The maximum time between two requests (twice the mean), in microseconds; 0 disables reassignments.
    every: u64,
    next: Instant,
    /// The brokers that hold replicas.
    brokers: Vec<i32>,
    fewest: u64,
    /// The topics that exist for the whole run, and those of a queue.
    topics: Vec<Topic>,
    /// Whether all reassignments are known to be finished: the run has none, or a listing after the fault phase was
    /// empty.
    settled: bool,
}

impl Moves {
    pub(super) fn new(options: &Options) -> Self {
        let witnesses = &options.cluster.witnesses;
        // In a run whose brokers join and leave, some of the broker ids chosen here may be unregistered. The cluster
        // refuses a reassignment to such an id.
        let ids = options.membership.as_ref().map_or(options.cluster.brokers, |membership| membership.first + 1);
        let brokers = (0..ids).filter(|at| !witnesses.contains(at));
        let topic = |name: &str, partitions, replicas: usize| Topic {
            name: name.to_owned(),
            partitions,
            replicas: replicas as u64,
        };
        let topics = options
            .topics
            .iter()
            .map(|known| topic(known.name, u64::try_from(known.partitions).unwrap_or(1), known.replicas));
        let offsets = topic(CONSUMER_OFFSETS, options.offsets_partitions, options.cluster.offsets_replicas);
        let state =
            options.exactly_once.as_ref().map(|_| topic(TRANSACTION_STATE, 1, options.cluster.offsets_replicas));
        let queue = options.jobs.iter().flat_map(|own| [(JOBS, own.partitions.unsigned_abs()), (DEAD_LETTERS, 1)]);
        let queue = queue.map(|(name, partitions)| topic(name, u64::from(partitions), options.cluster.brokers));
        Self {
            every: 2_000 * options.cluster.moves_ms,
            next: Instant::ZERO,
            brokers: brokers.filter_map(|at| i32::try_from(at + 1).ok()).collect(),
            fewest: options.moved_replicas_min(),
            topics: topics.chain([offsets]).chain(state).chain(queue).collect(),
            settled: options.cluster.moves_ms == 0,
        }
    }

    /// When the next request is due.
    pub(super) const fn next(&self) -> Instant {
        if self.every == 0 { Instant::NEVER } else { self.next }
    }

    /// Whether the faults have ended and all reassignments have finished.
    pub(super) const fn are_settled(&self) -> bool {
        self.settled
    }

    /// Returns an API version and a random reassignment request, or `None` if no request is due. The request is for a
    /// permanent topic or for one of the temporary topics in `others`.
    pub(super) fn draw(
        &mut self,
        now: Instant,
        rng: &mut SeededRng,
        others: &[String],
    ) -> Option<(i16, AlterPartitionReassignmentsRequest)> {
        if self.next() > now {
            return None;
        }
        let is_first = self.next == Instant::ZERO;
        self.next = now.after(Duration::from_micros(1 + rng.below(self.every)));
        if is_first {
            return None;
        }
        let topic = self.draw_topic(rng, others);
        let all = rng.chance(20);
        let one = rng.below(topic.partitions);
        let partitions = (0..topic.partitions).filter(|at| all || *at == one);
        let partitions: Vec<_> = partitions.map(|at| self.draw_partition(rng, &topic, at)).collect();
        let version = i16::from(rng.chance(50));
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(TIMEOUT_MS)
            .with_allow_replication_factor_change(version == 0 || rng.chance(90))
            .with_topics(vec![
                ReassignableTopic::default()
                    .with_name(TopicName(StrBytes::from_string(topic.name)))
                    .with_partitions(partitions),
            ]);
        Some((version, request))
    }

    fn draw_topic(&self, rng: &mut SeededRng, others: &[String]) -> Topic {
        let chosen = rng.below((self.topics.len() + others.len()) as u64);
        let chosen = usize::try_from(chosen).unwrap_or(0);
        let other = || Topic {
            name: others.get(chosen - self.topics.len()).cloned().unwrap_or_default(),
            partitions: 2,
            replicas: self.fewest,
        };
        self.topics.get(chosen).cloned().unwrap_or_else(other)
    }

    /// Draws new replicas for a partition, or the cancellation of its reassignment.
    fn draw_partition(&self, rng: &mut SeededRng, topic: &Topic, partition: u64) -> ReassignablePartition {
        let index = i32::try_from(partition).unwrap_or(0);
        let wanted = ReassignablePartition::default().with_partition_index(index);
        if rng.chance(15) {
            return wanted.with_replicas(None);
        }
        let most = self.brokers.len() as u64;
        let drawn = rng.between(self.fewest.min(most), most);
        let count = if rng.chance(60) { topic.replicas.clamp(self.fewest.min(most), most) } else { drawn };
        let mut left = self.brokers.clone();
        let mut replicas = Vec::new();
        for _ in 0..count {
            let at = usize::try_from(rng.below(left.len() as u64)).unwrap_or(0);
            replicas.push(BrokerId(left.remove(at)));
        }
        wanted.with_replicas(Some(replicas))
    }

    /// Whether it is time to poll for unfinished reassignments. If so, schedules the next poll.
    pub(super) fn asks(&mut self, now: Instant) -> bool {
        let asks = !self.settled && self.next <= now;
        if asks {
            self.next = now.after(AGAIN);
        }
        asks
    }

    pub(super) fn list() -> ListPartitionReassignmentsRequest {
        ListPartitionReassignmentsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(None)
    }

    /// Handles a `ListPartitionReassignments` response. If the faults have ended (`calm`) and the list is empty, all
    /// reassignments count as finished.
    pub(super) fn listed(&mut self, calm: bool, mut body: Bytes) {
        let response = ListPartitionReassignmentsResponse::decode(&mut body, LIST);
        self.settled |= calm && response.is_ok_and(|response| response.error_code == 0 && response.topics.is_empty());
    }
}
