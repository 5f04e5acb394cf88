//! Settings of the clients. The documentation of each field starts with the name of Kafka's setting. Defaults are those
//! of Kafka unless stated otherwise.
//!
//! New settings go into separate types such as `TransactionConfig` and `Secured`, because a new field in a public
//! configuration struct would break programs that list all fields.
//!
//! A batch's size is checked while it is decompressed. A consumer keeps 16 errors for its polls.

mod group_protocol;
mod partitioner;
mod run;
mod share;
mod transaction;

use std::time::Duration;

pub use self::group_protocol::GroupProtocol;
pub use self::partitioner::Partitioner;
pub use self::run::{Order, RunConfig};
pub use self::share::{AcknowledgementMode, ShareConfig};
pub use self::transaction::TransactionConfig;
use crate::error::{ClientError, Result};
use crate::record::Codec;

/// How long a consumer that gives up partitions waits for their unfinished records, by default.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The default of `auto.commit.interval.ms`.
pub(crate) const AUTO_COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// The time limit of closing a consumer, unless its `api_timeout` is shorter.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit of closing after a run. With the drain and the last request, a stop then fits Kubernetes' 30 s.
pub(crate) const CLOSE_AFTER_RUN: Duration = Duration::from_secs(15);

/// The default of `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings that all clients share.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// `bootstrap.servers`: addresses of some brokers as `host:port`, with IPv6 addresses in brackets. The client
    /// learns the other brokers from them.
    pub bootstrap: Vec<String>,
    /// `client.id`, sent with every request.
    pub client_id: String,
    /// `request.timeout.ms`: time after which a request without a response fails and its connection is closed.
    pub request_timeout: Duration,
    /// How long a response may be overdue before the broker counts as silent (unresponsive).
    ///
    /// A response is due once the wait that its request allows, such as `fetch.max.wait.ms`, has passed. When a broker
    /// is silent, the client asks another broker for the current leaders. If there is a new leader, the client closes
    /// the connection to the silent broker.
    pub silence_timeout: Duration,
    /// `default.api.timeout.ms`: time limit for one call of the application, including retries.
    pub api_timeout: Duration,
    /// `socket.connection.setup.timeout.ms`: time limit for name resolution, connecting and version negotiation.
    pub connect_timeout: Duration,
    /// `reconnect.backoff.ms`: initial backoff before the client connects to a failed broker again. It doubles with
    /// each failure.
    pub reconnect_backoff: Duration,
    /// `reconnect.backoff.max.ms`: upper bound of the reconnect backoff.
    pub reconnect_backoff_max: Duration,
    /// `retry.backoff.ms`: initial backoff before the client sends a failed request again. It doubles with each
    /// failure.
    pub retry_backoff: Duration,
    /// `retry.backoff.max.ms`: upper bound of the retry backoff.
    pub retry_backoff_max: Duration,
    /// `metadata.max.age.ms`: maximum age of metadata before the client refreshes it.
    pub metadata_max_age: Duration,
    /// `connections.max.idle.ms`: time without traffic after which a connection is closed.
    pub connections_max_idle: Duration,
    /// Maximum size of a response in bytes. The client closes the connection if a response is larger.
    pub max_response_bytes: usize,
}

impl ClientConfig {
    /// Returns the default settings. `bootstrap` is a comma-separated list of addresses, each written as `host:port`
    /// or, as in a broker's `advertised.listeners`, as `PLAINTEXT://host:port`.
    #[must_use]
    pub fn new(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.split(',').map(address).filter(|a| !a.is_empty()).map(str::to_owned).collect(),
            client_id: "millrace-client".to_owned(),
            request_timeout: REQUEST_TIMEOUT,
            silence_timeout: Duration::from_millis(500),
            api_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(10),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_secs(1),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
            connections_max_idle: Duration::from_secs(540),
            max_response_bytes: 128 << 20,
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`ClientError::Config`], with the name of the invalid setting.
    pub fn validate(&self) -> Result<()> {
        if self.bootstrap.is_empty() {
            return Err(ClientError::config("bootstrap has no address; set one as host:port"));
        }
        for address in &self.bootstrap {
            if let Some((protocol, rest)) = address.split_once("://") {
                let rest = rest.trim_end_matches('/');
                let advice = match protocol.to_ascii_uppercase().as_str() {
                    "HTTP" | "HTTPS" => "name the port for Kafka clients as host:port, 9092 by default".to_owned(),
                    name @ ("SSL" | "SASL_SSL" | "SASL_PLAINTEXT") => {
                        format!("use {rest}, and set security.protocol={name} separately")
                    }
                    _ => format!("use {rest}"),
                };
                return Err(ClientError::config(format!("bootstrap address {address:?}: {advice}")));
            }
            let port = address
                .rsplit_once(':')
                .and_then(|(host, port)| port.parse::<u16>().ok().filter(|port| *port > 0 && !host.is_empty()));
            if port.is_none() {
                return Err(ClientError::config(format!("bootstrap address {address:?} is not host:port")));
            }
        }
        if self.request_timeout.is_zero() || self.connect_timeout.is_zero() {
            return Err(ClientError::config("request_timeout and connect_timeout must be greater than zero"));
        }
        if self.silence_timeout.is_zero() || self.retry_backoff_max.is_zero() {
            return Err(ClientError::config("silence_timeout and retry_backoff_max must be greater than zero"));
        }
        if self.max_response_bytes < 1024 || i32::try_from(self.max_response_bytes).is_err() {
            return Err(ClientError::config("max_response_bytes must be from 1024 to 2147483647"));
        }
        Ok(())
    }
}

