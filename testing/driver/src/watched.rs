//! The state of the partition under load, as reported by the cluster.

use std::time::Duration;

use crate::clock::{self, pause};
use crate::error::BenchError;
use crate::raw::Cluster;

/// Time limit for acknowledgements after a failure, and for the recovery of the cluster.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Polling interval while waiting for a broker to reach an expected state.
pub const POLL: Duration = Duration::from_millis(20);

/// Waits until the broker at `address` reports at least `count` brokers.
pub fn await_brokers(address: &str, count: usize) -> Result<(), BenchError> {
    let broker = Watched { bootstrap: address, topic: "", partition: 0 };
    broker.when("a broker is missing", |cluster| Ok((cluster.brokers()? >= count).then_some(())))
}

/// A partition to query. Each query opens a new connection, since any broker may have failed.
#[derive(Debug, Clone, Copy)]
pub struct Watched<'a> {
    /// Bootstrap addresses of the cluster, separated by commas.
    pub bootstrap: &'a str,
    /// Name of the topic.
    pub topic: &'a str,
    /// The partition index.
    pub partition: i32,
}

impl Watched<'_> {
    /// Creates the topic if it does not exist.
    pub fn create(&self, replication_factor: i16, configs: &[(String, String)]) -> Result<(), BenchError> {
        self.when("no broker responds", |cluster| {
            if !cluster.has_topic(self.topic)? {
                cluster.create_plain(self.topic, self.partition + 1, replication_factor, configs)?;
            }
            Ok(Some(()))
        })
    }

    /// Returns the leader of the partition.
    pub fn leader(&self) -> Result<i32, BenchError> {
        self.when("the partition has no leader", |cluster| {
            Ok(cluster.state(self.topic, self.partition)?.map(|state| state.leader))
        })
    }

    /// Waits until the partition has a leader and at least `replicas` in-sync replicas. If the partition has fewer
    /// replicas than that, all of them must be in sync.
    pub fn in_order(&self, replicas: usize) -> Result<(), BenchError> {
        self.when("not all replicas are in sync", |cluster| {
            let state = cluster.state(self.topic, self.partition)?;
            Ok(state.filter(|state| state.in_sync >= replicas.min(state.replicas)).map(|_| ()))
        })
    }

    /// Calls `query` on a new connection until it returns `Some`. After `TIMEOUT`, fails with the last attempt's
    /// error, or with a timeout described by `what`.
    pub fn when<T>(
        &self,
        what: &str,
        mut query: impl FnMut(&mut Cluster) -> Result<Option<T>, BenchError>,
    ) -> Result<T, BenchError> {
        let deadline = clock::now_ns() + u64::try_from(TIMEOUT.as_nanos()).unwrap_or(u64::MAX);
        loop {
            let found = Cluster::open(self.bootstrap).and_then(|mut cluster| query(&mut cluster));
            match found {
                Ok(Some(found)) => return Ok(found),
                _ if clock::now_ns() < deadline => pause(POLL),
                Ok(None) => return Err(BenchError::Timeout { what: what.to_owned(), seconds: TIMEOUT.as_secs() }),
                Err(error) => return Err(error),
            }
        }
    }
}
