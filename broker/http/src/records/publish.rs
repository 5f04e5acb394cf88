//! Produces records that have the form of `millrace produce --json`.

use actix_web::post;
use actix_web::web::{Json, Path};
use millrace_types::acl::Operation;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::documents::{checked, list};
use super::form;
use super::topic::Topic;
use super::writing::{Outcome, produce};
use crate::caller::Caller;
use crate::error::{self, ApiError, ErrorBody};
use crate::route::{Need, Route};

/// Records to produce.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRecords {
    /// Each may have `key` or `key_base64`, `value` or `value_base64`, `headers`, `partition` and `timestamp`.
    #[schema(value_type = Vec<Object>)]
    #[serde(deserialize_with = "list")]
    records: Vec<Box<RawValue>>,
}

/// The outcomes of produced records.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Produced {
    /// One for each record, in the order of the request.
    results: Vec<RecordResult>,
}

/// The outcome of one record.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum RecordResult {
    /// The record is committed.
    Written {
        /// The partition index.
        partition: i32,
        /// The record's offset.
        offset: i64,
    },
    /// The record is refused, or its outcome is unknown.
    Failed {
        /// Kafka's name of the error.
        error: String,
        /// A description for people.
        message: String,
    },
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(publish, Need::Topic(Operation::Write))]
}

/// Produces records with acks=all. If one has a condition in its headers, all are written or none.
#[utoipa::path(tag = "records", params(("name" = String, Path, description = "The topic's name")),
    request_body = NewRecords,
    responses((status = 200, description = "The outcome of each record", body = Produced),
        (status = 412, description = "A condition does not hold", body = ErrorBody),
        (status = "default", description = "An error", body = ErrorBody)))]
#[post("/api/v1/topics/{name}/records")]
async fn publish(caller: Caller, name: Path<String>, body: Json<NewRecords>) -> Result<Json<Produced>, ApiError> {
    let (topic, documents) = (Topic::open(caller, &name)?, body.into_inner().records);
    let convert = |document: Box<RawValue>, record| form::read(checked(document.get().as_bytes())?, record);
    let outcomes = produce(&topic, documents, convert).await?;
    let result = |outcome: Outcome| match outcome {
        Ok((partition, offset)) => RecordResult::Written { partition, offset },
        Err((code, message)) => RecordResult::Failed { error: error::name(code), message },
    };
    Ok(Json(Produced { results: outcomes.into_iter().map(result).collect() }))
}