/// Removes the prefix `PLAINTEXT://` from an address.
fn address(text: &str) -> &str {
    const PROTOCOL: &str = "PLAINTEXT://";
    let text = text.trim();
    match text.split_at_checked(PROTOCOL.len()) {
        Some((protocol, address)) if protocol.eq_ignore_ascii_case(PROTOCOL) => address.trim_end_matches('/'),
        _ => text,
    }
}

/// The replicas that must have a record before the broker acknowledges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// The broker sends no acknowledgement. Records may be lost without an error if the connection breaks.
    None,
    /// Only the leader.
    Leader,
    /// All in-sync replicas.
    All,
}

impl Acks {
    /// The value of the `acks` field in a Produce request.
    #[must_use]
    pub const fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Settings of a producer.
#[derive(Debug, Clone)]
pub struct ProducerConfig {
    /// Settings that all clients share.
    pub client: ClientConfig,
    /// `acks`. Idempotence requires [`Acks::All`].
    pub acks: Acks,
    /// `compression.type`: the codec that compresses each batch.
    pub codec: Codec,
    /// `linger.ms`: time that a batch waits for more records. Default 5 ms, as in Kafka since 4.0.
    pub linger: Duration,
    /// `batch.size`: a batch that reaches this uncompressed size is sent without waiting for `linger`. Default 16 KiB.
    pub batch_size: usize,
    /// `buffer.memory`: maximum bytes of queued and in-flight records. While the buffer is full, `send` waits.
    pub buffer_memory: usize,
    /// `max.request.size`: maximum size of a single record, including the batch overhead. The record must also fit in
    /// `buffer_memory`.
    ///
    /// The default is 100 MiB, the largest request that brokers accept by default. In practice the topic's
    /// `max.message.bytes` is then the limit. With [`Acks::None`] the default is 1 MiB, because the producer gets no
    /// error if the broker refuses the record.
    pub max_request_size: usize,
    /// `delivery.timeout.ms`: time after `send` at which the producer stops retrying and fails the record.
    pub delivery_timeout: Duration,
    /// `max.block.ms`: time that `send` waits for metadata or for space in the buffer.
    pub max_block: Duration,
    /// `enable.idempotence`: retries never write a record twice (KIP-98). On by default.
    pub idempotence: bool,
    /// `max.in.flight.requests.per.connection`, 1 to 5 with idempotence.
    pub max_in_flight: usize,
    /// `partitioner.adaptive.partitioning.enable` (KIP-794): whether to send fewer keyless records to partitions with
    /// longer queues.
    pub adaptive_partitioning: bool,
}

/// The default of [`ProducerConfig::max_request_size`].
const MAX_REQUEST_SIZE: usize = 100 << 20;

impl ProducerConfig {
    /// Returns the maximum size of a record, including the batch overhead.
    ///
    /// With [`Acks::None`] the limit is lower by default. In that mode a broker refuses an oversized record by closing
    /// the connection. The valid records that follow on that connection would be lost too.
    pub(crate) fn record_limit(&self) -> usize {
        let is_unconfirmed = self.acks == Acks::None && self.max_request_size == MAX_REQUEST_SIZE;
        let limit = if is_unconfirmed { 1 << 20 } else { self.max_request_size };
        limit.min(self.buffer_memory)
    }

    /// Returns these settings with a default `request_timeout` shortened to fit `delivery_timeout`.
    pub(crate) fn fitted(&self) -> Self {
        let mut config = self.clone();
        let left = self.delivery_timeout.saturating_sub(self.linger);
        if self.client.request_timeout == REQUEST_TIMEOUT && !left.is_zero() {
            config.client.request_timeout = REQUEST_TIMEOUT.min(left);
        }
        config
    }

