//! Finds a cluster's brokers, and creates, describes and deletes topics.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseBroker};
use kafka_protocol::messages::{ApiVersionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::messages::{BrokerId, ElectLeadersRequest, ListOffsetsRequest, MetadataRequest, TopicName};
use millrace_kit::text;
use millrace_types::{ErrorCode, Offset};

use super::connection::{Connection, protocol};
use crate::clock;
use crate::error::BenchError;
use crate::raw::versions::{CREATE_TOPICS, DELETE_TOPICS, ELECT_LEADERS, LIST_OFFSETS, METADATA, VERSIONS};
use crate::topic::TopicOptions;

/// How long to wait for every partition of a new topic to get a leader.
const LEADERS_SECONDS: u64 = 60;
const TOPIC_TIMEOUT_MS: i32 = 60_000;

/// One broker, and the partitions of a topic that it leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Led {
    /// The broker's address.
    pub address: String,
    /// Partition numbers, in order.
    pub partitions: Vec<i32>,
}

/// Leader and replicas of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionState {
    /// The leader.
    pub leader: i32,
    /// Number of replicas.
    pub replicas: usize,
    /// Number of in-sync replicas.
    pub in_sync: usize,
}

/// A connection to one broker of a cluster, for admin requests.
#[derive(Debug)]
pub struct Cluster {
    pub(super) connection: Connection,
}

impl Cluster {
    /// Connects to the first address in `bootstrap` whose broker responds and supports the required versions.
    pub fn open(bootstrap: &str) -> Result<Self, BenchError> {
        let mut last = BenchError::Options("no bootstrap address".to_owned());
        for address in bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty()) {
            let opened = Connection::open(address).map(|connection| Self { connection });
            match opened.and_then(|mut cluster| cluster.check_versions().map(|()| cluster)) {
                Ok(cluster) => return Ok(cluster),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn check_versions(&mut self) -> Result<(), BenchError> {
        let response = self.connection.call(&ApiVersionsRequest::default(), 0)?;
        check_code("ApiVersions", response.error_code)?;
        for (key, version, name) in VERSIONS {
            let range = response.api_keys.iter().find(|range| range.api_key == *key);
            if !range.is_some_and(|range| (range.min_version..=range.max_version).contains(version)) {
                return Err(protocol(self.connection.address(), format!("does not support {name} version {version}")));
            }
        }
        Ok(())
    }

    /// Creates a topic with the settings in `topic`, unless it exists.
    pub fn create_topic(&mut self, name: &str, topic: &TopicOptions) -> Result<(), BenchError> {
        self.create_plain(name, topic.partitions, topic.replication_factor, &topic.topic_config)
    }

    /// Creates a topic, unless it exists.
    pub fn create_plain(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(String, String)],
    ) -> Result<(), BenchError> {
        let topic =
            CreatableTopic::default().with_num_partitions(partitions).with_replication_factor(replication_factor);
        self.create(name, topic, configs)
    }

    /// Creates a topic, unless it exists. Every partition is assigned to the brokers in `replicas`, of which the first
    /// is the preferred leader.
    pub fn create_assigned(
        &mut self,
        name: &str,
        partitions: i32,
        replicas: &[i32],
        configs: &[(String, String)],
    ) -> Result<(), BenchError> {
        let brokers: Vec<BrokerId> = replicas.iter().map(|id| (*id).into()).collect();
        let assigned = (0..partitions).map(|partition| {
            CreatableReplicaAssignment::default().with_partition_index(partition).with_broker_ids(brokers.clone())
        });
        let topic = CreatableTopic::default()
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assigned.collect());
        self.create(name, topic, configs)
    }

