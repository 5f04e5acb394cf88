//! The bytes that each topic takes on the disks of the brokers, read afresh.

use std::collections::BTreeMap;

use futures_util::future::{LocalBoxFuture, join_all};
use kafka_protocol::messages::DescribeLogDirsRequest;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::ServiceError;
use crate::missing::Missing;

/// The sizes of all topics.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Sizes {
    /// The topics, the largest first.
    pub topics: Vec<TopicSize>,
    /// The brokers that have not answered. Their replicas are not counted.
    pub missing: Vec<Missing>,
}

/// The size of a topic, without its records in the remote store.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TopicSize {
    /// The topic's name.
    pub name: String,
    /// The bytes of all its replicas.
    pub bytes: i64,
    /// The bytes on each broker.
    pub brokers: BTreeMap<i32, i64>,
}

/// Asks all brokers for the sizes of their replicas.
pub fn sizes(caller: &Caller) -> LocalBoxFuture<'_, Sizes> {
    Box::pin(async move {
        let image = caller.node.directory.image();
        let request = &DescribeLogDirsRequest::default().with_topics(None);
        let ask = async |broker| {
            let response = caller.ask(broker, request, 4).await?;
            let codes = response.results.iter().map(|result| result.error_code);
            codes.chain([response.error_code]).try_for_each(|code| ServiceError::check(code, None))?;
            Ok::<_, ServiceError>(response.results)
        };
        let mut topics = BTreeMap::<String, BTreeMap<i32, i64>>::new();
        let mut missing = Vec::new();
        for (id, answer) in image.brokers().keys().zip(join_all(image.brokers().keys().copied().map(ask)).await) {
            missing.extend(
                answer.as_ref().err().map(|error| Missing { broker: Some(id.0), reason: error.message().into() }),
            );
            for topic in answer.into_iter().flatten().flat_map(|directory| directory.topics) {
                let bytes: i64 = topic.partitions.iter().map(|partition| partition.partition_size).sum();
                *topics.entry(topic.name.to_string()).or_default().entry(id.0).or_default() += bytes;
            }
        }
        let size =
            |(name, brokers): (String, BTreeMap<i32, i64>)| TopicSize { name, bytes: brokers.values().sum(), brokers };
        let mut topics: Vec<TopicSize> = topics.into_iter().map(size).collect();
        topics.sort_by_key(|topic| std::cmp::Reverse(topic.bytes));
        Sizes { topics, missing }
    })
}