    /// The default settings. `bootstrap` is a comma-separated list of addresses.
    #[must_use]
    pub fn new(bootstrap: &str) -> Self {
        Self {
            client: ClientConfig::new(bootstrap),
            acks: Acks::All,
            codec: Codec::None,
            linger: Duration::from_millis(5),
            batch_size: 16 << 10,
            buffer_memory: 32 << 20,
            max_request_size: MAX_REQUEST_SIZE,
            delivery_timeout: Duration::from_secs(120),
            max_block: Duration::from_secs(60),
            idempotence: true,
            max_in_flight: 5,
            adaptive_partitioning: true,
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`ClientError::Config`], with the name of the invalid setting.
    pub fn validate(&self) -> Result<()> {
        self.client.validate()?;
        if !self.codec.is_built_in() {
            let name = self.codec.name();
            return Err(ClientError::config(format!(
                "the codec {name} needs the Cargo feature `{name}` of millrace-client"
            )));
        }
        if self.idempotence && self.acks != Acks::All {
            return Err(ClientError::config("idempotence needs acks=all; switch idempotence off or set acks to all"));
        }
        if self.max_in_flight == 0 || (self.idempotence && self.max_in_flight > 5) {
            return Err(ClientError::config(
                "max_in_flight must be from 1 to 5 (any number above 0 without idempotence)",
            ));
        }
        if self.delivery_timeout < self.linger.saturating_add(self.client.request_timeout) {
            return Err(ClientError::config("delivery_timeout must be at least linger + request_timeout"));
        }
        if self.max_request_size < 1024 || i32::try_from(self.max_request_size).is_err() {
            return Err(ClientError::config("max_request_size must be from 1024 to 2147483647"));
        }
        if self.buffer_memory < self.max_request_size.min(self.batch_size) || self.batch_size > i32::MAX as usize {
            return Err(ClientError::config("buffer_memory must hold at least one batch"));
        }
        Ok(())
    }
}

/// Position at which a consumer starts to read a partition without a valid committed offset (`auto.offset.reset`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the partition, so that only new records are read. A consumer whose next record was deleted
    /// continues at the log start offset.
    Latest,
    /// No automatic reset: `poll` returns [`ClientError::NoPosition`].
    None,
}

/// Controls which transactional records a consumer sees (`isolation.level`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// All records.
    ReadUncommitted,
    /// Only non-transactional records and records of committed transactions.
    ReadCommitted,
}

/// The rule by which partitions are assigned to the members of a group (`partition.assignment.strategy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Each member gets a range of consecutive partitions of each topic.
    Range,
    /// The partitions of all topics go to the members in turn.
    RoundRobin,
    /// Members get equal numbers of partitions, and a rebalance moves as few as possible. Members continue to read all
    /// partitions that do not move (KIP-429).
    CooperativeSticky,
}

/// Settings of a consumer.
#[derive(Debug, Clone)]
pub struct ConsumerConfig {
    /// Settings that all clients share.
    pub client: ClientConfig,
    /// `group.id`. Subscribing and committing need a group.
    pub group_id: Option<String>,
    /// `group.instance.id`: makes this consumer a static member, which keeps its partitions during a restart (KIP-345).
    pub group_instance_id: Option<String>,
    /// `client.rack`: rack of the consumer. A leader may redirect it to a follower in the same rack (KIP-392).
    pub client_rack: Option<String>,
    /// `partition.assignment.strategy`, in the order of preference. All members of a group must have at least one
    /// assignor in common.
    pub assignors: Vec<Assignor>,
    /// `auto.offset.reset`: where to start in a partition without a valid committed offset.
    pub offset_reset: OffsetReset,
    /// `isolation.level`: whether the consumer also gets records of open and aborted transactions.
    pub isolation: Isolation,
    /// `enable.auto.commit`: whether to commit offsets automatically at an interval. A commit covers the records that
    /// earlier calls of `poll` have returned. `run` commits its finished records with either value.
    pub auto_commit: bool,
    /// `auto.commit.interval.ms`: time between automatic commits.
    pub auto_commit_interval: Duration,
    /// `session.timeout.ms`: time without a heartbeat after which the coordinator removes the member from the group.
    pub session_timeout: Duration,
    /// `heartbeat.interval.ms`: time between heartbeats to the coordinator.
    pub heartbeat_interval: Duration,
    /// `max.poll.interval.ms`: maximum time between two calls of `poll`. After that, the consumer leaves its group.
    pub max_poll_interval: Duration,
    /// `max.poll.records`: maximum number of records that one `poll` returns.
    pub max_poll_records: usize,
    /// `fetch.min.bytes`: bytes of records that the broker waits for before it answers a fetch.
    pub fetch_min_bytes: i32,
    /// `fetch.max.wait.ms`: maximum time that the broker waits for `fetch_min_bytes`.
    pub fetch_max_wait: Duration,
    /// `fetch.max.bytes`: maximum bytes of one response.
    pub fetch_max_bytes: i32,
    /// `max.partition.fetch.bytes`: maximum bytes per partition in one response.
    pub max_partition_fetch_bytes: i32,
    /// Limit on the memory for records: responses, waiting and decompressed batches, and the records of `run`. However
    /// low it is, each broker may send a batch, one batch is decompressed, and each partition has its next records.
    ///
    /// A record that a handler or the application still has can keep its batch alive beyond the limit.
    ///
    /// If slow partitions fill the memory, they drop records and fetch them again later. To avoid that traffic, allow
    /// four decompressed batches for each partition.
    pub prefetch_max_bytes: usize,
    /// `check.crcs`: whether to verify the checksum of each fetched batch.
    pub check_crcs: bool,
    /// `allow.auto.create.topics`: whether the consumer's metadata requests may create missing topics. A topic that
    /// is deleted after the consumer has seen it is not created again.
    pub allow_auto_create_topics: bool,
}

