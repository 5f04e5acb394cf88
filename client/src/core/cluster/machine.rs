//! The client's view of the cluster as a state machine: sends requests, handles responses, and runs timers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ProduceResponse, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;
use millrace_types::{Instant, Random, TransactionFlow};

use super::coordinators::{self, Coordinators};
use super::doubt::LivenessProbe;
use super::link::{Link, LinkKey, QueuedRequest, take_expired};
use super::reach::BootstrapState;
use super::refusal::Refusals;
use super::{
    Answer, ConnectionId, CoordinatorKey, InternalRequest, Lane, Metadata, NetOutput, QUEUE_MAX, RequestId, Target,
};
use crate::config::ClientConfig;
use crate::core::backoff::Backoff;
use crate::core::connection::{Connection, FrameOutcome};
use crate::core::login::Login;
use crate::error::{ClientError, Result};
use crate::wire::text;

/// The connections of one client, and its cached cluster metadata.
#[derive(Debug)]
pub struct Cluster {
    pub(crate) config: ClientConfig,
    pub(crate) random: Random,
    pub(crate) metadata: Metadata,
    /// The version of the transaction protocol that a transactional producer has chosen.
    pub(crate) transaction_flow: TransactionFlow,
    pub(super) max_in_flight: usize,
    pub(super) client_id: StrBytes,
    pub(super) next_id: u64,
    pub(super) connections: BTreeMap<ConnectionId, (LinkKey, Connection)>,
    pub(super) links: BTreeMap<LinkKey, Link>,
    pub(super) any: VecDeque<QueuedRequest>,
    pub(super) bootstrap_at: usize,
    pub(super) coordinators: Coordinators,
    pub(super) own: BTreeMap<RequestId, InternalRequest>,
    pub(super) last_error: Option<ClientError>,
    /// The last error that was answered with another attempt, and its time.
    pub(super) last_retry: Option<(Instant, ClientError)>,
    pub(super) outputs: VecDeque<NetOutput>,
    pub(super) answers: VecDeque<Answer>,
    pub(super) stopped: bool,
    pub(super) doubt: LivenessProbe,
    pub(super) reach: BootstrapState,
    pub(super) checks_cluster_id: bool,
    /// The id that every broker must report, also at a bootstrap address.
    pub(crate) pinned_cluster_id: Option<Arc<str>>,
    pub(super) login: Option<Login>,
    pub(super) refusals: Refusals,
}

impl Cluster {
    /// Creates the state, with no connections yet. `max_in_flight` limits the requests in flight per connection, and
    /// `auto_create` lets metadata requests create missing topics.
    #[must_use]
    pub fn new(config: ClientConfig, random: Random, max_in_flight: usize, auto_create: bool) -> Self {
        let mut random = random;
        let bootstrap_at = random.below(config.bootstrap.len());
        Self {
            client_id: text(&config.client_id),
            config,
            random,
            metadata: Metadata::new(auto_create),
            transaction_flow: TransactionFlow::V1,
            max_in_flight,
            next_id: 0,
            connections: BTreeMap::new(),
            links: BTreeMap::new(),
            any: VecDeque::new(),
            bootstrap_at,
            coordinators: Coordinators::default(),
            own: BTreeMap::new(),
            last_error: None,
            last_retry: None,
            outputs: VecDeque::new(),
            answers: VecDeque::new(),
            stopped: false,
            doubt: LivenessProbe::default(),
            reach: BootstrapState::default(),
            checks_cluster_id: false,
            pinned_cluster_id: None,
            login: None,
            refusals: Refusals::default(),
        }
    }

    /// Sends `request` as soon as its target is connected. [`Cluster::poll_answer`] returns the response or an error.
    /// `timeout` applies twice: first to the wait in the queue, then to the wait for the response.
    pub(crate) fn send(&mut self, now: Instant, target: Target, request: RequestKind, timeout: Duration) -> RequestId {
        let id = self.allocate();
        let queued = QueuedRequest { id, request, queued_at: now, timeout, expects_answer: true };
        if self.stopped {
            self.answer(id, Err(ClientError::Closed));
            return id;
        }
        let refused = match target {
            Target::Any if self.any.len() < QUEUE_MAX => {
                self.any.push_back(queued);
                None
            }
            Target::Any => Some(queued),
            Target::Broker(broker) => self.enqueue(LinkKey::Data(broker), queued),
            Target::Coordinator(group) => self.enqueue_at_coordinator(now, CoordinatorKey::Group(group), queued),
            Target::TransactionCoordinator(id) => {
                self.enqueue_at_coordinator(now, CoordinatorKey::Transaction(id), queued)
            }
        };
        if let Some(refused) = refused {
            self.answer(refused.id, Err(ClientError::State { reason: "too many requests wait for a connection" }));
        }
        id
    }

