//! The admin client as a state machine. Its state consists of pending calls (single requests) and lookups
//! (per-partition requests to the partitions' leaders).

#[doc(hidden)]
pub mod acls;
pub(crate) mod newer_groups;
#[doc(hidden)]
pub mod quotas;
pub(crate) mod read;
pub(crate) mod request;
#[doc(hidden)]
pub mod users;

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{Instant, Now, Offset};

pub(crate) use request::{AdminRequest, build};

use super::call::{CallId, Calls};
use super::cluster::{RefusalScope, Target};
pub use super::lookup::LookupId as LookupKey;
use super::lookup::{LookupId, LookupOperation, LookupResults, Lookups};
use super::{Cluster, Machine, Random};
use crate::config::{ClientConfig, Isolation};
use crate::error::Result;
use crate::model::{OffsetSpec, TopicPartition};

/// The result of a call or lookup that the application has started.
#[derive(Debug)]
pub enum AdminEvent {
    /// A call has a response, or has failed.
    Call(CallId, Box<Result<ResponseKind>>),
    /// An offset lookup or a record deletion has finished.
    Lookup(LookupId, BTreeMap<TopicPartition, Result<crate::model::FoundOffset>>),
}

/// The state machine of the admin client.
#[derive(Debug)]
pub struct AdminCore {
    cluster: Cluster,
    calls: Calls,
    lookups: Lookups,
}

impl AdminCore {
    /// Creates a client with this configuration.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ClientConfig, random: Random) -> Result<Self> {
        config.validate()?;
        let cluster = Cluster::new(config, random, 100, false);
        Ok(Self { cluster, calls: Calls::default(), lookups: Lookups::default() })
    }

    /// Starts a request, which is retried until the configured `api_timeout` expires.
    pub(crate) fn call(&mut self, now: Now, target: Target, request: RequestKind) -> CallId {
        let deadline = self.deadline_of_a_call(now);
        self.calls.begin(&self.cluster, target, request, deadline, None)
    }

    /// Starts to look up offsets.
    pub fn offsets(&mut self, now: Now, specs: &BTreeMap<TopicPartition, OffsetSpec>) -> LookupId {
        let asks = specs.iter().map(|(partition, spec)| (partition.clone(), LookupOperation::Offset(spec.wire())));
        let deadline = self.deadline_of_a_call(now);
        self.lookups.begin(&self.cluster, asks, Isolation::ReadUncommitted, deadline)
    }

    /// Starts to delete the records below an offset in each partition.
    pub fn delete_records(&mut self, now: Now, offsets: &BTreeMap<TopicPartition, Offset>) -> LookupId {
        let asks = offsets.iter().map(|(partition, offset)| (partition.clone(), LookupOperation::Delete(*offset)));
        let deadline = self.deadline_of_a_call(now);
        self.lookups.begin(&self.cluster, asks, Isolation::ReadUncommitted, deadline)
    }

    /// The coordinator of `group`, if known.
    pub(crate) fn coordinator(&self, group: &str) -> Option<i32> {
        self.cluster.coordinator(group)
    }

    /// Caches the addresses of `brokers`, so that requests can target each broker by id.
    pub(crate) fn learn_brokers(&mut self, brokers: &[crate::model::Broker]) {
        for broker in brokers {
            self.cluster.metadata.add_node(broker.id, &broker.host, i32::from(broker.port), broker.rack.as_deref());
        }
    }

    /// Drops a call whose outcome is no longer needed.
    pub fn cancel_call(&mut self, id: CallId) {
        self.calls.cancel(id);
    }

    /// Drops a lookup whose outcome is no longer needed.
    pub fn cancel_lookup(&mut self, id: LookupId) {
        self.lookups.cancel(id);
    }

    /// Closes the connections.
    pub fn close(&mut self, now: Now) {
        self.cluster.stop(now.instant);
    }

    fn deadline_of_a_call(&self, now: Now) -> Instant {
        now.instant.after(self.cluster.config.api_timeout)
    }
}

impl Machine for AdminCore {
    type Event = AdminEvent;

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn advance(&mut self, now: Now) {
        if let Some(error) = self.cluster.take_refusals().get(&RefusalScope::All) {
            self.lookups.fail(error);
        }
        // Handling a response can trigger new requests, and `Cluster` may complete those at once, for example with an
        // error. So loop until no response is left.
        loop {
            self.cluster.advance(now.instant);
            self.lookups.advance(now.instant, &mut self.cluster);
            self.calls.advance(now.instant, &mut self.cluster);
            let Some(answer) = self.cluster.poll_answer() else { break };
            let rest = self.calls.answered(now.instant, &mut self.cluster, answer.id, answer.result);
            if let Some(result) = rest {
                let _unclaimed = self.lookups.answered(now.instant, &mut self.cluster, answer.id, result);
            }
        }
        self.cluster.advance(now.instant);
    }

    fn deadline(&self, now: Now) -> Instant {
        self.cluster.deadline(now.instant).min(self.calls.deadline()).min(self.lookups.deadline(now.instant))
    }

    fn poll_event(&mut self) -> Option<AdminEvent> {
        let call = self.calls.poll().map(|(id, result)| AdminEvent::Call(id, Box::new(result)));
        call.or_else(|| self.lookups.poll().map(|(id, told): (LookupId, LookupResults)| AdminEvent::Lookup(id, told)))
    }
}

/// Returns the `Target` that routes a request to the coordinator of `group`.
pub(crate) fn coordinator_of(group: &str) -> Target {
    Target::Coordinator(Arc::from(group))
}
