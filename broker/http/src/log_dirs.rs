//! The HTTP endpoint for the sizes of the data directory and its partitions. Sizes exclude preallocated space.

use actix_web::get;
use actix_web::web::Json;
use kafka_protocol::messages::DescribeLogDirsRequest;
use millrace_services::error::ErrorBody;
use millrace_types::acl::Operation;
use serde::Serialize;
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::ApiError;
use crate::route::{Route, RouteAccess};

/// A data directory.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LogDir {
    /// The directory's path.
    path: String,
    /// Capacity of the directory's disk in bytes; `null` while unknown.
    total_bytes: Option<i64>,
    /// Bytes that can still be written; `null` while unknown.
    usable_bytes: Option<i64>,
    /// Bytes of record batches in all partitions.
    used_bytes: i64,
    /// The partitions.
    partitions: Vec<PartitionSize>,
}

/// The size of a partition.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PartitionSize {
    /// The topic.
    topic: String,
    /// The partition.
    partition: i32,
    /// Bytes of its record batches.
    bytes: i64,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(list, RouteAccess::Cluster(Operation::Describe))]
}

/// The data directories of this broker.
#[utoipa::path(tag = "cluster",
    responses((status = 200, body = [LogDir]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/log-dirs")]
async fn list(caller: Caller) -> Result<Json<Vec<LogDir>>, ApiError> {
    let response = caller.call(&DescribeLogDirsRequest::default().with_topics(None), 4).await?;
    ApiError::check(response.error_code, None)?;
    let mut directories = Vec::new();
    for result in response.results {
        ApiError::check(result.error_code, None)?;
        let mut partitions: Vec<PartitionSize> = Vec::new();
        for topic in result.topics {
            partitions.extend(topic.partitions.iter().map(|partition| PartitionSize {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                bytes: partition.partition_size,
            }));
        }
        partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        directories.push(LogDir {
            path: result.log_dir.to_string(),
            total_bytes: Some(result.total_bytes).filter(|bytes| *bytes >= 0),
            usable_bytes: Some(result.usable_bytes).filter(|bytes| *bytes >= 0),
            used_bytes: partitions.iter().map(|partition| partition.bytes).sum(),
            partitions,
        });
    }
    Ok(Json(directories))
}