    fn enqueue_at_coordinator(
        &mut self,
        now: Instant,
        key: CoordinatorKey,
        queued: QueuedRequest,
    ) -> Option<QueuedRequest> {
        match self.coordinators.known(&key) {
            Some(broker) => self.enqueue(LinkKey::Group(broker), queued),
            None => self.coordinators.wait(now, key, queued),
        }
    }

    /// Sends `request` immediately. [`Cluster::ready`] must just have returned true for `broker`. If `expects_answer`
    /// is false (acks=0), the request completes with an empty response once it is written to the socket.
    pub(crate) fn send_ready(
        &mut self,
        now: Instant,
        broker: i32,
        request: RequestKind,
        expects_answer: bool,
    ) -> RequestId {
        self.send_on(now, broker, Lane::Data, request, expects_answer)
    }

    /// Whether `broker` can receive another data request immediately. Starts to connect if there is no connection.
    pub(crate) fn ready(&mut self, now: Instant, broker: i32) -> bool {
        self.ready_on(now, broker, Lane::Data)
    }

    /// Removes the coordinator of `group` from the cache.
    pub(crate) fn forget_coordinator(&mut self, group: &str) {
        self.coordinators.forget(&CoordinatorKey::Group(Arc::from(group)));
    }

    /// Removes the coordinator of the transactional id `id` from the cache.
    pub(crate) fn forget_transaction_coordinator(&mut self, id: &Arc<str>) {
        self.coordinators.forget(&CoordinatorKey::Transaction(Arc::clone(id)));
    }

    /// The finalized level of `transaction.version`, according to the connected broker with the newest features.
    pub(crate) fn transaction_version(&self) -> i16 {
        let reported = self.connections.values().filter_map(|(_, connection)| connection.transaction_version());
        reported.max().map_or(0, |(_, level)| level)
    }

    /// Whether every connected broker has `version` of `api`.
    pub(crate) fn all_support(&self, api: ApiKey, version: i16) -> bool {
        self.connections.values().all(|(_, connection)| connection.supports(api, version).unwrap_or(true))
    }

    /// Closes the connection to the coordinator of `group`, which fails its requests.
    pub(crate) fn hang_up_on_coordinator(&mut self, now: Instant, group: &str) {
        let link = self.coordinator(group).and_then(|broker| self.links.get(&LinkKey::Group(broker)));
        let Some((id, (_, connection))) = link.and_then(|link| self.connections.get_key_value(&link.connection?))
        else {
            return;
        };
        self.close(now, *id, &ClientError::Disconnected { address: Arc::clone(&connection.address) });
    }

    /// The reason that a broker gave for not naming the coordinator that is `target`.
    pub(crate) fn coordinator_refusal(&self, target: &Target) -> Option<ClientError> {
        match target {
            Target::Coordinator(group) => self.coordinators.refusal(&CoordinatorKey::Group(Arc::clone(group))),
            Target::TransactionCoordinator(id) => {
                self.coordinators.refusal(&CoordinatorKey::Transaction(Arc::clone(id)))
            }
            _ => None,
        }
    }

    /// The coordinator of `group`, if known.
    pub(crate) fn coordinator(&self, group: &str) -> Option<i32> {
        self.coordinators.known(&CoordinatorKey::Group(Arc::from(group)))
    }

    /// Whether [`Cluster::poll_answer`] has a response or an error to return.
    pub(crate) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Returns the next response.
    pub(crate) fn poll_answer(&mut self) -> Option<Answer> {
        self.answers.pop_front()
    }

    /// Returns the next network operation for the host (the code that owns the sockets) to perform.
    pub(crate) fn poll_output(&mut self) -> Option<NetOutput> {
        self.outputs.pop_front()
    }

