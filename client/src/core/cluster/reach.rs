//! Makes the first contact with the cluster and explains failures, so that users can tell a wrong address from a slow
//! cluster.
//!
//! There are two kinds of wrong address: a bootstrap address at which no Kafka broker listens, and an advertised
//! address that the client cannot reach after bootstrapping.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;

use super::link::LinkKey;
use super::{Cluster, ConnectionId};
use crate::core::connection::Connection;
use crate::core::login::Exchange;
use crate::error::{ClientError, OtherProtocol};
use crate::model::TopicPartition;

/// Maximum number of simultaneous connection attempts to advertised addresses.
const MAX_CONCURRENCY: usize = 3;

/// Reconnect delay after the client has closed its connection to a server that does not respond. The delay leaves time
/// to test, on a separate connection, which protocol the server speaks.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// The kind of broker connection that a client needs before it can work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BootstrapGoal {
    /// Any broker at a bootstrap address.
    Cluster,
    /// A broker at its advertised address. Producing and consuming need this.
    Broker,
}

/// Progress of the client's first connection to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BootstrapProgress {
    /// The client has reached the kind of broker that its `BootstrapGoal` requires.
    Found,
    /// The client is still trying to connect.
    Looking,
    /// Retrying is pointless: no address speaks Kafka's protocol or admits this client, or the client is closed.
    Hopeless(ClientError),
}

#[derive(Debug, Default)]
pub(super) struct BootstrapState {
    /// Whether the client has connected to a broker at its advertised address.
    pub(super) broker: bool,
    /// Whether the client should connect to an advertised address even if no request needs a broker.
    wanted: bool,
}

impl Cluster {
    /// Starts connecting to the kind of broker that `goal` requires, and returns the progress so far.
    pub(crate) fn find(&mut self, goal: BootstrapGoal) -> BootstrapProgress {
        self.reach.wanted |= goal == BootstrapGoal::Broker;
        if self.stopped {
            return BootstrapProgress::Hopeless(ClientError::Closed);
        }
        let has_metadata = self.metadata.version > 0;
        if self.reach.broker || (has_metadata && goal == BootstrapGoal::Cluster) {
            return BootstrapProgress::Found;
        }
        if let Some(refusal) = self.refusal().or_else(|| self.advertised_refusal()) {
            return BootstrapProgress::Hopeless(refusal.clone());
        }
        let count = self.config.bootstrap.len();
        let is_other = |at: usize| {
            let link = self.links.get(&LinkKey::Bootstrap(at));
            matches!(link.and_then(|link| link.error.as_ref()), Some(ClientError::NotKafka { .. }))
        };
        if !has_metadata && (0..count).all(is_other) {
            BootstrapProgress::Hopeless(self.unreachable())
        } else {
            BootstrapProgress::Looking
        }
    }

    /// Connects to brokers at their advertised addresses, until one of them is reached.
    pub(super) fn reach_out(&mut self, now: Instant) {
        if !self.reach.wanted || self.reach.broker || self.metadata.version == 0 {
            return;
        }
        if self.metadata.nodes.is_empty() {
            // A broker that has just started may not list any brokers yet.
            self.metadata.look_again();
        }
        let under_way = self.connections.values().filter(|(key, _)| key.broker().is_some()).count();
        let free =
            |key: &LinkKey| self.links.get(key).is_none_or(|link| link.connection.is_none() && link.retry_at <= now);
        let keys = self.metadata.nodes.keys().map(|broker| LinkKey::Data(*broker)).filter(free);
        let keys: Vec<LinkKey> = keys.take(MAX_CONCURRENCY.saturating_sub(under_way)).collect();
        for key in keys {
            self.connect(now, key);
        }
    }

