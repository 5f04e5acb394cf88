//! Finds and removes the members that may have positions in a topic that an undo has replaced.

use std::sync::Arc;

use super::{CONSUMER, Group, GroupContext};
use crate::catalog::Catalog;
use crate::consumer::ConsumerGroup;
use crate::record::visit_topics;
use crate::request::JoinProtocol;
use crate::streams_group::StreamsGroup;

/// Whether a classic member with these protocols is a consumer of a replaced topic.
pub(crate) fn subscribes_to_replaced(protocol_type: &str, protocols: &[JoinProtocol], catalog: &dyn Catalog) -> bool {
    let replaced = catalog.replaced_topics();
    let names_one = |protocol: &JoinProtocol| {
        let mut is_named = false;
        let visited =
            visit_topics(&protocol.metadata, |topic| is_named |= replaced.iter().any(|name| **name == *topic));
        visited.is_ok() && is_named
    };
    !replaced.is_empty() && protocol_type == CONSUMER && protocols.iter().any(names_one)
}

impl Group {
    /// Whether `id` is a member that may have a position in a replaced topic. In a classic group the subscription
    /// decides, since a cooperative member keeps its partitions while a rebalance has cleared its assignment.
    pub(crate) fn is_stale(&self, id: &str, catalog: &dyn Catalog) -> bool {
        let protocol_type = self.protocol_type.as_deref().unwrap_or_default();
        self.members.get(id).is_some_and(|member| subscribes_to_replaced(protocol_type, &member.protocols, catalog))
            || self.consumer().is_some_and(|consumer| consumer.is_stale(id, catalog))
            || self.streams().is_some_and(|streams| streams.is_stale(id, catalog))
    }

    pub(crate) fn stale_members(&self, catalog: &dyn Catalog) -> Vec<Arc<str>> {
        let all = self.members.keys().chain(self.consumer().into_iter().flat_map(ConsumerGroup::member_ids));
        let all = all.chain(self.streams().into_iter().flat_map(StreamsGroup::member_ids));
        all.filter(|id| self.is_stale(id, catalog)).cloned().collect()
    }

    /// Removes members as if their sessions had expired.
    pub(crate) fn fence(&mut self, ids: &[Arc<str>], work: &mut GroupContext<'_>) {
        tracing::info!(group = &*self.id, members = ?ids, "removing group members whose topic an undo has replaced");
        if self.has_member_epochs() {
            self.with_consumer(work, |consumer, work| consumer.remove_members(ids, work));
            self.with_streams(work, |streams, work| streams.remove_members(ids, work));
        } else {
            for id in ids {
                self.remove_member(id, work);
            }
            self.rebalance(work);
        }
    }
}
