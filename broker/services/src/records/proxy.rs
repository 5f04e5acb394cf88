//! Produces records in the form of Confluent's REST Proxy v2, for programs that are written for it.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use millrace_client::ProducerRecord;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::documents::list;
use super::topic::Topic;
use super::writing::{Outcome, produce, total_failure};
use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};
use crate::input::{self, compact};
use crate::questions::to_json;

const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const JSON: &str = "application/vnd.kafka.json.v2+json";
/// The content type of the answers. As that of a request, it means the binary form.
pub const PLAIN: &str = "application/vnd.kafka.v2+json";

/// Records for REST Proxy v2.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProxyRecords {
    /// Each may have `key`, `value` and `partition`.
    #[schema(value_type = Vec<Object>)]
    #[serde(deserialize_with = "list")]
    records: Vec<ProxyRecord>,
    /// Without effect, as in the proxy's JSON and binary forms.
    #[serde(rename = "key_schema")]
    _key_schema: Option<String>,
    /// Without effect, as in the proxy's JSON and binary forms.
    #[serde(rename = "key_schema_id")]
    _key_schema_id: Option<i32>,
    /// Without effect, as in the proxy's JSON and binary forms.
    #[serde(rename = "value_schema")]
    _value_schema: Option<String>,
    /// Without effect, as in the proxy's JSON and binary forms.
    #[serde(rename = "value_schema_id")]
    _value_schema_id: Option<i32>,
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
type Body = Result<Bytes, ServiceError>;

/// An error: the proxy's code, whose first three digits are the status, and a message.
type Refusal = (u32, String);

/// Produces [`ProxyRecords`] to a topic, or to one of its partitions. Returns the status and the body of the response.
pub fn serve<'a>(
    caller: Caller,
    topic: &'a str,
    partition: Option<i32>,
    content_type: &'a str,
    body: Body,
) -> LocalBoxFuture<'a, (StatusCode, Bytes)> {
    Box::pin(async move { respond(write(caller, topic, partition, content_type, body).await) })
}

async fn write(
    caller: Caller,
    name: &str,
    partition: Option<i32>,
    content_type: &str,
    body: Body,
) -> Result<Vec<Outcome>, Refusal> {
    caller.require(Operation::Write, ResourceType::Topic, name).map_err(refusal)?;
    let kind = content_type.split(';').next().unwrap_or_default();
    let is_json = match kind.trim().to_ascii_lowercase().as_str() {
        JSON => true,
        BINARY | PLAIN => false,
        _ => return Err((415, format!("the content type must be {JSON} or {BINARY}"))),
    };
    let body = body.and_then(|body| input::read::<ProxyRecords>(&body));
    let documents = body.map_err(refusal)?.records;
    if let Some(at) = documents.iter().position(|it| it.partition.zip(partition).is_some_and(|(a, b)| a != b)) {
        return Err((422, format!("records[{at}]: `partition` differs from the partition in the path")));
    }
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
    produce(&topic, documents, false, convert).await.map_err(refusal)
}

fn bytes(text: &RawValue, is_json: bool) -> Result<Bytes, String> {
    if is_json {
        return Ok(compact(text.get()).into());
    }
    let decoded = serde_json::from_str::<String>(text.get()).ok().and_then(|text| BASE64_STANDARD.decode(text).ok());
    decoded.map(Bytes::from).ok_or_else(|| "a key or a value is not Base64".to_owned())
}

fn refusal(error: ServiceError) -> Refusal {
    let code = match u32::from(error.status().0) {
        400 => 422,
        status @ (403 | 404) => status * 100 + 1,
        status => status,
    };
    (code, error.message().to_owned())
}

fn respond(result: Result<Vec<Outcome>, Refusal>) -> (StatusCode, Bytes) {
    let offset = |outcome: Outcome| match outcome {
        Ok((partition, offset)) => json!({"partition": partition, "offset": offset, "error_code": null, "error": null}),
        Err((code, message)) => {
            json!({"partition": null, "offset": null, "error_code": error_code(code), "error": message})
        }
    };
    let (code, body) = match result {
        Ok(outcomes) => {
            let failure = total_failure(&outcomes).map(refusal);
            let offsets: Value = outcomes.into_iter().map(offset).collect();
            match failure {
                Some((code, message)) => (code, json!({"error_code": code, "message": message, "offsets": offsets})),
                None => (200, json!({"key_schema_id": null, "value_schema_id": null, "offsets": offsets})),
            }
        }
        Err((code, message)) => (code, json!({"error_code": code, "message": message})),
    };
    (StatusCode(if code < 1_000 { code } else { code / 100 } as u16), to_json(&body))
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