    /// Returns the addresses that accept connections but send no Kafka response.
    ///
    /// The caller then connects to them to test which protocol they speak. If `hang_up` is set, the client's own
    /// connections to them are closed first, because some servers handle only one connection at a time.
    pub(crate) fn mutes(&mut self, now: Instant, hang_up: bool) -> Vec<(Arc<str>, u16)> {
        let silent = self.connections.iter().filter(|(_, (_, connection))| connection.is_negotiating());
        let silent: Vec<(ConnectionId, LinkKey)> = silent.map(|(id, (key, _))| (*id, *key)).collect();
        let ended = self.links.iter().filter(|(_, link)| link.mute).map(|(key, _)| *key);
        let mut keys: Vec<LinkKey> = silent.iter().map(|(_, key)| *key).chain(ended).collect();
        keys.sort();
        keys.dedup();
        for (id, key) in silent.into_iter().filter(|_| hang_up) {
            let Some((_, connection)) = self.connections.get(&id) else { continue };
            let error = self.no_answer(key, connection);
            self.close(now, id, &error);
            if let Some(link) = self.links.get_mut(&key) {
                link.retry_at = now.after(RECONNECT_DELAY);
            }
        }
        let mut addresses: Vec<(Arc<str>, u16)> = keys.into_iter().filter_map(|key| self.address(key)).collect();
        addresses.sort();
        addresses.dedup();
        addresses
    }

    /// Records that the server at `address` speaks `protocol` instead of Kafka. Every link to that address gets this as
    /// its error.
    pub(crate) fn recognised(&mut self, address: &(Arc<str>, u16), protocol: OtherProtocol) {
        let has_address = |key: &LinkKey| self.address(*key).as_ref() == Some(address);
        let keys: Vec<LinkKey> = self.links.keys().copied().filter(has_address).collect();
        for key in keys {
            if let Some(link) = self.links.get_mut(&key) {
                let address = Arc::from(format!("{}:{}", address.0, address.1));
                link.error = Some(ClientError::NotKafka { address, protocol });
            }
        }
    }

    /// Returns the reason why the client has not reached the cluster yet.
    pub(crate) fn obstacle(&self) -> ClientError {
        if self.metadata.version == 0 {
            return self.unreachable();
        }
        let advertised = |(id, node): (&i32, &super::metadata::Node)| {
            format!("broker {id} at {}:{}: {}", node.host, node.port, self.reason(LinkKey::Data(*id)))
        };
        let brokers: Vec<String> = self.metadata.nodes.iter().take(MAX_CONCURRENCY).map(advertised).collect();
        let reason = if brokers.is_empty() { "it lists no brokers yet".to_owned() } else { brokers.join("; ") };
        let bootstrap = Arc::from(self.config.bootstrap.join(","));
        ClientError::AdvertisedUnreachable { bootstrap, reason: Arc::from(reason) }
    }

    /// Returns the reason why no bootstrap address can be reached.
    pub(super) fn unreachable(&self) -> ClientError {
        let addresses = &self.config.bootstrap;
        let link = |at: usize| self.links.get(&LinkKey::Bootstrap(at));
        let tried = |at: &usize| link(*at).is_some_and(|link| link.error.is_some() || link.connection.is_some());
        let tried: Vec<usize> = (0..addresses.len()).filter(tried).collect();
        let others = tried.iter().filter_map(|at| link(*at)?.error.as_ref());
        let mut others = others.filter(|error| matches!(error, ClientError::NotKafka { .. })).peekable();
        if let Some(first) = others.peek().copied()
            && others.count() == addresses.len()
        {
            return first.clone();
        }
        let reason = match tried.as_slice() {
            [] => self.last_error.as_ref().map_or_else(|| "no connection was made in time".to_owned(), plain),
            [only] if addresses.len() == 1 => self.reason(LinkKey::Bootstrap(*only)),
            several => {
                let name = |at: &usize| addresses.get(*at).map_or("", String::as_str);
                let each = |at: &usize| format!("{}: {}", name(at), self.reason(LinkKey::Bootstrap(*at)));
                several.iter().map(each).collect::<Vec<_>>().join("; ")
            }
        };
        ClientError::NoBroker { addresses: Arc::from(addresses.join(",")), reason: Arc::from(reason) }
    }

    /// Builds the error for a request that timed out in the queue of link `key`.
    pub(super) fn out_of_reach(&self, key: LinkKey) -> ClientError {
        match self.address(key) {
            Some((host, port)) => {
                let reason = Arc::from(self.reason(key));
                ClientError::NoBroker { addresses: Arc::from(format!("{host}:{port}")), reason }
            }
            None => self.unreachable(),
        }
    }

    /// Returns an error if the partition has no leader, or if the client has tried and failed to connect to the leader.
    pub(crate) fn leader_error(&self, topic: &Arc<str>, partition: i32) -> Option<ClientError> {
        match self.metadata.leader(topic, partition) {
            Some((leader, _)) => self.link_error(LinkKey::Data(leader)),
            None => self.metadata.leaderless(topic, partition),
        }
    }

