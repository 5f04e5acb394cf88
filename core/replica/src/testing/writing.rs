//! Test helpers that write a record through the leader, and read records back from one replica.

use millrace_types::{Instant, Offset};

use super::{Cluster, batch, records};
use crate::call::{Acks, PartitionAnswer};

impl Cluster {
    /// Produces one record with acks=all and waits for its offset.
    pub fn write(&mut self, value: &str) -> Offset {
        let at = self.leader().expect("a leader");
        let token = self.produce(at, batch(&[value]), Acks::All, Instant::NEVER);
        self.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
        self.acknowledged(token)
    }

    /// Takes the answer to the produce request `token`, and returns its base offset. Panics unless the request has
    /// succeeded.
    pub fn acknowledged(&mut self, token: u64) -> Offset {
        match self.answers.remove(&token) {
            Some(PartitionAnswer::Produced { base_offset, .. }) => base_offset,
            other => panic!("not acknowledged: {other:?}"),
        }
    }

    /// All values that a replica holds, in order.
    pub fn values(&self, at: usize) -> Vec<String> {
        let view = self.view(at);
        records(&view, view.log.log_end()).into_values().collect()
    }
}
