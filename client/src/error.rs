//! The error type of the client.

mod conditional;
mod security;

use std::sync::Arc;

use millrace_protocol::conditional::Unmet;
use millrace_types::{ErrorCode, Offset};

pub use self::security::SecurityProblem;
pub(crate) use self::security::printable;

/// Result of a client operation.
pub type Result<T> = std::result::Result<T, ClientError>;

/// The protocol of a server that is not a Kafka broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OtherProtocol {
    /// An HTTP server, such as the broker's own admin interface.
    Http,
    /// A TLS server, such as a listener that needs [`Security::with_tls`](crate::Security::with_tls).
    Tls,
    /// A server whose response does not follow the Kafka protocol.
    Unknown,
}

impl OtherProtocol {
    /// Says what the server is, and why the client cannot use it.
    pub(crate) fn mismatch(self) -> String {
        match self {
            Self::Tls => format!("{self}, but the client is not configured for TLS"),
            Self::Http | Self::Unknown => format!("{self}, not a Kafka broker"),
        }
    }
}

impl std::fmt::Display for OtherProtocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Http => "an HTTP server",
            Self::Tls => "a TLS port",
            Self::Unknown => "a server of another protocol",
        })
    }
}

/// An error of the client. Cloning it is cheap, because many records may share the error of their batch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// A broker has responded with an error code.
    #[error("{} ({api}: {code:?})", reason(*.code, .message.as_deref()))]
    Broker {
        /// Name of the API.
        api: &'static str,
        /// The error code.
        code: ErrorCode,
        /// The broker's message, if it has sent one.
        message: Option<Arc<str>>,
    },
    /// The operation has timed out.
    #[error("{what} was not finished in time{}", cause_text(.cause.as_deref()))]
    Timeout {
        /// The operation that timed out.
        what: &'static str,
        /// The last error before the timeout.
        cause: Option<Box<ClientError>>,
    },
    /// The producer has stopped trying to deliver a record that was never acknowledged.
    #[error("record not acknowledged: {cause}")]
    NotDelivered {
        /// The error that made the delivery fail.
        cause: Box<ClientError>,
        /// Whether the record may have been written despite the error.
        possibly_written: bool,
    },
    /// The connection to a broker has ended before the response arrived.
    #[error("the connection to {address} ended before the response arrived")]
    Disconnected {
        /// The broker's address.
        address: Arc<str>,
    },
    /// No broker can be reached.
    #[error("no broker can be reached, tried {addresses}: {reason}")]
    NoBroker {
        /// The addresses, separated by commas.
        addresses: Arc<str>,
        /// Why each address could not be reached.
        reason: Arc<str>,
    },
    /// The broker and this client have no version of an API in common.
    #[error("the broker supports no version of {api} that this client supports")]
    UnsupportedVersion {
        /// Name of the API.
        api: &'static str,
    },
    /// Data from a broker does not follow the protocol.
    #[error("{what} does not follow the protocol: {reason}")]
    Protocol {
        /// The kind of data that was malformed.
        what: &'static str,
        /// Description of the protocol violation.
        reason: Arc<str>,
    },
    /// A record batch is corrupt.
    #[error("{topic}-{partition}: corrupt record batch at offset {offset}: {reason}")]
    Corrupt {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
        /// Base offset of the batch, or the offset that was fetched.
        offset: Offset,
        /// Description of the corruption.
        reason: Arc<str>,
    },
    /// A record is larger than the producer may send.
    #[error(
        "a record of {size} bytes is larger than the producer may send: {limit} bytes (max_request_size, buffer_memory)"
    )]
    RecordTooLarge {
        /// Size of the record in a batch of its own, in bytes.
        size: usize,
        /// The maximum record size, in bytes.
        limit: usize,
    },
    /// The producer's buffer is full of unacknowledged records.
    #[error("the producer's buffer is full")]
    BufferFull,
    /// The partition does not exist.
    #[error("topic {topic} has {count} partitions, there is no partition {partition}")]
    UnknownPartition {
        /// Name of the topic.
        topic: Arc<str>,
        /// The requested partition.
        partition: i32,
        /// Number of partitions of the topic.
        count: i32,
    },
    /// A partition has no valid committed offset, and `offset_reset` is [`None`](crate::OffsetReset::None).
    #[error("{topic}-{partition} has no valid position and auto.offset.reset is none")]
    NoPosition {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
    },
    /// The log was truncated below the consumer's position after a leader had lost records (KIP-320).
    #[error("{topic}-{partition} was truncated to {end_offset}, below the position {position}")]
    Truncated {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
        /// The consumer's position.
        position: Offset,
        /// The offset up to which the log matches the records that the consumer has read.
        end_offset: Offset,
    },
    /// A partition is not assigned to this consumer.
    #[error("{topic}-{partition} is not assigned to this consumer")]
    NotAssigned {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
    },
    /// A setting, or a combination of settings, is not allowed.
    #[error("configuration: {reason}")]
    Config {
        /// Why the configuration is invalid.
        reason: Arc<str>,
    },
    /// The client is not in the right state for the operation. For example, a consumer without a group id cannot
    /// commit.
    #[error("not possible in this state: {reason}")]
    State {
        /// The precondition that is not met.
        reason: &'static str,
    },
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
    /// None of the servers at the bootstrap addresses is a Kafka broker.
    #[error("{address} is {}", .protocol.mismatch())]
    NotKafka {
        /// The first bootstrap address.
        address: Arc<str>,
        /// The protocol that the server at this address speaks.
        protocol: OtherProtocol,
    },
    /// The cluster responds at a bootstrap address, but its brokers cannot be reached at the addresses that they
    /// advertise to clients (`advertised.listeners`).
    #[error(
        "the cluster responds at {bootstrap}, but its brokers cannot be reached at their advertised addresses: {reason}"
    )]
    AdvertisedUnreachable {
        /// The bootstrap addresses.
        bootstrap: Arc<str>,
        /// The advertised addresses, and why each could not be reached.
        reason: Arc<str>,
    },
    /// A partition has no leader. No records can be written or read until one is elected.
    #[error("{topic}-{partition} has no leader{}", replicas_text(.replicas))]
    NoLeader {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
        /// Ids of the brokers that hold the partition's replicas.
        replicas: Arc<[i32]>,
    },
    /// An advertised broker address leads to a different cluster than the bootstrap addresses do. The client does not
    /// use that address.
    #[error("{address} leads to another cluster: its id is {found}, not {expected}")]
    OtherCluster {
        /// The advertised address.
        address: Arc<str>,
        /// Id of the cluster at the bootstrap addresses.
        expected: Arc<str>,
        /// Id of the cluster at the advertised address.
        found: Arc<str>,
    },
    /// The client cannot connect to a broker that it needs, such as the leader of a partition.
    #[error("broker {broker} cannot be reached at {address}: {reason}")]
    BrokerUnreachable {
        /// Id of the broker.
        broker: i32,
        /// The address that the broker advertises.
        address: Arc<str>,
        /// Why there is no connection.
        reason: Arc<str>,
    },
    /// A part of the open transaction has failed. The producer can be used again after it has aborted the transaction.
    #[error("the transaction must be aborted: {cause}")]
    MustAbort {
        /// The error of the part that has failed.
        cause: Box<ClientError>,
    },
    /// A transactional producer cannot continue, for example because a newer producer with its id has fenced it.
    #[error("the transactional producer cannot continue: {cause}")]
    ProducerFailed {
        /// The coordinator's error.
        cause: Box<ClientError>,
    },
    /// A TLS handshake or a login has failed, and will fail again until a setting, certificate or password changes.
    #[error("{address}: {reason}")]
    Security {
        /// The broker's address.
        address: Arc<str>,
        /// The kind of failure.
        problem: SecurityProblem,
        /// The failure in words.
        reason: Arc<str>,
    },
    /// A condition of an append does not hold. [`ClientError::unmet`] also finds it in the error of a delivery.
    #[error("{unmet}")]
    ConditionFailed {
        /// The condition, and the offset or token that the leader has found.
        unmet: Unmet,
    },
    /// A watch would miss deletions, because the log no longer has them.
    #[error("revision {revision} is too old, since deletions below {complete_from} are removed: list the keys again")]
    RevisionGone {
        /// The position of the watch.
        revision: Offset,
        /// The lowest revision from which no deletion is missing.
        complete_from: Offset,
    },
    /// A [`Received`](crate::Received) record was not marked as done. No commit passes it until the application seeks in
    /// its partition, so the next owner of the partition reads it again.
    #[error("{topic}-{partition}: the record at offset {offset} is not marked as done, so no commit passes it")]
    Unfinished {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
        /// The offset at which to seek in order to read the record again.
        offset: Offset,
    },
    /// The handler of [`Consumer::run`](crate::Consumer::run) has failed at its last attempt. No commit has passed the
    /// record.
    #[error("{topic}-{partition}: the handler has failed at offset {offset} in attempt {attempts}: {reason}")]
    HandlerFailed {
        /// Name of the topic.
        topic: Arc<str>,
        /// The partition index.
        partition: i32,
        /// Offset of the record.
        offset: Offset,
        /// The number of calls of the handler for this record.
        attempts: u32,
        /// The last failure in words.
        reason: Arc<str>,
    },
    /// A value cannot be written or read as JSON.
    #[error("JSON: {reason}")]
    Json {
        /// The error of serde.
        reason: Arc<str>,
    },
}

