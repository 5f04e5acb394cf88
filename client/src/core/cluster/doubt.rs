//! Handles silent brokers, which do not respond although their connection is open. Their process may hang, or their
//! machine may have failed.
//!
//! Only another broker can tell whether a silent broker has lost its leadership. So when a response is overdue by
//! [`ClientConfig::silence_timeout`](crate::ClientConfig::silence_timeout), the client asks another broker for the
//! current leaders and group coordinators, and keeps asking with backoff. Only if the silent broker has been replaced
//! does the client close the connection and fail its pending requests. A broker that is merely slow keeps its
//! connection.
//!
//! `silence_timeout` begins only after the time for which the request may wait at the broker, such as a fetch's maximum
//! wait. Silence is the only sign of a paused process, whose kernel still acknowledges TCP. Silence alone closes no
//! connection, since retries after short timeouts would double the load of a cluster with slow disks. A slow broker
//! costs one Metadata request per second and client, and four during the first seconds. These requests use a spare
//! connection while writes are slow. A broker overlaps only Produce requests, so a Metadata request between two of them
//! would make the second wait for the flush of the first.
//!
//! The client notices the loss of a leader in three ways:
//!
//! - The connection ends: the client asks another broker for metadata at once, ten more times after 25 ms, then after
//!   each `retry_backoff`.
//! - The broker does not lead: the client uses the leader in the response (KIP-951), or asks for metadata.
//! - The broker is silent: the client asks another broker after `silence_timeout` (500 ms), and switches if that names
//!   another leader or coordinator.
//!
//! Metadata with an older leader epoch is ignored. Batches in flight go to the new leader one by one, with the same
//! sequence numbers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::Instant;

use super::link::LinkKey;
use super::{Cluster, ConnectionId, CoordinatorKey, InternalRequest, Lane, RequestId, Target, coordinators};
use crate::core::backoff::Backoff;
use crate::core::connection::Connection;
use crate::error::{ClientError, Result};

/// Brokers replace a silent leader after 3 s by default. The backoff stays short until that time has passed.
const EAGER_ATTEMPTS: u32 = 16;
const EAGER_BACKOFF: Duration = Duration::from_millis(250);

/// Retry state for asking other brokers whether an unresponsive broker has been replaced.
#[derive(Debug, Default)]
pub(super) struct LivenessProbe {
    /// How often the client has asked other brokers so far.
    attempts: u32,
    /// When the client asks other brokers next.
    next: Instant,
}

impl Cluster {
    pub(super) fn is_silent(&self, now: Instant, connection: &Connection) -> bool {
        connection.silent_at(self.config.silence_timeout) <= now
    }

    /// Whether `connection` can take a request addressed to any broker.
    ///
    /// The connection must be below its in-flight limit. It must not lead to an unresponsive broker, unless no other
    /// broker is known. A bootstrap address could belong to the unresponsive broker too. So while any broker is
    /// unresponsive, a connection to a bootstrap address is used only as a last resort. The same holds for a broker
    /// that has called itself degraded.
    pub(super) fn may_answer(&self, now: Instant, key: LinkKey, connection: &Connection) -> bool {
        if matches!(key, LinkKey::Wait(..)) || !connection.has_capacity(now, self.max_in_flight) {
            return false;
        }
        if matches!(key, LinkKey::Data(broker) if self.needs_spare(now, broker)) {
            return false;
        }
        let others = || self.metadata.nodes.keys().any(|broker| self.is_promising(now, LinkKey::Data(*broker)));
        if self.metadata.avoided.is_some_and(|avoided| key.broker().is_none_or(|id| id == avoided)) && others() {
            return false;
        }
        let silent = self.silent(now);
        if self.is_only() || silent.is_empty() {
            return true;
        }
        let address = |id: &ConnectionId| self.connections.get(id).map(|(_, other)| &other.address);
        let is_silent = silent.iter().any(|(id, _)| address(id) == Some(&connection.address));
        !is_silent && (key.broker().is_some() || !others())
    }

    /// Whether requests for any broker must keep off the data connection to `broker`. They need not right after
    /// the spare connection has failed, since the broker may admit no further one.
    pub(super) fn needs_spare(&self, now: Instant, broker: i32) -> bool {
        let data = self.links.get(&LinkKey::Data(broker)).and_then(|link| self.connections.get(&link.connection?));
        let is_slow = data.is_some_and(|(_, connection)| connection.has_slow_writes(self.config.silence_timeout));
        is_slow && self.links.get(&LinkKey::Spare(broker)).is_none_or(|spare| spare.retry_at <= now)
    }

    /// Whether the broker is responsive and not degraded, and its last connection has not failed.
    pub(super) fn is_promising(&self, now: Instant, key: LinkKey) -> bool {
        let has_failed = self.links.get(&key).is_some_and(|link| link.failures > 0);
        !has_failed
            && !key
                .broker()
                .is_some_and(|broker| self.metadata.avoided == Some(broker) || self.is_broker_silent(now, broker))
    }

    /// Whether a response is overdue on any connection to this broker.
    pub(crate) fn is_broker_silent(&self, now: Instant, broker: i32) -> bool {
        let own = self.connections.values().filter(|(key, _)| key.broker() == Some(broker));
        own.map(|(_, connection)| connection).any(|connection| self.is_silent(now, connection))
    }

    /// Whether the data connection to `broker` has failed and the reconnect backoff has not expired yet.
    pub(crate) fn is_broker_out_of_reach(&self, now: Instant, broker: i32) -> bool {
        self.is_lane_out_of_reach(now, broker, Lane::Data)
    }

    /// Whether the client has no second broker to ask: it knows at most one broker and one bootstrap address. A second
    /// bootstrap address could lead to a broker that is not in the metadata yet.
    fn is_only(&self) -> bool {
        self.metadata.nodes.len() < 2 && self.config.bootstrap.len() < 2
    }

