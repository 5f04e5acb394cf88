//! Produces records that have the form of `millrace produce --json`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::documents::{checked, list, parse};
use super::form;
use super::topic::Topic;
use super::writing::{Outcome, produce};
use crate::caller::Caller;
use crate::error::Reply;
use crate::questions::to_json;

/// Records to produce.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRecords {
    /// Each may have `key` or `key_base64`, `value` or `value_base64`, `headers`, `partition` and `timestamp`.
    #[schema(value_type = Vec<Object>)]
    #[serde(deserialize_with = "list")]
    records: Vec<Box<RawValue>>,
}

/// The outcomes of produced records.
#[derive(Debug, Serialize, ToSchema)]
pub struct Produced {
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

/// Produces [`NewRecords`], and returns the JSON of [`Produced`].
pub fn publish(caller: Caller, name: String, body: Bytes) -> Reply<'static, Bytes> {
    Box::pin(async move {
        let (documents, now) = (parse::<NewRecords>(&body)?.records, caller.host.now().wall);
        let topic = Topic::open(caller, &name)?;
        let convert =
            move |document: Box<RawValue>, record| form::read(checked(document.get().as_bytes())?, record, now);
        let outcomes = produce(&topic, documents, convert).await?;
        let result = |outcome: Outcome| match outcome {
            Ok((partition, offset)) => RecordResult::Written { partition, offset },
            Err((code, message)) => RecordResult::Failed { error: code.name(), message },
        };
        Ok(to_json(&Produced { results: outcomes.into_iter().map(result).collect() }))
    })
}
