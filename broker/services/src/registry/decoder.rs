//! Decodes keys and values that begin with the id of their schema.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::ConsumerRecord;
use millrace_schemas::format::Schema;
use millrace_schemas::registry::{self, Id};
use serde::Serialize;
use serde_json::{Value, json};

use super::follow::catch_up;
use super::log::Log;
use super::query::{self, access};
use super::worker::Worker;
use crate::caller::Caller;

/// How long records wait for a schema that this broker does not know yet. They are shown without it afterwards.
const PATIENCE: Duration = Duration::from_secs(1);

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

/// Parsed schemas by id.
#[derive(Debug, Clone, Default)]
pub struct Decoder(pub BTreeMap<Id, Arc<Schema>>);

impl Decoder {
    /// The most schemas of one decoder in a broker.
    pub(crate) const IDS_MAX: usize = 100;

    /// Returns `None` unless `bytes` name one of the schemas, and match it.
    #[must_use]
    pub fn decode(&self, bytes: &[u8]) -> Option<Decoded> {
        let (schema_id, payload) = registry::schema_id(bytes)?;
        let schema = self.0.get(&schema_id)?;
        Some(Decoded { schema_id, format: schema.format().name(), json: schema.decode(payload).ok()? })
    }
}

/// Adds `key_decoded` and `value_decoded` to the JSON object of `record`, for the parts that `decode` can read.
pub fn add_decoded(document: &mut Value, record: &ConsumerRecord, decode: &mut dyn FnMut(&[u8]) -> Option<Decoded>) {
    for (name, part) in [("key_decoded", &record.key), ("value_decoded", &record.value)] {
        if let Some(decoded) = part.as_deref().and_then(&mut *decode) {
            document[name] = json!(decoded);
        }
    }
}

/// Returns the id that a key or value names, if it has the form for that.
#[must_use]
pub fn schema_id(bytes: &[u8]) -> Option<Id> {
    registry::schema_id(bytes).map(|(id, _)| id).filter(|id| *id > 0)
}

/// Finds the schemas of records that were written before its creation, so it waits for the registry's log only once.
pub(crate) struct Lookup<'a> {
    caller: &'a Caller,
    /// `None` while the registry is off, or has never had a schema.
    worker: Option<Worker<'a>>,
    /// Whether that wait has succeeded.
    is_current: Option<bool>,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(caller: &'a Caller) -> Self {
        Self { caller, worker: query::worker(caller).ok().filter(|_| Log::exists(caller)), is_current: None }
    }

    /// Whether there can be any schema.
    pub(crate) const fn is_on(&self) -> bool {
        self.worker.is_some()
    }

    /// Returns those of the schemas `ids` that the caller may read, and whether it is certain that there are no more.
    pub(crate) async fn find(&mut self, ids: BTreeSet<Id>) -> (Decoder, bool) {
        let (caller, ids) = (self.caller, ids.into_iter().take(Decoder::IDS_MAX).collect::<Vec<Id>>());
        let Some(worker) = self.worker.filter(|_| !ids.is_empty()) else { return (Decoder::default(), true) };
        loop {
            let (wanted, access) = (ids.clone(), access(caller));
            let found = worker.run(move |registry| {
                Decoder(wanted.into_iter().filter_map(|id| Some((id, registry.schema(id, &access).ok()?))).collect())
            });
            let Ok(known) = found.await else { return (Decoder::default(), false) };
            if let Some(is_certain) = if known.0.len() == ids.len() { Some(true) } else { self.is_current } {
                return (known, is_certain);
            }
            self.is_current =
                Some(matches!(caller.host.within(PATIENCE, catch_up(caller, worker)).await, Some(Ok(()))));
        }
    }
}
