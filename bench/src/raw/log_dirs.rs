//! Asks a broker for the sizes of its replicas.

use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, TopicName};
use millrace_driver::error::BenchError;
use millrace_driver::raw::Connection;
use millrace_kit::text;
use millrace_types::ErrorCode;

/// The oldest version of DescribeLogDirs that Kafka 4 supports.
const DESCRIBE_LOG_DIRS: i16 = 1;

/// Returns the index and the bytes of each of the first `partitions` of `topic` that the broker at `address` stores.
pub(crate) fn partition_sizes(address: &str, topic: &str, partitions: i32) -> Result<Vec<(i32, u64)>, BenchError> {
    let topic =
        DescribableLogDirTopic::default().with_topic(TopicName(text(topic))).with_partitions((0..partitions).collect());
    let request = DescribeLogDirsRequest::default().with_topics(Some(vec![topic]));
    let response = Connection::open(address)?.call(&request, DESCRIBE_LOG_DIRS)?;
    // This version has no error code, and refuses with an empty list of directories.
    if response.results.is_empty() {
        let operation = "reading the sizes of partitions, which needs DESCRIBE on the cluster,".to_owned();
        return Err(BenchError::Refused { operation, code: ErrorCode::ClusterAuthorizationFailed });
    }
    let rows = response.results.iter().flat_map(|folder| &folder.topics).flat_map(|topic| &topic.partitions);
    Ok(rows.map(|row| (row.partition_index, u64::try_from(row.partition_size).unwrap_or(0))).collect())
}
