//! Looks up the current leader for error responses, so that the client can go straight to the right broker (KIP-951).

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;
use millrace_types::{BrokerId, ErrorCode, LeaderEpoch, TopicPartition};

use super::Context;

/// The leaders mentioned in one response, collected so that the response can list their endpoints.
#[derive(Debug, Default)]
pub(super) struct Leaders(BTreeSet<BrokerId>);

/// A leader's address on the listener that the client is connected to.
pub(super) struct LeaderEndpoint {
    pub(super) id: BrokerId,
    pub(super) host: StrBytes,
    pub(super) port: i32,
    pub(super) rack: Option<StrBytes>,
}

impl Leaders {
    /// Returns the current leader of `partition` and its epoch, and remembers the leader for `endpoints`.
    ///
    /// Returns `None` unless the leader's epoch is later than `known`, the epoch that the client sent. Also returns
    /// `None` if `error` is `NOT_LEADER_OR_FOLLOWER` and the leader is this broker, since the response would contradict
    /// itself.
    pub(super) fn current(
        &mut self,
        cx: &Context<'_>,
        partition: TopicPartition,
        error: ErrorCode,
        known: LeaderEpoch,
    ) -> Option<(BrokerId, LeaderEpoch)> {
        let leader = cx.directory.leader(&partition).filter(|leader| leader.epoch > known)?;
        if error == ErrorCode::NotLeaderOrFollower && leader.broker == cx.settings.broker_id {
            return None;
        }
        self.0.insert(leader.broker);
        Some((leader.broker, leader.epoch))
    }

    /// Returns the endpoints of the leaders collected so far, in the order of their broker ids.
    pub(super) fn endpoints(&self, cx: &Context<'_>) -> Vec<LeaderEndpoint> {
        let image = cx.directory.image();
        let listener = &cx.connection.origin.listener;
        let endpoint = |id: &BrokerId| {
            let broker = image.broker(*id)?;
            let endpoint = broker.endpoint(listener)?;
            Some(LeaderEndpoint {
                id: *id,
                host: cx.host_of(broker, endpoint),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone().map(StrBytes::from_string),
            })
        };
        self.0.iter().filter_map(endpoint).collect()
    }
}