impl ConsumerConfig {
    /// The default settings. `bootstrap` is a comma-separated list of addresses.
    #[must_use]
    pub fn new(bootstrap: &str) -> Self {
        Self {
            client: ClientConfig::new(bootstrap),
            group_id: None,
            group_instance_id: None,
            client_rack: None,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            offset_reset: OffsetReset::Latest,
            isolation: Isolation::ReadUncommitted,
            auto_commit: true,
            auto_commit_interval: AUTO_COMMIT_INTERVAL,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            max_poll_interval: Duration::from_secs(300),
            max_poll_records: 500,
            fetch_min_bytes: 1,
            fetch_max_wait: Duration::from_millis(500),
            fetch_max_bytes: 50 << 20,
            max_partition_fetch_bytes: 1 << 20,
            prefetch_max_bytes: 64 << 20,
            check_crcs: true,
            allow_auto_create_topics: true,
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`ClientError::Config`], with the name of the invalid setting.
    pub fn validate(&self) -> Result<()> {
        self.client.validate()?;
        if self.group_id.as_deref() == Some("") {
            return Err(ClientError::config("group_id must not be empty; omit it to consume without a group"));
        }
        if self.assignors.is_empty() {
            return Err(ClientError::config("assignors must contain at least one assignor"));
        }
        if self.heartbeat_interval.saturating_mul(2) > self.session_timeout {
            return Err(ClientError::config("heartbeat_interval must be at most half of session_timeout"));
        }
        if self.auto_commit && self.auto_commit_interval < Duration::from_millis(1) {
            return Err(ClientError::config(
                "auto_commit_interval must be at least a millisecond; switch auto_commit off to commit only explicitly",
            ));
        }
        if self.max_poll_records == 0 || self.fetch_max_bytes < 1 || self.max_partition_fetch_bytes < 1 {
            return Err(ClientError::config("max_poll_records and the fetch sizes must be greater than zero"));
        }
        if self.fetch_max_wait >= self.client.request_timeout {
            return Err(ClientError::config("fetch_max_wait must be below request_timeout"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(ProducerConfig::new("a:1,b:2").validate(), Ok(()));
        assert_eq!(ConsumerConfig::new("[::1]:9092").validate(), Ok(()));
        assert_eq!(ClientConfig::new(" a:1 ,b:2,").bootstrap, ["a:1", "b:2"]);
        assert_eq!(ClientConfig::new("PLAINTEXT://a:1, plaintext://[::1]:2/").bootstrap, ["a:1", "[::1]:2"]);
        let error = ClientConfig::new("SSL://a:1").validate().expect_err("no such protocol").to_string();
        assert!(error.contains("use a:1, and set security.protocol=SSL"), "{error}");
        for (address, advice) in [("http://a:9644", "9092 by default"), ("kafka://a:1/", "use a:1")] {
            let error = ClientConfig::new(address).validate().expect_err("no address").to_string();
            assert!(error.ends_with(advice), "{error}");
        }
    }

    #[test]
    fn invalid_settings_are_refused() {
        for bootstrap in ["", "host", "host:", ":9092", "host:0", "host:99999"] {
            assert!(ClientConfig::new(bootstrap).validate().is_err(), "{bootstrap:?}");
        }
        let mut config = ProducerConfig::new("a:1");
        config.acks = Acks::Leader;
        assert!(config.validate().is_err(), "idempotence needs acks=all");
        config.idempotence = false;
        assert_eq!(config.validate(), Ok(()));
        let mut config = ConsumerConfig::new("a:1");
        config.heartbeat_interval = config.session_timeout;
        assert!(config.validate().is_err());
        let mut config = ConsumerConfig::new("a:1");
        config.auto_commit_interval = Duration::ZERO;
        assert!(config.validate().is_err(), "it would commit continuously");
        config.auto_commit = false;
        assert_eq!(config.validate(), Ok(()));
    }
}
