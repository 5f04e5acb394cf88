//! Simulates the metadata's part in the adoption of the partition.

use millrace_metadata::config::Origin;
use millrace_raft::Configuration;
use millrace_storage::CrashKind;

use super::Cluster;
use crate::{ReplicaEvent, Replication};

impl Cluster {
    /// Starts a cluster that has not run yet again as a mirror, and lets it elect a leader.
    #[must_use]
    pub fn mirror(mut self) -> Self {
        let brokers = 0..self.membership.first.voters.len();
        for at in brokers.clone() {
            self.crash(at, CrashKind::Power);
        }
        self.membership.first = Configuration::of_generation(1, self.membership.first.voters.clone());
        self.membership.replication.origin = Origin::Mirror;
        for at in brokers {
            self.start(at);
        }
        self.run(1_000);
        self
    }

    /// Sets the carried producers for the processes that start or learn of the order from now on.
    pub fn carry(&mut self, producers: Option<&[millrace_types::ProducerId]>) {
        self.config.carried = producers.map(Into::into);
    }

    /// Lets one process learn of the order to promote.
    pub fn promote(&mut self, at: usize) {
        let replication = Replication { origin: Origin::Promoted, ..self.membership.replication };
        self.step(at, ReplicaEvent::Configure { log: Box::new(self.config.clone()), replication });
    }
}