    pub(crate) fn opened(&mut self, now: Instant, id: ConnectionId) {
        let Some((_, connection)) = self.connections.get_mut(&id) else { return };
        match connection.opened(now) {
            Ok(frame) => self.outputs.push_back(NetOutput::Write { connection: id, frame }),
            Err(error) => self.close(now, id, &error),
        }
    }

    pub(crate) fn frame(&mut self, now: Instant, id: ConnectionId, frame: Bytes) {
        let Some((_, connection)) = self.connections.get_mut(&id) else { return };
        let arrival = connection.frame(now, frame);
        self.arrived(now, id, arrival);
    }

    /// Notes that a part of a frame has arrived.
    pub(crate) fn receiving(&mut self, now: Instant, id: ConnectionId) {
        self.connections.get_mut(&id).into_iter().for_each(|(_, connection)| connection.receiving(now));
    }

    pub(super) fn arrived(&mut self, now: Instant, id: ConnectionId, arrival: Result<FrameOutcome>) {
        match arrival {
            Ok(FrameOutcome::Nothing) => {}
            Ok(FrameOutcome::LoginDue) => self.begin_login(now, id),
            Ok(FrameOutcome::Login(response)) => self.login_answered(now, id, *response),
            Ok(FrameOutcome::Ready) => {
                let Some((key, connection)) = self.connections.get(&id) else { return };
                self.refusals.admitted();
                self.reach.broker |= key.broker().is_some();
                if let Some(link) = self.links.get_mut(key) {
                    link.failures = 0;
                    if link.error.take().is_some() {
                        tracing::info!(address = %connection.address, "connected again");
                    }
                    link.mute = false;
                }
            }
            Ok(FrameOutcome::Renegotiate(frame)) => self.outputs.push_back(NetOutput::Write { connection: id, frame }),
            Ok(FrameOutcome::Answer(request, result)) => {
                let broken = (*result).as_ref().err().cloned();
                self.answer(request, *result);
                if let Some(error) = broken {
                    self.close(now, id, &error);
                }
            }
            Err(error) => self.close(now, id, &error),
        }
    }

    /// Called when `frame` has been written to the socket. Completes the frame's request if it expects no response
    /// (acks=0).
    pub(crate) fn written(&mut self, id: ConnectionId, frame: &[u8]) {
        let connection = self.connections.get_mut(&id).map(|(_, connection)| connection);
        if let Some(request) = connection.and_then(|connection| connection.written(frame)) {
            self.answer(request, Ok(ResponseKind::Produce(ProduceResponse::default())));
        }
    }

    /// Called when a connection has closed or could not be opened. Its pending requests fail with a retriable error,
    /// because a broker that is starting or stopping may close connections at any time. The exception is a failure of
    /// TLS or of a login.
    pub(crate) fn closed(&mut self, now: Instant, id: ConnectionId, reason: &ClientError) {
        let Some((key, connection)) = self.connections.get(&id) else { return };
        if connection.is_ready() {
            tracing::warn!(address = %connection.address, %reason, "connection lost");
        }
        let key = *key;
        let is_mute = connection.is_negotiating();
        let addresses = Arc::clone(&connection.address);
        let retriable = || ClientError::NoBroker { addresses, reason: Arc::from(reason.to_string()) };
        let error = if reason.is_retriable() || reason.is_refusal() { reason.clone() } else { retriable() };
        self.ended(now, id, &error);
        if let Some(link) = self.links.get_mut(&key) {
            link.failed(reason, is_mute && !matches!(reason, ClientError::NotKafka { .. }));
        }
    }