    fn create(&mut self, name: &str, topic: CreatableTopic, configs: &[(String, String)]) -> Result<(), BenchError> {
        let configs = configs
            .iter()
            .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
        let topic = topic.with_name(TopicName(text(name))).with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TOPIC_TIMEOUT_MS);
        let response = self.connection.call(&request, CREATE_TOPICS)?;
        let code = response.topics.first().map_or(0, |topic| topic.error_code);
        if ErrorCode::from_code(code) == ErrorCode::TopicAlreadyExists {
            return Ok(());
        }
        let reason = response.topics.first().and_then(|topic| topic.error_message.as_ref());
        let reason = reason.map(|reason| format!(" ({})", reason.as_str())).unwrap_or_default();
        check_code(&format!("creating topic {name}{reason}"), code)
    }

    /// Deletes a topic.
    pub fn delete_topic(&mut self, name: &str) -> Result<(), BenchError> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![TopicName(text(name))])
            .with_timeout_ms(TOPIC_TIMEOUT_MS);
        let response = self.connection.call(&request, DELETE_TOPICS)?;
        check_code(&format!("deleting topic {name}"), response.responses.first().map_or(0, |topic| topic.error_code))
    }

    /// The number of brokers that this broker reports to clients.
    pub fn brokers(&mut self) -> Result<usize, BenchError> {
        Ok(self.addresses()?.len())
    }

    /// The addresses of the brokers that this broker reports to clients.
    pub fn addresses(&mut self) -> Result<Vec<String>, BenchError> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        Ok(self.connection.call(&request, METADATA)?.brokers.iter().map(address).collect())
    }

    /// Whether a topic exists. The request does not create it.
    pub fn has_topic(&mut self, name: &str) -> Result<bool, BenchError> {
        let response = self.metadata(name)?;
        let code = response.topics.first().map_or(ErrorCode::UnknownTopicOrPartition.code(), |topic| topic.error_code);
        match ErrorCode::from_code(code) {
            ErrorCode::UnknownTopicOrPartition => Ok(false),
            _ => Ok(true),
        }
    }

    /// The number of partitions that the metadata list for a topic.
    pub fn partitions(&mut self, name: &str) -> Result<usize, BenchError> {
        Ok(self.metadata(name)?.topics.first().map_or(0, |topic| topic.partitions.len()))
    }

    /// Waits until each partition has a working leader, and returns the partitions grouped by leader.
    ///
    /// The metadata may name a broker as leader before that broker knows that it leads. So each leader must also answer
    /// a `ListOffsets` request.
    pub fn leaders(&mut self, name: &str) -> Result<Vec<Led>, BenchError> {
        let deadline = clock::now_ns() + LEADERS_SECONDS * 1_000_000_000;
        loop {
            let response = self.metadata(name)?;
            if let Some(leaders) = by_leader(&response)
                && are_serving(name, &leaders)?
            {
                return Ok(leaders);
            }
            if clock::now_ns() >= deadline {
                let what = format!("not every partition of {name} has a leader");
                return Err(BenchError::Timeout { what, seconds: LEADERS_SECONDS });
            }
            clock::sleep_until(clock::now_ns() + 20_000_000);
        }
    }

    /// Returns the state of a partition, or `None` while it has no leader.
    pub fn state(&mut self, name: &str, partition: i32) -> Result<Option<PartitionState>, BenchError> {
        let response = self.metadata(name)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let found = partitions.find(|found| found.partition_index == partition && found.leader_id.0 >= 0);
        Ok(found.map(|found| PartitionState {
            leader: found.leader_id.0,
            replicas: found.replica_nodes.len(),
            in_sync: found.isr_nodes.len(),
        }))
    }

    /// Requests a preferred leader election for every partition of a topic. Per-partition errors are ignored, so the
    /// caller must check the outcome in the metadata.
    pub fn elect_preferred(&mut self, name: &str, partitions: i32) -> Result<(), BenchError> {
        let requested =
            TopicPartitions::default().with_topic(TopicName(text(name))).with_partitions((0..partitions).collect());
        let request = ElectLeadersRequest::default()
            .with_election_type(0)
            .with_topic_partitions(Some(vec![requested]))
            .with_timeout_ms(TOPIC_TIMEOUT_MS);
        let response = self.connection.call(&request, ELECT_LEADERS)?;
        check_code("electing preferred leaders", response.error_code)
    }

    /// Counts the partitions of a topic that `broker` leads and that have at least `in_sync` in-sync replicas.
    pub fn led_by(&mut self, name: &str, broker: i32, in_sync: usize) -> Result<usize, BenchError> {
        let response = self.metadata(name)?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.filter(|found| found.leader_id.0 == broker && found.isr_nodes.len() >= in_sync).count())
    }

    /// Whether the topic exists, and each of its partitions has a leader that `is_alive`.
    pub fn is_led(&mut self, name: &str, is_alive: impl Fn(i32) -> bool) -> Result<bool, BenchError> {
        let response = self.metadata(name)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions).peekable();
        Ok(partitions.peek().is_some() && partitions.all(|found| is_alive(found.leader_id.0)))
    }

    pub(super) fn metadata(&mut self, name: &str) -> Result<MetadataResponse, BenchError> {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
        let response = self.connection.call(&request, METADATA)?;
        // Callers wait for other errors to pass, and would report these two as a missing leader.
        match response.topics.first().map(|topic| ErrorCode::from_code(topic.error_code)) {
            Some(code @ (ErrorCode::TopicAuthorizationFailed | ErrorCode::InvalidTopicException)) => {
                Err(BenchError::Refused { operation: format!("describing topic {name}"), code })
            }
            _ => Ok(response),
        }
    }
}

