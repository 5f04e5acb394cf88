//! Sends requests without a queue, on the data connection or on a connection for one request that waits.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::RequestKind;
use millrace_types::Instant;

use super::link::{LinkKey, QueuedRequest};
use super::{Cluster, ConnectionId, RequestId};
use crate::error::ClientError;

/// One of the connections to a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// The connection that data requests share.
    Data,
    /// A connection for one request that waits for a lock.
    Wait(u8),
}

impl Lane {
    const fn to(self, broker: i32) -> LinkKey {
        match self {
            Self::Data => LinkKey::Data(broker),
            Self::Wait(number) => LinkKey::Wait(broker, number),
        }
    }
}

impl Cluster {
    fn connection_of(&self, broker: i32, lane: Lane) -> Option<ConnectionId> {
        self.links.get(&lane.to(broker))?.connection
    }

    /// Whether the lane can take another request immediately. Starts to connect if it has no connection.
    pub(crate) fn ready_on(&mut self, now: Instant, broker: i32, lane: Lane) -> bool {
        if let Some((_, connection)) = self.connection_of(broker, lane).and_then(|id| self.connections.get(&id)) {
            return connection.has_capacity(now, self.max_in_flight);
        }
        self.connect(now, lane.to(broker));
        false
    }

    /// Sends `request` on a lane that is ready.
    pub(crate) fn send_on(
        &mut self,
        now: Instant,
        broker: i32,
        lane: Lane,
        request: RequestKind,
        expects_answer: bool,
    ) -> RequestId {
        let id = self.allocate();
        let Some(connection) = self.connection_of(broker, lane) else {
            self.answer(id, Err(ClientError::State { reason: "the broker is not connected" }));
            return id;
        };
        let timeout = self.config.request_timeout;
        self.write(now, connection, QueuedRequest { id, request, queued_at: now, timeout, expects_answer });
        id
    }

    /// Lets the broker delay its response to the lane's last request by `wait`.
    pub(crate) fn allow_wait(&mut self, broker: i32, lane: Lane, wait: Duration) {
        if let Some((_, connection)) = self.connection_of(broker, lane).and_then(|id| self.connections.get_mut(&id)) {
            connection.allow_wait(wait);
        }
    }

    /// Whether the lane's connection has failed and the reconnect backoff has not expired yet.
    pub(crate) fn is_lane_out_of_reach(&self, now: Instant, broker: i32, lane: Lane) -> bool {
        self.links.get(&lane.to(broker)).is_some_and(|link| link.connection.is_none() && link.retry_at > now)
    }

    /// Closes the lane's connection, which fails its requests.
    pub(crate) fn hang_up(&mut self, now: Instant, broker: i32, lane: Lane) {
        let Some(id) = self.connection_of(broker, lane) else { return };
        let Some((_, connection)) = self.connections.get(&id) else { return };
        self.close(now, id, &ClientError::Disconnected { address: Arc::clone(&connection.address) });
    }
}
