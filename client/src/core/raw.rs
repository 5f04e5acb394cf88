//! A client that sends any request once, for the mirrors of a broker. It is not a stable interface.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{Instant, Now};

use super::call::whole_error;
use super::cluster::RequestId;
pub use super::cluster::Target;
use super::{Cluster, Machine, Random};
use crate::config::ClientConfig;
use crate::error::Result;

/// Connects, logs in, negotiates versions and finds coordinators. Retries are left to the caller.
#[derive(Debug)]
pub struct RawCore {
    cluster: Cluster,
    /// The group of each request that is on its way to a coordinator.
    groups: BTreeMap<RequestId, Arc<str>>,
}

impl RawCore {
    /// Creates a client. With `cluster_id`, it uses no connection to another cluster.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ClientConfig, random: Random, cluster_id: Option<&str>) -> Result<Self> {
        config.validate()?;
        let mut cluster = Cluster::new(config, random, 100, false);
        cluster.pinned_cluster_id = cluster_id.map(Arc::from);
        Ok(Self { cluster, groups: BTreeMap::new() })
    }

    /// Sends a request, and returns the number that its event will have.
    pub fn send(&mut self, now: Now, target: Target, request: RequestKind) -> u64 {
        let id = self.cluster.send(now.instant, target.clone(), request, self.cluster.config.request_timeout);
        if let Target::Coordinator(group) = target {
            self.groups.insert(id, group);
        }
        id.0
    }
}

impl Machine for RawCore {
    type Event = (u64, Result<ResponseKind>);

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn advance(&mut self, now: Now) {
        self.cluster.advance(now.instant);
    }

    fn deadline(&self, now: Now) -> Instant {
        self.cluster.deadline(now.instant)
    }

    fn poll_event(&mut self) -> Option<Self::Event> {
        let answer = self.cluster.poll_answer()?;
        if let Ok(ResponseKind::Metadata(metadata)) = &answer.result {
            for broker in &metadata.brokers {
                self.cluster.metadata.add_node(broker.node_id.0, &broker.host, broker.port, broker.rack.as_deref());
            }
        }
        if let Some(group) = self.groups.remove(&answer.id)
            && !answer.result.as_ref().is_ok_and(|response| whole_error(response).is_none())
        {
            self.cluster.forget_coordinator(&group);
        }
        Some((answer.id.0, answer.result))
    }
}