    pub(super) fn ended(&mut self, now: Instant, id: ConnectionId, reason: &ClientError) {
        let Some((key, mut connection)) = self.connections.remove(&id) else { return };
        let lost = connection.abandon();
        self.last_error = Some(reason.clone());
        if matches!(reason, ClientError::Timeout { .. }) && !lost.is_empty() {
            tracing::warn!(address = %connection.address, %reason, "closing a connection without a response");
        }
        tracing::debug!(address = %connection.address, %reason, "connection ended");
        let mut failed = Vec::new();
        if let Some(link) = self.links.get_mut(&key) {
            let first = self.config.reconnect_backoff;
            let longest = self.config.reconnect_backoff_max;
            link.connection = None;
            link.moved_to(&connection.address);
            link.failed(reason, connection.is_negotiating());
            link.retry_at = now.after(self.random.backoff(first, longest, link.failures));
            link.failures = link.failures.saturating_add(1);
            failed.extend(link.queue.drain(..).map(|queued| queued.id));
        }
        if let LinkKey::Group(broker) = key {
            self.coordinators.forget_broker(broker);
        }
        // Refresh the metadata, because a closed connection is often the first sign of a leader change.
        if connection.is_ready() && self.metadata.asking.is_none() {
            self.metadata.invalidate_now(now);
        } else {
            self.metadata.invalidate();
        }
        let error = if reason.is_refusal() || (lost.is_empty() && !connection.is_ready()) {
            reason.clone()
        } else {
            ClientError::Disconnected { address: Arc::clone(&connection.address) }
        };
        for request in lost.into_iter().chain(failed) {
            self.answer(request, Err(error.clone()));
        }
        self.check_refusal(now, key, reason);
    }

    /// Closes a connection.
    pub(super) fn close(&mut self, now: Instant, id: ConnectionId, reason: &ClientError) {
        self.outputs.push_back(NetOutput::Close { connection: id });
        self.ended(now, id, reason);
    }

    /// Closes all connections. All pending and later requests fail.
    pub(crate) fn stop(&mut self, now: Instant) {
        self.stopped = true;
        let open: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for id in open {
            self.close(now, id, &ClientError::Closed);
        }
        let waiting: Vec<QueuedRequest> = self.any.drain(..).chain(self.coordinators.drain()).collect();
        for queued in waiting {
            self.answer(queued.id, Err(ClientError::Closed));
        }
    }

    /// Whether the client is closed, so that all requests fail.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Does the work that is due: handles timeouts, requests metadata and coordinators, connects, and sends waiting
    /// requests.
    pub(crate) fn advance(&mut self, now: Instant) {
        if self.stopped {
            return;
        }
        self.settle(now);
        self.expire(now);
        self.renew_sessions(now);
        self.settle(now);
        self.look_for_silence(now);
        self.settle(now);
        if self.metadata.is_due(now) {
            let request = RequestKind::Metadata(self.metadata.request(now));
            let id = self.send(now, Target::Any, request, self.config.request_timeout);
            self.metadata.asking = Some(id);
            self.own.insert(id, InternalRequest::Metadata);
        }
        for group in self.coordinators.due(now) {
            let request = coordinators::request(&group);
            let id = self.send(now, Target::Any, request, self.config.request_timeout);
            self.own.insert(id, InternalRequest::FindCoordinator(group));
        }
        self.reach_out(now);
        self.route_any(now);
        let waiting: Vec<LinkKey> =
            self.links.iter().filter(|(_, link)| !link.queue.is_empty()).map(|(key, _)| *key).collect();
        for key in waiting {
            self.flush(now, key);
        }
    }

    /// When [`Cluster::advance`] has to be called at the latest.
    pub(crate) fn deadline(&self, now: Instant) -> Instant {
        if self.stopped {
            return Instant::NEVER;
        }
        let idle = self.config.connections_max_idle;
        let connections = self.connections.values().map(|(_, connection)| connection.deadline(now, idle));
        let queues = self.links.values().map(|link| link.deadline(now));
        let any = self.any.iter().map(QueuedRequest::deadline).chain(self.any_retry_at(now));
        let own = [self.metadata.deadline(), self.coordinators.deadline(), self.doubt_deadline(now)];
        connections.chain(queues).chain(any).chain(own).min().unwrap_or(Instant::NEVER)
    }