    fn silent(&self, now: Instant) -> Vec<(ConnectionId, LinkKey)> {
        let silent = self.connections.iter().filter(|(_, (_, connection))| self.is_silent(now, connection));
        silent.map(|(id, (key, _))| (*id, *key)).collect()
    }

    /// If a broker is unresponsive, asks other brokers for the current leaders and coordinators.
    pub(super) fn look_for_silence(&mut self, now: Instant) {
        if self.is_only() {
            return;
        }
        let silent = self.silent(now);
        if silent.is_empty() {
            self.doubt = LivenessProbe::default();
            return;
        }
        // If the client's own Metadata or FindCoordinator requests are stuck at an unresponsive broker, retry them on
        // another broker. The first response counts, since all brokers may be that slow.
        let stuck = silent.iter().filter_map(|(id, _)| self.connections.get(id));
        let stuck: Vec<RequestId> = stuck.flat_map(|(_, connection)| connection.unanswered()).collect();
        for id in stuck {
            let late = match self.own.remove(&id) {
                Some(InternalRequest::Metadata) => {
                    self.metadata.invalidate_now(now);
                    InternalRequest::LateMetadata(self.metadata.version)
                }
                Some(InternalRequest::FindCoordinator(key)) => {
                    let error = ClientError::timeout("FindCoordinator", None);
                    self.coordinators.answered.push_back((InternalRequest::FindCoordinator(key.clone()), Err(error)));
                    InternalRequest::LateCoordinator(key)
                }
                Some(late @ (InternalRequest::LateMetadata(_) | InternalRequest::LateCoordinator(_))) => late,
                Some(InternalRequest::Probe(_)) | None => continue,
            };
            self.own.insert(id, late);
        }
        if self.doubt.next > now {
            return;
        }
        let first = self.config.retry_backoff;
        let mut longest = self.config.retry_backoff_max;
        if self.doubt.attempts < EAGER_ATTEMPTS {
            longest = longest.min(EAGER_BACKOFF.max(first));
        }
        self.doubt.next = now.after(self.random.backoff(first, longest, self.doubt.attempts));
        self.doubt.attempts = self.doubt.attempts.saturating_add(1);
        if self.metadata.asking.is_none() {
            self.metadata.invalidate_now(now);
        }
        let brokers: BTreeSet<i32> = silent.iter().filter_map(|(_, key)| key.broker()).collect();
        for broker in brokers {
            for group in self.coordinators.of_broker(broker) {
                self.probe(now, group);
            }
        }
    }

    fn probe(&mut self, now: Instant, group: CoordinatorKey) {
        let is_pending = |own: &InternalRequest| matches!(own, InternalRequest::Probe(other) if *other == group);
        if !self.own.values().any(is_pending) {
            let request: RequestKind = coordinators::request(&group);
            let id = self.send(now, Target::Any, request, self.config.request_timeout);
            self.own.insert(id, InternalRequest::Probe(group));
        }
    }

    /// Handles the FindCoordinator response for a group whose cached coordinator is unresponsive.
    ///
    /// If the response names another broker, removes the old coordinator from the cache. The connection to the old
    /// coordinator is closed too, if that broker is still unresponsive.
    pub(super) fn probe_answer(&mut self, now: Instant, group: &CoordinatorKey, result: Result<ResponseKind>) {
        let (Ok(found), Some(known)) = (coordinators::read(result), self.coordinators.known(group)) else { return };
        if found.id != known {
            self.metadata.add_node(found.id, &found.host, found.port, None);
            self.give_up_link(now, LinkKey::Group(known));
            self.coordinators.forget(group);
        }
    }

    /// Takes the response to a request that was repeated elsewhere, unless it is an error or another came first.
    pub(super) fn late_answer(&mut self, now: Instant, late: &InternalRequest, result: Result<ResponseKind>) {
        match late {
            InternalRequest::LateMetadata(version) if *version == self.metadata.version && result.is_ok() => {
                self.metadata_answer(now, result)
            }
            InternalRequest::LateCoordinator(key) if self.coordinators.known(key).is_none() && result.is_ok() => {
                self.coordinator_answer(now, key, result)
            }
            _ => {}
        }
    }

    /// Closes the connections to unresponsive brokers that have lost their leadership to others.
    pub(super) fn give_up_left(&mut self, now: Instant) {
        for broker in std::mem::take(&mut self.metadata.left) {
            self.give_up_link(now, LinkKey::Data(broker));
        }
    }

    fn give_up_link(&mut self, now: Instant, key: LinkKey) {
        let Some(id) = self.links.get(&key).and_then(|link| link.connection) else { return };
        let Some((_, connection)) = self.connections.get(&id) else { return };
        if key.broker().is_some_and(|broker| self.is_broker_silent(now, broker)) {
            tracing::debug!(address = %connection.address, "closing the connection to a silent broker: another broker has taken over as leader or coordinator");
            let reason = ClientError::Disconnected { address: Arc::clone(&connection.address) };
            self.close(now, id, &reason);
        }
    }

    /// Returns when `look_for_silence` must run next. That is when a broker starts to count as unresponsive, or when
    /// the client must ask other brokers again whether an unresponsive broker has been replaced.
    pub(super) fn doubt_deadline(&self, now: Instant) -> Instant {
        if self.is_only() {
            return Instant::NEVER;
        }
        let timeout = self.config.silence_timeout;
        let at = |connection: &Connection| match connection.silent_at(timeout) {
            at if at <= now => self.doubt.next,
            at => at,
        };
        self.connections.values().map(|(_, connection)| at(connection)).min().unwrap_or(Instant::NEVER)
    }
}
