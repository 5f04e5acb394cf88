//! Requests that many tests send.

use std::time::SystemTime;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use millrace_protocol::{BatchBuilder, Codec};

/// Returns a Produce request with one batch.
pub fn produce_request(topic: &str, partition: i32, values: &[&str], acks: i16) -> ProduceRequest {
    // Use the current time, since the first retention check would delete records with old timestamps.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
    let mut batch = BatchBuilder::new(i64::try_from(now.as_millis()).expect("fits"), Codec::None);
    for value in values {
        batch = batch.push(None, Some(value.as_bytes()));
    }
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().expect("fits")));
    let topic = TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

/// Returns a Fetch request for one partition.
pub fn fetch_request(topic: &str, partition: i32, offset: i64, wait_ms: i32) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_current_leader_epoch(-1)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(TopicName(text(topic))).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Returns a valid `ApiVersions` request. A client without a software name is rejected (KIP-511).
pub fn api_versions() -> ApiVersionsRequest {
    ApiVersionsRequest::default().with_client_software_name(text("test")).with_client_software_version(text("1"))
}

/// Returns a frame with length prefix, header and body. The client id is `test`.
pub fn frame<R: Request>(request: &R, version: i16, correlation: i32) -> Bytes {
    crate::wire::encode("test", request, version, correlation).expect("a request of this version").freeze()
}

/// Converts a string to the protocol codec's `StrBytes`.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