    fn expire(&mut self, now: Instant) {
        let idle = self.config.connections_max_idle;
        let expired: Vec<(ConnectionId, &'static str)> = self
            .connections
            .iter()
            .filter_map(|(id, (_, connection))| Some((*id, connection.expired(now, idle)?)))
            .collect();
        for (id, what) in expired {
            let Some((key, connection)) = self.connections.get(&id) else { continue };
            let key = *key;
            let is_ready = connection.is_ready();
            let error = if is_ready { ClientError::timeout(what, None) } else { self.no_answer(key, connection) };
            self.close(now, id, &error);
            if is_ready && let Some(link) = self.links.get_mut(&key) {
                // If the connection was closed only for being idle, clear the link's error: the broker has not failed.
                if what == "idle" {
                    link.error = None;
                }
            }
        }
        let mut late: Vec<(RequestId, ClientError)> = Vec::new();
        for (id, refusal) in self.coordinators.expire(now) {
            late.push((id, refusal.unwrap_or_else(|| self.unreachable())));
        }
        for id in take_expired(&mut self.any, now) {
            late.push((id, self.unreachable()));
        }
        let links: Vec<LinkKey> = self.links.iter().filter(|(_, l)| !l.queue.is_empty()).map(|(key, _)| *key).collect();
        for key in links {
            let expired = self.links.get_mut(&key).map(|link| take_expired(&mut link.queue, now));
            late.extend(expired.into_iter().flatten().map(|id| (id, self.out_of_reach(key))));
        }
        for (id, error) in late {
            self.answer(id, Err(error));
        }
    }

    /// Returns an error that explains why no broker is connected. Returns `None` if a connection is ready, or if no
    /// connection has failed yet.
    pub(crate) fn problem(&self) -> Option<ClientError> {
        let connected = self.connections.values().any(|(_, connection)| connection.is_ready());
        (!connected && self.last_error.is_some()).then(|| self.unreachable())
    }

    /// Queues a response for the caller, or for internal handling if `Cluster` sent the request itself.
    pub(super) fn answer(&mut self, id: RequestId, result: Result<ResponseKind>) {
        match self.own.remove(&id) {
            None => self.answers.push_back(Answer { id, result }),
            // The next `advance` handles this response, because handling it needs the current time.
            Some(own) => self.coordinators.answered.push_back((own, result)),
        }
    }

    /// Handles the responses to internal Metadata and FindCoordinator requests.
    fn settle(&mut self, now: Instant) {
        while let Some((own, result)) = self.coordinators.answered.pop_front() {
            match own {
                InternalRequest::Metadata => self.metadata_answer(now, result),
                InternalRequest::FindCoordinator(group) => self.coordinator_answer(now, &group, result),
                InternalRequest::Probe(group) => self.probe_answer(now, &group, result),
                late => self.late_answer(now, &late, result),
            }
        }
        self.give_up_left(now);
    }

    pub(super) fn metadata_answer(&mut self, now: Instant, result: Result<ResponseKind>) {
        let first = self.config.retry_backoff;
        let longest = self.config.retry_backoff_max;
        match result {
            Ok(ResponseKind::Metadata(response)) => {
                self.metadata.apply(now, response, first, self.config.metadata_max_age);
                if let doublings @ 1.. = self.metadata.doublings() {
                    self.metadata.rest(now, self.random.backoff(first, longest, doublings));
                }
                let nodes: BTreeSet<i32> = self.metadata.nodes.keys().copied().collect();
                self.links.retain(|key, link| {
                    key.broker().is_none_or(|id| nodes.contains(&id))
                        || link.connection.is_some()
                        || !link.queue.is_empty()
                });
            }
            _ => {
                let pause = self.random.backoff(first, longest, self.metadata.failures());
                self.metadata.failed(now, pause);
            }
        }
    }

    pub(super) fn coordinator_answer(&mut self, now: Instant, group: &CoordinatorKey, result: Result<ResponseKind>) {
        let first = self.config.retry_backoff;
        let longest = self.config.retry_backoff_max;
        let pause = self.random.backoff(first, longest, self.coordinators.failures(group));
        let found = coordinators::read(result);
        if let Ok(node) = &found {
            self.metadata.add_node(node.id, &node.host, node.port, None);
        }
        let broker = found.as_ref().ok().map(|node| node.id);
        let error = found.err().map(|error| group.explain(error));
        self.coordinators.refused(group, error.clone());
        let fatal = error.filter(|error| !error.is_retriable());
        for queued in self.coordinators.found(now, group, broker, pause, fatal.is_some()) {
            match (&fatal, broker) {
                (Some(error), _) => self.answers.push_back(Answer { id: queued.id, result: Err(error.clone()) }),
                (None, Some(broker)) => {
                    if let Some(refused) = self.enqueue(LinkKey::Group(broker), queued) {
                        let error = ClientError::State { reason: "too many requests wait for a connection" };
                        self.answer(refused.id, Err(error));
                    }
                }
                (None, None) => {}
            }
        }
    }

    pub(super) fn allocate(&mut self) -> RequestId {
        self.next_id += 1;
        RequestId(self.next_id)
    }
}
