//! A link to a broker: its connection, the reconnect backoff, and the requests that wait for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::RequestKind;
use millrace_types::Instant;

use super::{Cluster, ConnectionId, NetOutput, QUEUE_MAX, RequestId};
use crate::core::connection::Connection;
use crate::error::ClientError;

/// Identity of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LinkKey {
    /// A bootstrap address, by its index in the configuration.
    Bootstrap(usize),
    /// The data connection to this broker: Produce, Fetch and other requests.
    Data(i32),
    /// The connection to this broker for requests about the groups and transactions that it coordinates.
    Group(i32),
    /// A numbered connection to this broker for one request that waits for a lock.
    Wait(i32, u8),
    /// A connection to this broker for requests that any broker can answer, while its writes are slow.
    Spare(i32),
}

impl LinkKey {
    pub(super) fn broker(self) -> Option<i32> {
        match self {
            Self::Bootstrap(_) => None,
            Self::Data(broker) | Self::Group(broker) | Self::Wait(broker, _) | Self::Spare(broker) => Some(broker),
        }
    }
}

/// A request that is queued until it can be sent.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) id: RequestId,
    pub(super) request: RequestKind,
    pub(super) queued_at: Instant,
    pub(super) timeout: Duration,
    pub(super) expects_answer: bool,
}

impl QueuedRequest {
    pub(super) fn deadline(&self) -> Instant {
        self.queued_at.after(self.timeout)
    }
}

/// A link to a broker.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) connection: Option<ConnectionId>,
    pub(super) failures: u32,
    pub(super) retry_at: Instant,
    pub(super) queue: VecDeque<QueuedRequest>,
    /// The error that ended the last connection. It is cleared when a new connection is ready.
    pub(super) error: Option<ClientError>,
    /// Whether the last connection was accepted, but closed without any Kafka response.
    pub(super) mute: bool,
}

impl Link {
    fn new() -> Self {
        Self {
            connection: None,
            failures: 0,
            retry_at: Instant::ZERO,
            queue: VecDeque::new(),
            error: None,
            mute: false,
        }
    }

    /// Forgets that the broker's earlier address has led to another cluster.
    pub(super) fn moved_to(&mut self, now_at: &str) {
        self.error.take_if(|error| matches!(error, ClientError::OtherCluster { address, .. } if **address != *now_at));
    }

    /// Records why the connection closed.
    ///
    /// `is_mute` means that the server accepted the connection but never responded. In that case an earlier error is
    /// kept if it names the server's protocol or its cluster, because it is more useful than `reason`.
    pub(super) fn failed(&mut self, reason: &ClientError, is_mute: bool) {
        if matches!(reason, ClientError::OtherCluster { .. }) && self.error.as_ref() != Some(reason) {
            tracing::warn!(%reason, "ignoring a broker of another cluster: check the advertised address");
        }
        let is_mute = is_mute && !reason.is_refusal();
        self.mute = is_mute;
        if !is_mute || !matches!(self.error, Some(ClientError::NotKafka { .. } | ClientError::OtherCluster { .. })) {
            self.error = Some(reason.clone());
        }
    }

    /// Returns the time of the next timeout or retry. A reconnect backoff that has already ended is ignored: the link
    /// reconnects when the next request needs it.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        let expiry = self.queue.iter().map(QueuedRequest::deadline).min().unwrap_or(Instant::NEVER);
        if self.connection.is_none() && self.retry_at > now { expiry.min(self.retry_at) } else { expiry }
    }
}

impl Cluster {
    /// Queues a request on the link `key`. Returns the request to the caller if the queue is full.
    pub(super) fn enqueue(&mut self, key: LinkKey, queued: QueuedRequest) -> Option<QueuedRequest> {
        let link = self.links.entry(key).or_insert_with(Link::new);
        if link.queue.len() >= QUEUE_MAX {
            return Some(queued);
        }
        link.queue.push_back(queued);
        None
    }

    /// Opens a connection for the link, unless it already has one or is backing off. If the broker's address is
    /// unknown, schedules a metadata refresh instead.
    pub(super) fn connect(&mut self, now: Instant, key: LinkKey) {
        let Some((host, port)) = self.address(key) else {
            self.metadata.look_again();
            return;
        };
        let link = self.links.entry(key).or_insert_with(Link::new);
        if link.connection.is_some() || link.retry_at > now {
            return;
        }
        self.next_id += 1;
        let id = ConnectionId(self.next_id);
        link.connection = Some(id);
        let address = Arc::from(format!("{host}:{port}"));
        let mut connection = Connection::new(now, address, self.client_id.clone(), self.config.connect_timeout);
        connection.expected_cluster = self.expected_cluster(&host, port);
        connection.logs_in = self.login.is_some();
        self.connections.insert(id, (key, connection));
        self.outputs.push_back(NetOutput::Open { connection: id, host, port });
    }

    pub(super) fn address(&self, key: LinkKey) -> Option<(Arc<str>, u16)> {
        match key {
            LinkKey::Bootstrap(at) => {
                let (host, port) = self.config.bootstrap.get(at)?.rsplit_once(':')?;
                let host = host.trim_start_matches('[').trim_end_matches(']');
                Some((Arc::from(host), port.parse().ok()?))
            }
            LinkKey::Data(broker) | LinkKey::Group(broker) | LinkKey::Wait(broker, _) | LinkKey::Spare(broker) => {
                self.metadata.nodes.get(&broker).map(|node| (Arc::clone(&node.host), node.port))
            }
        }
    }