impl ClientError {
    /// Whether the same operation may succeed when it is repeated.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Broker { code, .. } => code_is_retriable(*code),
            Self::NotDelivered { cause, .. } => cause.is_retriable(),
            Self::Timeout { .. } | Self::Disconnected { .. } | Self::NoBroker { .. } | Self::BufferFull => true,
            Self::Corrupt { .. } | Self::AdvertisedUnreachable { .. } | Self::NoLeader { .. } => true,
            Self::BrokerUnreachable { .. } => true,
            // The cluster may have been recreated with a new id, which the next metadata refresh would reveal.
            Self::OtherCluster { .. } => true,
            Self::NotKafka { .. }
            | Self::UnsupportedVersion { .. }
            | Self::Protocol { .. }
            | Self::RecordTooLarge { .. }
            | Self::UnknownPartition { .. }
            | Self::NoPosition { .. }
            | Self::Truncated { .. }
            | Self::NotAssigned { .. }
            | Self::Config { .. }
            | Self::State { .. }
            | Self::MustAbort { .. }
            | Self::ProducerFailed { .. }
            | Self::Security { .. }
            | Self::ConditionFailed { .. }
            | Self::RevisionGone { .. }
            | Self::Unfinished { .. }
            | Self::HandlerFailed { .. }
            | Self::Json { .. }
            | Self::Closed => false,
        }
    }

    /// Whether the client can no longer be used, so that the application must create a new one.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        match self {
            Self::Broker { code, .. } => matches!(
                code,
                ErrorCode::ProducerFenced
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::FencedInstanceId
                    | ErrorCode::UnreleasedInstanceId
                    | ErrorCode::UnsupportedAssignor
                    | ErrorCode::SaslAuthenticationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::UnsupportedSaslMechanism
            ),
            Self::NotDelivered { cause, .. } => cause.is_fatal(),
            Self::UnsupportedVersion { .. } | Self::ProducerFailed { .. } | Self::Security { .. } | Self::Closed => {
                true
            }
            _ => false,
        }
    }

    /// Whether the application has to abort its transaction, and can then begin another one.
    #[must_use]
    pub fn is_abortable(&self) -> bool {
        match self {
            Self::NotDelivered { cause, .. } => cause.is_abortable(),
            _ => matches!(self, Self::MustAbort { .. }),
        }
    }

    /// Whether the record may have been written to the log despite this error.
    #[must_use]
    pub fn possibly_written(&self) -> bool {
        match self {
            Self::NotDelivered { possibly_written, .. } => *possibly_written,
            _ => false,
        }
    }

    /// The broker's error code that has caused this error, if there is one.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Broker { code, .. } => Some(*code),
            Self::NotDelivered { cause, .. } | Self::MustAbort { cause } | Self::ProducerFailed { cause } => {
                cause.code()
            }
            Self::Timeout { cause, .. } => cause.as_ref().and_then(|cause| cause.code()),
            Self::Security { problem, .. } => problem.code(),
            Self::ConditionFailed { .. } => Some(ErrorCode::InvalidRecord),
            Self::NoLeader { .. } => Some(ErrorCode::LeaderNotAvailable),
            _ => None,
        }
    }

    pub(crate) fn broker(api: &'static str, code: ErrorCode) -> Self {
        Self::Broker { api, code, message: None }
    }

    /// Returns the error `code` for a named topic or group. Its message has the code's text too, since it replaces that.
    pub(crate) fn about(api: &'static str, code: ErrorCode, kind: &str, name: &str) -> Self {
        Self::broker_with(api, code, Some(&format!("{kind} {name}: {}", code.message())))
    }

    pub(crate) fn broker_with(api: &'static str, code: ErrorCode, message: Option<&str>) -> Self {
        Self::Broker { api, code, message: message.map(Arc::from) }
    }

    pub(crate) fn protocol(what: &'static str, reason: impl AsRef<str>) -> Self {
        Self::Protocol { what, reason: Arc::from(reason.as_ref()) }
    }

    pub(crate) fn config(reason: impl AsRef<str>) -> Self {
        Self::Config { reason: Arc::from(reason.as_ref()) }
    }

    pub(crate) fn timeout(what: &'static str, cause: Option<Self>) -> Self {
        Self::Timeout { what, cause: cause.map(Box::new) }
    }
}

