//! The first batches of transactions that a connection had to refuse because their coordinator gave no answer.
//!
//! A partition accepts any sequence from a producer that it does not know. If a pipelined later batch were appended
//! now, the retry of the refused batch would be out of order for good. So the later batches are refused as well
//! (transactions T8).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{Instant, ProducerId, TopicPartition};

/// How long a refusal holds back later batches. It must end, because the client may repeat the refused batch on another
/// connection.
const HOLDS_FOR: Duration = Duration::from_secs(5);
/// The maximum number of refusals that one connection remembers.
const MAX_REFUSALS: usize = 10_000;

#[derive(Debug)]
struct Refusal {
    epoch: i16,
    sequence: i32,
    until: Instant,
}

/// The refused batches of one connection, at most one for each partition and producer.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches(BTreeMap<(TopicPartition, ProducerId), Refusal>);

impl RefusedBatches {
    /// Remembers that the batch with `header` was refused, and that the client will repeat it.
    pub(crate) fn add(&mut self, now: Instant, partition: TopicPartition, header: &BatchHeader) {
        if self.0.len() >= MAX_REFUSALS {
            self.0.pop_first();
        }
        let refusal =
            Refusal { epoch: header.producer_epoch, sequence: header.base_sequence, until: now.after(HOLDS_FOR) };
        self.0.insert((partition, header.producer_id), refusal);
    }

    /// Whether the batch with `header` would overtake a refused one. If not, that refusal is forgotten.
    #[mutation(OvertakeRefusedBatch => false)]
    pub(crate) fn is_overtaken_by(&mut self, now: Instant, partition: TopicPartition, header: &BatchHeader) -> bool {
        let key = (partition, header.producer_id);
        let overtakes = self.0.get(&key).is_some_and(|refusal| {
            now < refusal.until && header.producer_epoch == refusal.epoch && header.base_sequence > refusal.sequence
        });
        if !overtakes {
            self.0.remove(&key);
        }
        overtakes
    }
}