    /// Sends the waiting requests of a link, as many as the connection allows. Connects if there is no connection.
    pub(super) fn flush(&mut self, now: Instant, key: LinkKey) {
        let Some(id) = self.links.get(&key).and_then(|link| link.connection) else {
            self.connect(now, key);
            return;
        };
        while self.connections.get(&id).is_some_and(|(_, connection)| connection.has_capacity(now, self.max_in_flight))
        {
            let Some(queued) = self.links.get_mut(&key).and_then(|link| link.queue.pop_front()) else { return };
            self.write(now, id, queued);
        }
    }

    pub(super) fn write(&mut self, now: Instant, id: ConnectionId, queued: QueuedRequest) {
        let Some((_, connection)) = self.connections.get_mut(&id) else {
            self.answer(queued.id, Err(ClientError::State { reason: "the broker is not connected" }));
            return;
        };
        connection.transaction_flow = self.transaction_flow;
        match connection.send(now, queued.id, queued.request, queued.timeout, queued.expects_answer) {
            Ok(frame) => self.outputs.push_back(NetOutput::Write { connection: id, frame }),
            Err(error) => self.answer(queued.id, Err(error)),
        }
    }

    /// Sends the requests that any broker can answer, each on the ready connection with the fewest requests in flight.
    ///
    /// Ties are broken at random, not by response time: a broker that is cut off from the cluster may respond fastest,
    /// but with stale data. Connects to another broker if no connection is ready.
    pub(super) fn route_any(&mut self, now: Instant) {
        while !self.any.is_empty() {
            let ready = self.connections.iter().filter(|(_, (key, connection))| self.may_answer(now, *key, connection));
            let mut ready: Vec<_> = ready.map(|(id, (key, connection))| (connection.in_flight(), *key, *id)).collect();
            let Some(least) = ready.iter().map(|(in_flight, _, _)| *in_flight).min() else { break };
            ready.retain(|(in_flight, _, _)| *in_flight == least);
            ready.sort_unstable_by_key(|(_, key, _)| *key);
            let Some((_, _, id)) = ready.get(self.random.below(ready.len())).copied() else { break };
            let Some(queued) = self.any.pop_front() else { return };
            self.write(now, id, queued);
        }
        let timeout = self.config.silence_timeout;
        let opening = |connection: &Connection| !connection.is_ready() && connection.silent_at(timeout) > now;
        let opening = self.connections.values().any(|(_, connection)| opening(connection));
        if !self.any.is_empty()
            && !opening
            && let Some(key) = self.any_link(now)
        {
            self.connect(now, key);
        }
    }

    /// Picks a link to connect next: a known broker, or a bootstrap address as a fallback (KIP-899). Returns `None` if
    /// every link already has a connection or is backing off.
    fn any_link(&mut self, now: Instant) -> Option<LinkKey> {
        let free =
            |key: &LinkKey| self.links.get(key).is_none_or(|link| link.connection.is_none() && link.retry_at <= now);
        let link_to = |id: &i32| if self.needs_spare(now, *id) { LinkKey::Spare(*id) } else { LinkKey::Data(*id) };
        let brokers: Vec<LinkKey> = self.metadata.nodes.keys().map(link_to).filter(free).collect();
        let count = self.config.bootstrap.len();
        let bootstrap =
            (0..count).map(|step| LinkKey::Bootstrap((self.bootstrap_at + step) % count)).find(|key| free(key));
        // Order of preference: responsive brokers whose last connection has not failed, then bootstrap addresses, then
        // the remaining brokers, which may be gone permanently.
        let fresh: Vec<LinkKey> = brokers.iter().copied().filter(|key| self.is_promising(now, *key)).collect();
        if let Some(key) = fresh.get(self.random.below(fresh.len())) {
            return Some(*key);
        }
        let key = bootstrap.or_else(|| brokers.get(self.random.below(brokers.len())).copied());
        if let Some(LinkKey::Bootstrap(at)) = key {
            self.bootstrap_at = at + 1;
        }
        key
    }

    /// Returns when the earliest reconnect backoff ends. Returns `None` if no link is backing off, or if no
    /// `Target::Any` request is queued.
    pub(super) fn any_retry_at(&self, now: Instant) -> Option<Instant> {
        if self.any.is_empty() {
            return None;
        }
        let pauses = self.links.values().filter(|link| link.connection.is_none() && link.retry_at > now);
        pauses.map(|link| link.retry_at).min()
    }
}

/// Removes and returns the requests that have timed out.
pub(super) fn take_expired(queue: &mut VecDeque<QueuedRequest>, now: Instant) -> Vec<RequestId> {
    let late = queue.iter().filter(|queued| queued.deadline() <= now).map(|queued| queued.id).collect::<Vec<_>>();
    if !late.is_empty() {
        queue.retain(|queued| queued.deadline() > now);
    }
    late
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_is_closed_unanswered_does_not_hide_the_other_cluster() {
        let other = ClientError::OtherCluster { address: "a:1".into(), expected: "x".into(), found: "y".into() };
        let silent = ClientError::NoBroker { addresses: "a:1".into(), reason: "no response".into() };
        let mut link = Link::new();
        link.failed(&other, false);
        link.moved_to("a:1");
        link.failed(&silent, true);
        assert_eq!(link.error.as_ref(), Some(&other));
        link.failed(&silent, false);
        assert_eq!(link.error.as_ref(), Some(&silent));
        link.failed(&other, false);
        link.moved_to("b:1");
        link.failed(&silent, true);
        assert_eq!(link.error, Some(silent));
    }
}
