//! No two processes lead the same epoch of a partition, and a broker never goes back to an earlier epoch. A broker's
//! incarnation increases with each start.

use std::collections::BTreeMap;

use millrace_types::{BrokerId, Incarnation, LeaderEpoch, TopicPartition};

use super::violation;
use crate::observed::Violation;

/// All leader epochs that were published, and the process that published each.
#[derive(Debug, Default)]
pub struct Epochs {
    /// The process that led each epoch of each partition.
    owners: BTreeMap<(TopicPartition, LeaderEpoch), u64>,
    /// For each partition and broker: the latest epoch that the broker led, and the number of the process that led it.
    latest: BTreeMap<(TopicPartition, BrokerId), (LeaderEpoch, u64)>,
    incarnations: BTreeMap<BrokerId, Incarnation>,
}

impl Epochs {
    /// Records that `process` of `broker` has published itself as the leader of `epoch`.
    ///
    /// # Errors
    /// Another process has published this epoch, or this broker has published a later epoch.
    pub fn check(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        broker: BrokerId,
        process: u64,
    ) -> Result<(), Violation> {
        let owner = *self.owners.entry((partition, epoch)).or_insert(process);
        let (latest, led) = self.latest.get(&(partition, broker)).copied().unwrap_or((0, process));
        if owner != process || epoch < latest {
            let text = format!(
                "{partition}: process {process} leads epoch {epoch}, first led by {owner}; {led} led epoch {latest}"
            );
            return violation("epochs", text);
        }
        self.latest.insert((partition, broker), (epoch, process));
        Ok(())
    }

    /// Forgets the incarnation of `broker` after its data directory was replaced or restored from an old copy.
    pub fn forget(&mut self, broker: BrokerId) {
        self.incarnations.remove(&broker);
    }

    /// Records the incarnation of a newly started process of `broker`.
    ///
    /// # Errors
    /// The incarnation is not higher than all previous ones.
    pub fn started(&mut self, broker: BrokerId, incarnation: Incarnation) -> Result<(), Violation> {
        let latest = self.incarnations.entry(broker).or_default();
        if incarnation <= *latest {
            return violation("epochs", format!("incarnation {incarnation} of broker {broker} is not above {latest}"));
        }
        *latest = incarnation;
        Ok(())
    }
}
