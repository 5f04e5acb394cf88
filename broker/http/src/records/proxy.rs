//! Produces records in the form of Confluent's REST Proxy v2, for programs that are written for it.

use actix_web::http::StatusCode;
use actix_web::http::header::CONTENT_TYPE;
use actix_web::web::{Json, Path};
use actix_web::{HttpRequest, HttpResponse, ResponseError, post};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use millrace_client::ProducerRecord;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::documents::list;
use super::topic::Topic;
use super::writing::{Outcome, produce};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::login;
use crate::route::{Need, Route};

const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const JSON: &str = "application/vnd.kafka.json.v2+json";
/// The content type of the answers. As that of a request, it means [`BINARY`].
const PLAIN: &str = "application/vnd.kafka.v2+json";

/// Records for REST Proxy v2.
#[derive(Debug, Deserialize, ToSchema)]
pub(crate) struct ProxyRecords {
    /// Each may have `key`, `value` and `partition`.
    #[schema(value_type = Vec<Object>)]
    #[serde(deserialize_with = "list")]
    records: Vec<ProxyRecord>,
}

/// Key and value stay text, so that numbers are stored with all their digits.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProxyRecord {
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    partition: Option<i32>,
}

/// The body, or the reason why it cannot be read. That error must have the proxy's form too.
type Body = Result<Json<ProxyRecords>, actix_web::Error>;

/// An error: the proxy's code, whose first three digits are the status, and a message.
type Refusal = (u32, String);

/// Returns the routes of this module. Their handlers check the permission, so that a refusal has the proxy's form.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(to_topic, Need::Login), Route::new(to_partition, Need::Login)]
}

/// Produces records as REST Proxy v2 does.
#[utoipa::path(tag = "records", params(("name" = String, Path, description = "The topic's name")),
    request_body(content((ProxyRecords = "application/vnd.kafka.json.v2+json"),
        (ProxyRecords = "application/vnd.kafka.binary.v2+json"))),
    responses((status = 200, description = "`offsets` has the outcome of each record"),
        (status = "default", description = "`error_code` and `message`")))]
#[post("/topics/{name}")]
async fn to_topic(caller: Caller, name: Path<String>, request: HttpRequest, body: Body) -> HttpResponse {
    respond(write(caller, (&name, None), &request, body).await)
}

/// Produces records to one partition as REST Proxy v2 does.
#[utoipa::path(tag = "records",
    params(("name" = String, Path, description = "The topic's name"),
        ("partition" = i32, Path, description = "The partition index")),
    request_body(content((ProxyRecords = "application/vnd.kafka.json.v2+json"),
        (ProxyRecords = "application/vnd.kafka.binary.v2+json"))),
    responses((status = 200, description = "`offsets` has the outcome of each record"),
        (status = "default", description = "`error_code` and `message`")))]
#[post("/topics/{name}/partitions/{partition}")]
async fn to_partition(caller: Caller, path: Path<(String, i32)>, request: HttpRequest, body: Body) -> HttpResponse {
    respond(write(caller, (&path.0, Some(path.1)), &request, body).await)
}

async fn write(
    caller: Caller,
    (name, partition): (&str, Option<i32>),
    request: &HttpRequest,
    body: Body,
) -> Result<Vec<Outcome>, Refusal> {
    caller.require(Operation::Write, ResourceType::Topic, name).map_err(refusal)?;
    let kind = login::header(request, CONTENT_TYPE).and_then(|kind| kind.split(';').next()).unwrap_or_default();
    let is_json = match kind.trim().to_ascii_lowercase().as_str() {
        JSON => true,
        BINARY | PLAIN => false,
        _ => return Err((415, format!("the content type must be {JSON} or {BINARY}"))),
    };
    let documents = body.map_err(|error| (422, error.to_string()))?.into_inner().records;
    let topic = Topic::open(caller, name).map_err(refusal)?;
    let named = partition.into_iter().chain(documents.iter().filter_map(|document| document.partition));
    named
        .into_iter()
        .try_for_each(|it| topic.check_partition(it))
        .map_err(|error| (40402, error.message().to_owned()))?;
    let convert = move |document: ProxyRecord, mut record: ProducerRecord| {
        record.key = document.key.map(|key| bytes(&key, is_json)).transpose()?;
        record.value = document.value.map(|value| bytes(&value, is_json)).transpose()?;
        record.partition = partition.or(document.partition);
        Ok(record)
    };
    produce(&topic, documents, convert).await.map_err(refusal)
}

fn bytes(text: &RawValue, is_json: bool) -> Result<Bytes, String> {
    if is_json {
        return Ok(compact(text.get()).into());
    }
    let decoded = serde_json::from_str::<String>(text.get()).ok().and_then(|text| BASE64_STANDARD.decode(text).ok());
    decoded.map(Bytes::from).ok_or_else(|| "a key or a value is not Base64".to_owned())
}

/// Removes the white space between the tokens of valid JSON, as the proxy does. Otherwise the partition of a key would
/// depend on its indentation.
fn compact(json: &str) -> Vec<u8> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |byte: &u8| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    };
    json.bytes().filter(is_kept).collect()
}

fn refusal(error: ApiError) -> Refusal {
    let code = match u32::from(error.status_code().as_u16()) {
        400 => 422,
        status @ (403 | 404) => status * 100 + 1,
        status => status,
    };
    (code, error.message().to_owned())
}

fn respond(result: Result<Vec<Outcome>, Refusal>) -> HttpResponse {
    let offset = |outcome: Outcome| match outcome {
        Ok((partition, offset)) => json!({"partition": partition, "offset": offset, "error_code": null, "error": null}),
        Err((code, message)) => {
            json!({"partition": null, "offset": null, "error_code": error_code(code), "error": message})
        }
    };
    let (code, body) = match result {
        Ok(outcomes) => {
            let offsets: Value = outcomes.into_iter().map(offset).collect();
            (200, json!({"key_schema_id": null, "value_schema_id": null, "offsets": offsets}))
        }
        Err((code, message)) => (code, json!({"error_code": code, "message": message})),
    };
    let status = StatusCode::from_u16(if code < 1_000 { code } else { code / 100 } as u16);
    HttpResponse::build(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)).content_type(PLAIN).json(body)
}

/// Returns the proxy's code for a record: 50003 if another attempt may succeed, else 50002.
fn error_code(code: ErrorCode) -> u32 {
    match code {
        ErrorCode::LeaderNotAvailable
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::BrokerNotAvailable
        | ErrorCode::RequestTimedOut
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::KafkaStorageError
        | ErrorCode::ThrottlingQuotaExceeded => 50_003,
        _ => 50_002,
    }
}