/// Whether the request can be retried after `code`, as in Kafka's own clients.
#[must_use]
pub(crate) fn code_is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::CorruptMessage
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NotController
            | ErrorCode::KafkaStorageError
            | ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::ListenerNotFound
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::PreferredLeaderNotAvailable
            | ErrorCode::EligibleLeadersNotAvailable
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::UnstableOffsetCommit
            | ErrorCode::ThrottlingQuotaExceeded
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::RebalanceInProgress
            | ErrorCode::ReassignmentInProgress
            | ErrorCode::RebootstrapRequired
    )
}

/// The general text of a code only repeats a broker's message, or even contradicts it.
fn reason(code: ErrorCode, message: Option<&str>) -> &str {
    message.filter(|text| !text.is_empty()).unwrap_or_else(|| code.message())
}

fn replicas_text(replicas: &[i32]) -> String {
    let numbers: Vec<String> = replicas.iter().map(ToString::to_string).collect();
    match replicas {
        [] => String::new(),
        [_] => format!("; its replica is on broker {}", numbers.join("")),
        _ => format!("; its replicas are on the brokers {}", numbers.join(", ")),
    }
}

fn cause_text(cause: Option<&ClientError>) -> String {
    cause.map(|cause| format!(": {cause}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_response_is_retriable_and_possibly_written() {
        let lost = ClientError::NotDelivered {
            cause: Box::new(ClientError::Disconnected { address: Arc::from("b:9092") }),
            possibly_written: true,
        };
        assert!(lost.is_retriable() && lost.possibly_written() && !lost.is_fatal());
        let fenced = ClientError::broker("Produce", ErrorCode::ProducerFenced);
        assert!(fenced.is_fatal() && !fenced.is_retriable() && !fenced.possibly_written());
    }

    #[test]
    fn the_code_of_the_cause_is_returned() {
        let inner = ClientError::broker_with("Produce", ErrorCode::NotEnoughReplicas, Some("2 < 3"));
        let outer = ClientError::timeout("produce", Some(inner));
        assert_eq!(outer.code(), Some(ErrorCode::NotEnoughReplicas));
        assert_eq!(outer.to_string(), "produce was not finished in time: 2 < 3 (Produce: NotEnoughReplicas)");
    }
}