    /// Starts connecting to the partition's leader. Returns `None` once the leader is connected. Until then, returns an
    /// error that says why it is not.
    pub(crate) fn reach_leader(&mut self, now: Instant, partition: &TopicPartition) -> Option<ClientError> {
        self.metadata.want(now, &partition.topic);
        match self.metadata.leader(&partition.topic, partition.partition) {
            Some((leader, _)) if self.is_connected(LinkKey::Data(leader)) => return None,
            _ if self.stopped => return Some(ClientError::Closed),
            Some((leader, _)) => self.connect(now, LinkKey::Data(leader)),
            None if self.metadata.asking.is_none() => self.metadata.look_again(),
            None => {}
        }
        let error = self.leader_error(&partition.topic, partition.partition);
        error.or_else(|| Some(ClientError::timeout("finding the leader", self.problem())))
    }

    /// Returns an error if the client waits for a coordinator that the brokers refuse to name, or has tried to connect to
    /// one and has no ready connection to any.
    pub(crate) fn coordinator_error(&self) -> Option<ClientError> {
        let mut keys = self.links.keys().copied().filter(|key| matches!(key, LinkKey::Group(_)));
        let is_connected = keys.clone().any(|key| self.is_connected(key));
        let refusal = self.coordinators.any_refusal();
        if is_connected {
            return refusal;
        }
        refusal.or_else(|| keys.find_map(|key| self.link_error(key)))
    }

    fn is_connected(&self, key: LinkKey) -> bool {
        let connection = self.links.get(&key).and_then(|link| self.connections.get(&link.connection?));
        connection.is_some_and(|(_, connection)| connection.is_ready())
    }

    /// Returns an error if the link's last connection has failed, or if its connection is not ready yet.
    fn link_error(&self, key: LinkKey) -> Option<ClientError> {
        if self.is_connected(key) {
            return None;
        }
        let link = self.links.get(&key)?;
        match &link.error {
            Some(error @ (ClientError::OtherCluster { .. } | ClientError::Security { .. })) => Some(error.clone()),
            // A request has timed out on a working connection, so the address is not at fault.
            Some(ClientError::Timeout { .. }) => None,
            None if link.connection.is_none() => None,
            _ => {
                let (host, port) = self.address(key)?;
                let address = format!("{host}:{port}").into();
                let reason = self.reason(key).into();
                Some(ClientError::BrokerUnreachable { broker: key.broker()?, address, reason })
            }
        }
    }

    /// Returns the reason why a link has no ready connection.
    fn reason(&self, key: LinkKey) -> String {
        let Some(link) = self.links.get(&key) else { return "not tried yet".to_owned() };
        let connection = link.connection.and_then(|id| self.connections.get(&id)).map(|(_, connection)| connection);
        match (&link.error, connection) {
            (Some(error), _) => plain(error),
            (None, Some(connection)) if !connection.is_ready() => plain(&self.no_answer(key, connection)),
            (None, _) => {
                "it responds, but sends no metadata in time; it may be slow, or the controller port of a Kafka broker"
                    .to_owned()
            }
        }
    }

    /// Returns the error for a connection that is stuck in connecting or in the handshake, without a socket error.
    pub(super) fn no_answer(&self, key: LinkKey, connection: &Connection) -> ClientError {
        let is_name = self.address(key).is_some_and(|(host, _)| host.parse::<IpAddr>().is_err());
        let reason = if connection.exchange.as_ref().is_some_and(Exchange::needs_token) {
            "the token provider has not responded in time"
        } else if !connection.is_opening() {
            "it accepts the connection, but does not respond"
        } else if is_name {
            "no response: the name is slow to resolve, the host is down, or a firewall drops the packets"
        } else {
            "no response: the host is down, or a firewall drops the packets"
        };
        ClientError::NoBroker { addresses: Arc::clone(&connection.address), reason: Arc::from(reason) }
    }
}

/// Returns an error's reason without the address.
fn plain(error: &ClientError) -> String {
    match error {
        ClientError::NoBroker { reason, .. } | ClientError::Security { reason, .. } => reason.to_string(),
        ClientError::NotKafka { protocol, .. } => protocol.mismatch(),
        other => other.to_string(),
    }
}
