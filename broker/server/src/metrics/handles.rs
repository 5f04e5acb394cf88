//! The cached handles of the metrics that actors and peer sockets update.

use kafka_protocol::messages::ApiKey;
use metrics::{Counter, Gauge, Histogram};
use millrace_cluster::sessions::Refusal;
use millrace_metadata::config::{MAX_CONNECTIONS, MAX_CONNECTIONS_PER_IP};

use super::{
    ARBITER_CALLS_REFUSED, CONNECTIONS_ACCEPTED, CONNECTIONS_IDLE, CONNECTIONS_REFUSED, FRAMES_INVALID, GROUP_MEMBERS,
    GROUP_OFFSETS, GROUP_QUEUED_BYTES, GROUP_WAITING, GROUPS, GROUPS_CONSUMER_PROTOCOL, GROUPS_SHARE, GROUPS_STREAMS,
    HANGING_TRANSACTIONS, LOGS_DAMAGED, METADATA_COMMANDS, NETWORK_RECEIVED, NETWORK_SENT, PEER_CONNECTIONS,
    PEER_CONNECTIONS_GIVEN_UP, PEER_CONNECTIONS_REFUSED, PEER_HELLOS_REFUSED, PEER_RECEIVED, PEER_SENT, RECOVERY_CUTS,
    RECOVERY_LOSSES, REPLICAS_FAILED, REQUEST_SECONDS, REQUESTS_REFUSED, ROUTED_CALLS, STORAGE_PARKED, WITNESSES,
    queues, reopenings, spread, transactions,
};

/// Metric handles, cached so that serving a request needs no lookup.
#[derive(Debug)]
pub(crate) struct MetricHandles {
    /// Accepted client connections ([`CONNECTIONS_ACCEPTED`]).
    pub(crate) connections_accepted: Counter,
    /// Client connections closed for being idle ([`CONNECTIONS_IDLE`]).
    pub(crate) connections_idle: Counter,
    /// Connections refused because of `max.connections` ([`CONNECTIONS_REFUSED`]).
    pub(crate) refused_in_all: Counter,
    /// Connections refused because of `max.connections.per.ip` ([`CONNECTIONS_REFUSED`]).
    pub(crate) refused_per_ip: Counter,
    /// Connections closed because of an invalid or oversized frame ([`FRAMES_INVALID`]).
    pub(crate) frames_invalid: Counter,
    /// Connections closed because of a malformed or unsupported request ([`REQUESTS_REFUSED`]).
    pub(crate) requests_refused: Counter,
    /// Bytes received from clients ([`NETWORK_RECEIVED`]).
    pub(crate) bytes_in: Counter,
    /// Bytes sent to clients ([`NETWORK_SENT`]).
    pub(crate) bytes_out: Counter,
    /// Calls refused because the called actor is missing or its queue is full ([`ARBITER_CALLS_REFUSED`]).
    pub(crate) calls_refused: Counter,
    /// Jobs that wait for room in a storage queue ([`STORAGE_PARKED`]).
    pub(crate) storage_parked: Gauge,
    /// Witnesses (voters without records) on this broker ([`WITNESSES`]).
    pub(crate) witnesses: Gauge,
    /// The figures of the transaction coordinators.
    pub(crate) transactions: transactions::TransactionMeters,
    pub(crate) queues: queues::QueueMeters,
    /// Groups that this broker coordinates ([`GROUPS`]).
    pub(crate) groups: Gauge,
    /// Groups with the consumer protocol that this broker coordinates ([`GROUPS_CONSUMER_PROTOCOL`]).
    pub(crate) consumer_groups: Gauge,
    /// Share groups that this broker coordinates ([`GROUPS_SHARE`]).
    pub(crate) share_groups: Gauge,
    /// Streams groups that this broker coordinates ([`GROUPS_STREAMS`]).
    pub(crate) streams_groups: Gauge,
    /// Members of the groups that this broker coordinates ([`GROUP_MEMBERS`]).
    pub(crate) group_members: Gauge,
    /// Committed offsets of the groups that this broker coordinates ([`GROUP_OFFSETS`]).
    pub(crate) group_offsets: Gauge,
    /// Unanswered requests to group coordinators ([`GROUP_WAITING`]).
    pub(crate) group_waiting: Gauge,
    /// Bytes of group records that wait to be written to the log ([`GROUP_QUEUED_BYTES`]).
    pub(crate) group_queued_bytes: Gauge,
    /// Changes of topics and settings that wait for the metadata journal ([`METADATA_COMMANDS`]).
    pub(crate) metadata_commands: Gauge,
    /// Calls between brokers that wait for an answer ([`ROUTED_CALLS`]).
    pub(crate) routed_calls: Gauge,
    /// Transactions that were aborted because their marker was lost ([`HANGING_TRANSACTIONS`]).
    pub(crate) hanging_transactions: Counter,
    /// Logs whose incomplete end was truncated at startup ([`RECOVERY_CUTS`]).
    pub(crate) recovery_cuts: Counter,
    /// Logs that may have lost acknowledged records ([`RECOVERY_LOSSES`]).
    pub(crate) recovery_losses: Counter,
    /// Logs with corrupt bytes below the flushed offset ([`LOGS_DAMAGED`]).
    pub(crate) logs_damaged: Counter,
    /// Replicas that are offline ([`REPLICAS_FAILED`]).
    pub(crate) replicas_failed: Counter,
    /// The metric handles of the peer sockets.
    pub(crate) peers: PeerMeters,
    /// Request latencies, indexed by API key ([`REQUEST_SECONDS`]).
    pub(super) request_seconds: Vec<Histogram>,
    /// The latencies of Produce requests since the last sample of the history.
    pub(crate) produce_times: spread::LatencyHistogram,
}

