//! Produces records that have the form of `millrace produce --json`.
//!
//! All records of one request that have no key go to the same partition. A request gets 429 if a quota would delay it
//! by more than 5 s.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_metadata::config::Application;
use millrace_types::schema::Part;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::documents::{checked, list};
use super::form::{self, Encoders};
use super::topic::Topic;
use super::writing::{Outcome, produce, total_failure};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::questions::to_json;
use crate::record_result::RecordResult;
use crate::schemas::SchemaChoice;

/// The limits of the records of one request with a schema. Its defaults can make a small record large.
const ENCODED_BYTES_MAX: usize = 16 << 20;
const ENCODING_TIME: Duration = Duration::from_secs(10);

/// Records to produce.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecords {
    /// Each may have `key` or `key_base64`, `value` or `value_base64`, `headers`, `partition` and `timestamp`.
    #[schema(value_type = Vec<Object>)]
    #[serde(deserialize_with = "list")]
    records: Vec<Box<RawValue>>,
    /// The schema with which each `key`, then any JSON, is encoded.
    key_schema: Option<SchemaChoice>,
    /// The same for each `value`.
    value_schema: Option<SchemaChoice>,
}

/// The outcomes of produced records.
#[derive(Debug, Serialize, ToSchema)]
pub struct Produced {
    /// One for each record, in the order of the request.
    results: Vec<RecordResult>,
}

/// Produces [`NewRecords`], and returns the JSON of [`Produced`]. It is an error if no record is written.
pub fn publish(caller: Caller, name: String, body: Bytes) -> Reply<'static, Bytes> {
    Box::pin(async move {
        let NewRecords { records, key_schema, value_schema } = crate::input::read(&body)?;
        let topic = Topic::open(caller, &name)?;
        let mut encoders = Encoders::default();
        for (part, chosen) in Part::BOTH.into_iter().zip([key_schema, value_schema]) {
            let Some(chosen) = chosen else { continue };
            let found = match topic.caller.schemas() {
                Some(schemas) => schemas.encoder(&topic.caller, &name, part, chosen).await,
                None => Err((StatusCode::NOT_FOUND, Application::Registry.absence())),
            };
            let unusable = |(status, cause): (StatusCode, String)| {
                ServiceError::new(status, "UNUSABLE_SCHEMA", format!("{}_schema: {cause}", part.name()))
            };
            encoders.0[part as usize] = Some(found.map_err(unusable)?);
        }
        let host = Arc::clone(&topic.caller.host);
        let is_slow = encoders.0.iter().any(Option::is_some);
        let began = host.now();
        let bytes = Cell::new(0);
        let convert = move |document: Box<RawValue>, record| {
            let record = form::read(checked(document.get().as_bytes())?, record, began.wall, &encoders)?;
            bytes.set(bytes.get() + record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>());
            if is_slow && (bytes.get() > ENCODED_BYTES_MAX || host.instant().since(began.instant) > ENCODING_TIME) {
                let mib = ENCODED_BYTES_MAX >> 20;
                let seconds = ENCODING_TIME.as_secs();
                return Err(format!("the encoding takes more than {mib} MiB or {seconds} s; send fewer records"));
            }
            Ok(record)
        };
        let outcomes = produce(&topic, records, is_slow, convert).await?;
        let failure = total_failure(&outcomes);
        let result = |outcome: Outcome| match outcome {
            Ok((partition, offset)) => RecordResult::Written { partition, offset },
            Err((code, message)) => RecordResult::Failed { error: code.name(), message },
        };
        let results = outcomes.into_iter().map(result).collect();
        match failure {
            Some(error) => Err(error.with_results(results)),
            None => Ok(to_json(&Produced { results })),
        }
    })
}