/// Groups the partitions of the response's only topic by the address of their leader. Returns `None` if a leader is
/// missing.
fn by_leader(response: &MetadataResponse) -> Option<Vec<Led>> {
    let topic = response.topics.first().filter(|topic| topic.error_code == 0 && !topic.partitions.is_empty())?;
    let mut by_address: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in &topic.partitions {
        let broker = response.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
        by_address.entry(address(broker)).or_default().push(partition.partition_index);
    }
    let led = by_address.into_iter().map(|(address, mut partitions)| {
        partitions.sort_unstable();
        Led { address, partitions }
    });
    Some(led.collect())
}

fn address(broker: &MetadataResponseBroker) -> String {
    let host = broker.host.as_str();
    let port = broker.port;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Whether every leader serves its partitions.
fn are_serving(topic: &str, leaders: &[Led]) -> Result<bool, BenchError> {
    for led in leaders {
        match offsets(&mut Connection::open(&led.address)?, topic, &led.partitions, LOG_END) {
            Ok(_) => {}
            Err(BenchError::Refused { code, .. }) if is_temporary(code) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

/// Whether `code` is a transient error that is expected while a topic is being created.
const fn is_temporary(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::OffsetNotAvailable
    )
}

/// Timestamp in ListOffsets that stands for the log end offset.
pub const LOG_END: i64 = -1;
/// Timestamp in ListOffsets that stands for the log start offset.
pub const LOG_START: i64 = -2;

/// Requests offsets of partitions from their leader. `timestamp` is [`LOG_END`] or [`LOG_START`].
pub fn offsets(
    connection: &mut Connection,
    topic: &str,
    partitions: &[i32],
    timestamp: i64,
) -> Result<BTreeMap<i32, Offset>, BenchError> {
    let requested = partitions
        .iter()
        .map(|partition| ListOffsetsPartition::default().with_partition_index(*partition).with_timestamp(timestamp));
    let requested = ListOffsetsTopic::default().with_name(TopicName(text(topic))).with_partitions(requested.collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![requested]);
    let response = connection.call(&request, LIST_OFFSETS)?;
    let mut offsets = BTreeMap::new();
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        check_code(&format!("offsets of {topic}-{}", partition.partition_index), partition.error_code)?;
        offsets.insert(partition.partition_index, partition.offset);
    }
    Ok(offsets)
}

pub(super) fn check_code(operation: &str, code: i16) -> Result<(), BenchError> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(BenchError::Refused { operation: operation.to_owned(), code }),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    fn response(leaders: &[i32]) -> MetadataResponse {
        let brokers = [(1, "10.0.0.1"), (2, "::1")].map(|(id, host)| {
            MetadataResponseBroker::default().with_node_id(id.into()).with_host(text(host)).with_port(9092)
        });
        let partitions = leaders.iter().enumerate().map(|(partition, leader)| {
            MetadataResponsePartition::default()
                .with_partition_index(i32::try_from(partition).unwrap())
                .with_leader_id((*leader).into())
        });
        let topic = MetadataResponseTopic::default().with_partitions(partitions.collect());
        MetadataResponse::default().with_brokers(brokers.to_vec()).with_topics(vec![topic])
    }

    #[test]
    fn partitions_are_grouped_by_their_leaders_address() {
        let led = by_leader(&response(&[1, 2, 1])).unwrap();
        let expected = [("10.0.0.1:9092", vec![0, 2]), ("[::1]:9092", vec![1])];
        assert_eq!(led, expected.map(|(address, partitions)| Led { address: address.to_owned(), partitions }));
    }

    #[test]
    fn a_missing_leader_gives_no_result() {
        assert_eq!(by_leader(&response(&[1, -1])), None);
        assert_eq!(by_leader(&response(&[])), None);
    }
}