/// The cached metric handles of the peer sockets.
#[derive(Debug, Clone)]
pub(crate) struct PeerMeters {
    /// Open connections to other brokers ([`PEER_CONNECTIONS`]).
    pub(crate) connections: Gauge,
    /// Peer connections closed because the queue to their sockets was full ([`PEER_CONNECTIONS_GIVEN_UP`]).
    pub(crate) given_up: Counter,
    /// Incoming peer connections closed at the connection limit or the handshake timeout
    /// ([`PEER_CONNECTIONS_REFUSED`]).
    pub(crate) refused: Counter,
    /// Bytes received from other brokers ([`PEER_RECEIVED`]).
    pub(crate) bytes_in: Counter,
    /// Bytes sent to other brokers, without keepalives ([`PEER_SENT`]).
    pub(crate) bytes_out: Counter,
}

impl PeerMeters {
    /// Looks up the metric handles in the installed recorder, like [`MetricHandles::new`].
    pub(crate) fn new() -> Self {
        Self {
            connections: metrics::gauge!(PEER_CONNECTIONS),
            given_up: metrics::counter!(PEER_CONNECTIONS_GIVEN_UP),
            refused: metrics::counter!(PEER_CONNECTIONS_REFUSED),
            bytes_in: metrics::counter!(PEER_RECEIVED),
            bytes_out: metrics::counter!(PEER_SENT),
        }
    }

    /// Returns the counter of peer handshakes refused for `reason` ([`PEER_HELLOS_REFUSED`]). The handle is not cached,
    /// since handshakes are rare.
    #[allow(clippy::unused_self, reason = "the same form as for the other counters")]
    pub(crate) fn hellos_refused(&self, reason: Refusal) -> Counter {
        metrics::counter!(PEER_HELLOS_REFUSED, "reason" => reason.name())
    }
}

impl MetricHandles {
    /// Looks up the metric handles in the installed recorder. Without a recorder, the handles do nothing.
    pub(crate) fn new() -> Self {
        reopenings::count(0);
        let refused = |limit: &'static str| metrics::counter!(CONNECTIONS_REFUSED, "limit" => limit);
        let highest = millrace_node::api::APIS.iter().map(|api| api.key as i16).max().unwrap_or(0);
        let api = |key: i16| match ApiKey::try_from(key) {
            Ok(name) if millrace_node::api::api(key).is_some() => {
                metrics::histogram!(REQUEST_SECONDS, "api" => format!("{name:?}"))
            }
            _ => Histogram::noop(),
        };
        Self {
            connections_accepted: metrics::counter!(CONNECTIONS_ACCEPTED),
            connections_idle: metrics::counter!(CONNECTIONS_IDLE),
            refused_in_all: refused(MAX_CONNECTIONS.name),
            refused_per_ip: refused(MAX_CONNECTIONS_PER_IP.name),
            frames_invalid: metrics::counter!(FRAMES_INVALID),
            requests_refused: metrics::counter!(REQUESTS_REFUSED),
            bytes_in: metrics::counter!(NETWORK_RECEIVED),
            bytes_out: metrics::counter!(NETWORK_SENT),
            calls_refused: metrics::counter!(ARBITER_CALLS_REFUSED),
            storage_parked: metrics::gauge!(STORAGE_PARKED),
            witnesses: metrics::gauge!(WITNESSES),
            transactions: transactions::TransactionMeters::new(),
            queues: queues::QueueMeters::new(),
            groups: metrics::gauge!(GROUPS),
            consumer_groups: metrics::gauge!(GROUPS_CONSUMER_PROTOCOL),
            share_groups: metrics::gauge!(GROUPS_SHARE),
            streams_groups: metrics::gauge!(GROUPS_STREAMS),
            group_members: metrics::gauge!(GROUP_MEMBERS),
            group_offsets: metrics::gauge!(GROUP_OFFSETS),
            group_waiting: metrics::gauge!(GROUP_WAITING),
            group_queued_bytes: metrics::gauge!(GROUP_QUEUED_BYTES),
            metadata_commands: metrics::gauge!(METADATA_COMMANDS),
            routed_calls: metrics::gauge!(ROUTED_CALLS),
            hanging_transactions: metrics::counter!(HANGING_TRANSACTIONS),
            recovery_cuts: metrics::counter!(RECOVERY_CUTS),
            recovery_losses: metrics::counter!(RECOVERY_LOSSES),
            logs_damaged: metrics::counter!(LOGS_DAMAGED),
            replicas_failed: metrics::counter!(REPLICAS_FAILED),
            peers: PeerMeters::new(),
            request_seconds: (0..=highest).map(api).collect(),
            produce_times: spread::LatencyHistogram::default(),
        }
    }
}
