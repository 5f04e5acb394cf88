//! Decodes keys and values that name their schema.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::ConsumerRecord;
use millrace_schemas::format::Schema;
use millrace_schemas::registry::{Code, Id, RegistryError, SchemaSelector};
use millrace_types::schema::{Framed, Part, SchemaId};
use serde::Serialize;
use serde_json::{Value, json};

use super::follow::catch_up;
use super::log::Log;
use super::query::{self, access};
use super::worker::Worker;
use crate::caller::Caller;

/// How long records wait for a schema that this broker does not know yet. They are shown without it afterwards.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A schema as one part of a topic's records names it. The key and the value may have different contexts.
pub type Name = (Part, SchemaId);

/// A key or value, decoded with its schema.
#[derive(Debug, Clone, Serialize)]
pub struct Decoded {
    /// The id of the schema.
    pub schema_id: i32,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    #[serde(rename = "type")]
    pub format: &'static str,
    /// The content as JSON text.
    pub json: String,
}

/// The schemas of one topic's records. The default decodes nothing, and has no reason for that.
#[derive(Debug, Clone, Default)]
pub struct Decoder {
    /// The parsed schemas, with their ids.
    pub schemas: BTreeMap<Name, (Id, Arc<Schema>)>,
    /// The reason why each other schema is missing.
    pub failures: BTreeMap<Name, String>,
    /// The reason for those that nobody has looked up.
    pub otherwise: Option<String>,
}

impl Decoder {
    /// The most schemas of one decoder in a broker.
    pub(crate) const IDS_MAX: usize = 100;

    /// Returns the content of a key or value, or the reason why it is unknown.
    #[must_use]
    pub fn decode(&self, encoded: (Part, Framed<'_>)) -> Option<Result<Decoded, String>> {
        let (part, Framed { id, payload }) = encoded;
        let Some((schema_id, schema)) = self.schemas.get(&(part, id)) else {
            return self.failures.get(&(part, id)).or(self.otherwise.as_ref()).cloned().map(Err);
        };
        let json = if payload[0].is_empty() { schema.decode(payload[1]) } else { schema.decode(&payload.concat()) };
        let decoded = json.map(|json| Decoded { schema_id: *schema_id, format: schema.format().name(), json });
        Some(decoded.map_err(|error| format!("Schema {id} cannot decode it: {error}.")))
    }
}

/// Returns the parts of a record that name a schema.
pub fn parts_of(record: &ConsumerRecord) -> impl Iterator<Item = (Part, Framed<'_>)> {
    let headers = || record.headers.iter().map(|header| (header.key.as_bytes(), header.value.as_deref()));
    let parts = Part::BOTH.into_iter().zip([&record.key, &record.value]);
    parts.filter_map(move |(part, bytes)| Some((part, part.framed(bytes.as_deref()?, headers())?)))
}

/// Returns the name of a part's schema.
#[must_use]
pub const fn name_of(encoded: (Part, Framed<'_>)) -> Name {
    let (part, framed) = encoded;
    (part, framed.id)
}

/// Adds `key_decoded` or `key_decode_error` to the JSON object of a record, or the same for its value.
pub fn add_decoded(document: &mut Value, part: Part, outcome: Result<Decoded, String>) {
    match outcome {
        Ok(decoded) => document[format!("{}_decoded", part.name())] = json!(decoded),
        Err(reason) => document[format!("{}_decode_error", part.name())] = reason.into(),
    }
}

/// Finds the schemas of records that were written before its creation, so it waits for the registry's log only once.
pub(crate) struct Lookup<'a> {
    caller: &'a Caller,
    topic: &'a str,
    /// `None` while the registry is off, or has never had a schema.
    worker: Option<Worker<'a>>,
    /// Whether that wait has succeeded.
    is_current: Option<bool>,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(caller: &'a Caller, topic: &'a str) -> Self {
        Self { caller, topic, worker: query::worker(caller).ok().filter(|_| Log::exists(caller)), is_current: None }
    }

    /// Whether there can be any schema.
    pub(crate) const fn is_on(&self) -> bool {
        self.worker.is_some()
    }

    /// Looks the first of `names` up. Also returns whether it is certain that the caller cannot get the failed ones.
    pub(crate) async fn find(&mut self, names: impl IntoIterator<Item = Name>) -> (Decoder, bool) {
        let Some(worker) = self.worker else { return (Decoder::default(), true) };
        let otherwise =
            Some(format!("One answer decodes with at most {} schemas; read fewer records.", Decoder::IDS_MAX));
        let mut found = Decoder { otherwise, ..Decoder::default() };
        let mut is_certain = true;
        let mut seen = BTreeSet::new();
        for name in names.into_iter().filter(|name| seen.insert(*name)).take(Decoder::IDS_MAX) {
            match self.schema(worker, name).await {
                Ok(schema) => _ = found.schemas.insert(name, schema),
                Err((reason, is_final)) => {
                    found.failures.insert(name, reason);
                    is_certain &= is_final;
                }
            }
        }
        (found, is_certain)
    }

    /// Each schema is a job of its own, so that others get their turn. The error tells whether it is final.
    async fn schema(&mut self, worker: Worker<'_>, name: Name) -> Result<(Id, Arc<Schema>), (String, bool)> {
        let (part, id) = name;
        loop {
            let wanted = SchemaSelector::InRecord(id, self.topic.to_owned(), part);
            let access = access(self.caller);
            let found = worker.ask(move |view| view.schema(&wanted, &access)).await;
            match (found.map_err(|busy| (busy.to_string(), false))?, self.is_current) {
                (Ok(schema), _) => return Ok(schema),
                (Err(RegistryError::Refused(Code::SchemaNotFound, _)), None) => {
                    let waited = self.caller.host.within(TIMEOUT, catch_up(self.caller, worker)).await;
                    self.is_current = Some(matches!(waited, Some(Ok(()))));
                }
                (Err(RegistryError::Refused(Code::SchemaNotFound, _)), Some(false)) => {
                    return Err((format!("The registry does not answer whether there is a schema {id}."), false));
                }
                (Err(RegistryError::Refused(Code::SchemaNotFound, _)), _) => {
                    return Err((format!("The registry has no schema {id} that this user may read."), true));
                }
                (Err(error), _) => {
                    return Err((format!("Schema {id} cannot be used: {error}"), error != RegistryError::NoMemory));
                }
            }
        }
    }
}
