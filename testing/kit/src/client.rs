//! A Kafka client for tests, which sends exactly the requests that it is told to.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::Request;
use millrace_protocol::RecordIter;

use crate::requests::{fetch_request, frame, produce_request, text};
use crate::waiting::{DEADLINE, until};
use crate::wire;

/// A connection that sends one request at a time.
pub struct Client {
    /// The socket.
    pub stream: TcpStream,
    correlation: i32,
}

impl Client {
    /// Opens a connection to the broker at `address`.
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the broker listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        stream.set_nodelay(true).expect("set");
        Self { stream, correlation: 0 }
    }

    /// Sends a request and returns its correlation id.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> i32 {
        self.correlation += 1;
        let frame = frame(request, version, self.correlation);
        self.stream.write_all(&frame).expect("sent");
        self.correlation
    }

    /// Reads one response.
    pub fn receive<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        let mut frame = self.receive_frame().expect("a response");
        (frame.get_i32(), wire::decode::<R>(frame, version).expect("a response of this version"))
    }

    /// Reads one frame; `None` when the broker has closed.
    pub fn receive_frame(&mut self) -> Option<Bytes> {
        wire::read_frame(&mut self.stream).ok()
    }

    /// Sends a request and reads its response; `None` if the broker has closed the connection.
    pub fn try_call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        self.correlation += 1;
        self.stream.write_all(&frame(request, version, self.correlation)).ok()?;
        self.stream.peek(&mut [0]).ok().filter(|count| *count > 0)?;
        let (received, response) = self.receive::<R>(version);
        assert_eq!(received, self.correlation, "responses come in the order of the requests");
        Some(response)
    }

    /// Sends a request and reads its response.
    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.try_call(request, version).expect("a response")
    }

    /// Waits for the next byte, and returns `true` if the broker closes the connection instead.
    pub fn is_closed(&mut self) -> bool {
        // The read returns the end of the stream, or a reset if the broker had not read everything.
        let is_timeout = |error: std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
        self.stream.read(&mut [0; 1]).map_or_else(|error| !is_timeout(error), |read| read == 0)
    }

    /// Creates a topic; returns the error code.
    pub fn create_topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> i16 {
        self.create_replicated(name, partitions, -1, configs)
    }

    /// Creates a topic with this number of replicas; returns the error code.
    pub fn create_replicated(&mut self, name: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) -> i16 {
        let config = |(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
            .with_configs(configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        self.call(&request, 7).topics.first().expect("one topic").error_code
    }

    /// Returns the metadata of a topic, without creating it.
    pub fn metadata(&mut self, name: &str) -> MetadataResponseTopic {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        let request = MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false);
        self.call(&request, 12).topics.pop().expect("one topic")
    }

    /// Waits until every partition of a topic has a leader.
    pub fn await_leaders(&mut self, name: &str) {
        until("leaders", || {
            let topic = self.metadata(name);
            let led = topic.error_code == 0 && topic.partitions.iter().all(|partition| partition.leader_id.0 >= 0);
            led.then_some(())
        });
    }

    /// Produces records with acks=all; returns the base offset or the error code.
    pub fn produce(&mut self, topic: &str, partition: i32, values: &[&str]) -> Result<i64, i16> {
        let request = produce_request(topic, partition, values, -1);
        let response = self.call(&request, 9);
        let partition = &response.responses[0].partition_responses[0];
        if partition.error_code == 0 { Ok(partition.base_offset) } else { Err(partition.error_code) }
    }

    /// Fetches from an offset; returns the values with their offsets, and the high watermark.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64, wait_ms: i32) -> (Vec<(i64, String)>, i64) {
        let response = self.call(&fetch_request(topic, partition, offset, wait_ms), 12);
        let partition = &response.responses[0].partitions[0];
        assert_eq!(partition.error_code, 0, "fetch at {offset}");
        (values(partition.records.clone().unwrap_or_default(), offset), partition.high_watermark)
    }

    /// Waits while a new leader's high watermark may be below that of the previous one (rule R19).
    fn await_latest(&mut self, topic: &str, partition: i32) {
        const OFFSET_NOT_AVAILABLE: i16 = 78;
        let latest = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(-1);
        let topic = ListOffsetsTopic::default().with_name(TopicName(text(topic))).with_partitions(vec![latest]);
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
        until("the leader knows the latest offset", || {
            (self.call(&request, 7).topics[0].partitions[0].error_code != OFFSET_NOT_AVAILABLE).then_some(())
        });
    }

    /// Fetches everything from offset 0 to the high watermark.
    pub fn fetch_all(&mut self, topic: &str, partition: i32) -> Vec<(i64, String)> {
        self.await_latest(topic, partition);
        let mut all: Vec<(i64, String)> = Vec::new();
        until("everything is fetched", || {
            let next = all.last().map_or(0, |(offset, _)| offset + 1);
            let (records, high_watermark) = self.fetch(topic, partition, next, 0);
            all.extend(records);
            (all.last().map_or(0, |(offset, _)| offset + 1) >= high_watermark).then_some(())
        });
        all
    }
}

fn values(mut records: Bytes, from: i64) -> Vec<(i64, String)> {
    let mut values = Vec::new();
    while records.len() > 12 {
        let length = u32::from_be_bytes(records[8..12].try_into().expect("four bytes"));
        let batch = records.split_to(12 + usize::try_from(length).expect("fits"));
        for record in RecordIter::new(&batch).expect("a batch") {
            let record = record.expect("a record");
            if record.offset >= from {
                let value = record.value.expect("a value");
                values.push((record.offset, String::from_utf8(value.to_vec()).expect("text")));
            }
        }
    }
    values
}

/// Commits an offset for a group without members.
pub fn commit(client: &mut Client, group: &str, topic: &str, partition: i32, offset: i64) {
    use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, OffsetCommitRequest};

    until("a coordinator", || {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
        let response = client.call(&request, 4);
        (response.coordinators.first().is_some_and(|found| found.error_code == 0)).then_some(())
    });
    until("the commit", || {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text("")));
        let topic =
            OffsetCommitRequestTopic::default().with_name(TopicName(text(topic))).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let response = client.call(&request, 8);
        match response.topics[0].partitions[0].error_code {
            0 => Some(()),
            // The coordinator is not available yet, or is still loading: retry.
            14..=16 => None,
            code => panic!("error {code}"),
        }
    });
}
