//! A member of a group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::incremental::{duration, millis};
use crate::member_id::drawn_len;
use crate::record::MemberValue;
use crate::request::{JoinGroup, JoinProtocol};
use crate::response::JoinedMember;

/// A group member, including its unanswered `JoinGroup` and `SyncGroup` requests.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: Arc<str>,
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) session_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    /// The supported protocols, the preferred one first. Their names are distinct.
    pub(crate) protocols: Vec<JoinProtocol>,
    pub(crate) assignment: Bytes,
    /// The reply token of this member's `JoinGroup`, while that request waits for the rebalance.
    pub(super) join: Option<u64>,
    /// The reply token of this member's `SyncGroup`, while that request waits for the leader's assignment.
    pub(super) sync: Option<u64>,
    /// Whether the member is still waiting for its first rebalance to complete. Until then it sends no heartbeats, and
    /// may not even know its member id.
    pub(crate) is_new: bool,
}

impl Member {
    pub(crate) fn new(id: Arc<str>, request: &JoinGroup) -> Self {
        Self {
            id,
            instance_id: request.instance_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            session_timeout: request.session_timeout,
            rebalance_timeout: request.rebalance_timeout,
            protocols: own_protocols(&request.protocols),
            assignment: Bytes::new(),
            join: None,
            sync: None,
            is_new: true,
        }
    }

    /// Restores a member from the log. The log stores only the group's selected protocol, not the member's full list.
    pub(crate) fn from_value(value: MemberValue, protocol: Option<&Arc<str>>) -> Self {
        let metadata = value.subscription;
        Self {
            id: value.member_id,
            instance_id: value.instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout: duration(value.session_timeout_ms),
            rebalance_timeout: duration(value.rebalance_timeout_ms),
            protocols: protocol.map(|name| JoinProtocol { name: name.clone(), metadata }).into_iter().collect(),
            assignment: value.assignment,
            join: None,
            sync: None,
            is_new: false,
        }
    }

    pub(crate) fn to_value(&self, protocol: Option<&str>) -> MemberValue {
        MemberValue {
            member_id: self.id.clone(),
            instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: millis(self.rebalance_timeout),
            session_timeout_ms: millis(self.session_timeout),
            subscription: self.metadata(protocol),
            assignment: self.assignment.clone(),
        }
    }

    pub(crate) fn to_joined(&self, protocol: Option<&str>) -> JoinedMember {
        JoinedMember {
            member_id: self.id.clone(),
            instance_id: self.instance_id.clone(),
            metadata: self.metadata(protocol),
        }
    }

    /// The member's metadata for `protocol`; empty if the member does not support that protocol.
    pub(crate) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self.protocols.iter().find(|offered| Some(&*offered.name) == protocol);
        found.map(|offered| offered.metadata.clone()).unwrap_or_default()
    }

    /// Whether the member supports exactly these protocols, with the same metadata and in the same order.
    pub(crate) fn matches(&self, protocols: &[JoinProtocol]) -> bool {
        self.protocols == own_protocols(protocols)
    }

    /// Whether the member's `JoinGroup` waits for the rebalance.
    pub(crate) fn is_awaiting_join(&self) -> bool {
        self.join.is_some()
    }

    /// Whether the member is removed when its session timer fires.
    ///
    /// A member that waits for a `JoinGroup` or `SyncGroup` response sends no heartbeats, so it is not removed. A new
    /// member is removed even then, because its timer limits the wait for its first rebalance.
    pub(crate) fn is_expected_to_heartbeat(&self) -> bool {
        self.is_new || (self.join.is_none() && self.sync.is_none())
    }

    /// The size in bytes of the client-supplied data stored for this member, excluding the group id.
    pub(crate) fn bytes(&self) -> usize {
        self.joined_bytes() + self.assignment.len()
    }

    /// The part of [`Member::bytes`] that comes from the member's `JoinGroup`: everything but the assignment.
    pub(crate) fn joined_bytes(&self) -> usize {
        let instance_id = self.instance_id.as_ref().map_or(0, |id| id.len());
        let names = self.id.len() + instance_id + self.client_id.len() + self.client_host.len();
        names + protocol_bytes(&self.protocols)
    }
}

/// An upper limit of [`Member::joined_bytes`] for a member that joins with `request`.
pub(crate) fn join_bytes(request: &JoinGroup) -> usize {
    let instance_id = request.instance_id.as_ref().map_or(0, |id| id.len());
    let name = request.instance_id.as_ref().unwrap_or(&request.client_id);
    let id = if request.member_id.is_empty() { drawn_len(name) } else { request.member_id.len() };
    id + instance_id + request.client_id.len() + request.client_host.len() + protocol_bytes(&request.protocols)
}

/// The size of a list of protocols: names and metadata, plus 64 bytes of overhead per protocol.
pub(crate) fn protocol_bytes(protocols: &[JoinProtocol]) -> usize {
    protocols.iter().map(|protocol| 64 + protocol.name.len() + protocol.metadata.len()).sum()
}

/// Deep-copies `protocols`, so that a member does not keep its whole request frame in memory. If a name occurs more
/// than once, only its first protocol is kept.
pub(crate) fn own_protocols(protocols: &[JoinProtocol]) -> Vec<JoinProtocol> {
    let mut names = std::collections::BTreeSet::new();
    protocols
        .iter()
        .filter(|protocol| names.insert(&protocol.name))
        .map(|protocol| JoinProtocol {
            name: protocol.name.clone(),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        })
        .collect()
}
