//! Encodes and decodes keys and values with schemas. The application of the registry supplies those.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_client::ConsumerRecord;
use millrace_types::schema::{Framed, Part, SchemaId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

/// A schema as one part of a topic's records names it. The key and the value may have different contexts.
pub type Name = (Part, SchemaId);

/// A parsed schema.
pub trait Decode: Debug + Send + Sync {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    fn format(&self) -> &'static str;

    /// Returns the JSON of a key or value, without the bytes that name its schema.
    fn decode(&self, payload: &[u8]) -> Result<String, String>;
}

/// Writes keys or values with one schema.
pub trait Encode: Send {
    /// Encodes text as a person types it: JSON, or else a string without its quotes.
    fn encode_text(&self, text: &[u8]) -> Result<Vec<u8>, String>;

    /// Encodes a member of a JSON document: the value itself, or a string with the value's text.
    fn encode_member(&self, json: &str) -> Result<Vec<u8>, String>;
}

/// A schema with its id.
pub type Found = (i32, Arc<dyn Decode>);

/// The reason why a schema is missing, and whether a later attempt would fail too.
pub type NotFound = (String, bool);

/// Finds the schemas of one topic's records, for one user.
pub trait SchemaFinder {
    /// Looks one schema up.
    fn find(&mut self, name: Name) -> LocalBoxFuture<'_, Result<Found, NotFound>>;
}

/// A schema of the registry. `{}` is the latest version of the topic's subject.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SchemaChoice {
    /// Another subject than that of the topic's strategy, which is `TOPIC-key` or `TOPIC-value` by default.
    pub subject: Option<String>,
    /// Another version than the latest.
    pub version: Option<i32>,
    /// An id, in place of a subject and a version.
    pub id: Option<i32>,
    /// The message of a Protobuf schema, if it is not the first one.
    pub message: Option<String>,
    /// Whether Avro's `bytes` and `fixed` have one character for each byte, as in Avro's JSON encoding, and not base64.
    #[serde(default)]
    pub avro_json: bool,
}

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
    pub schemas: BTreeMap<Name, Found>,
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
        let decoded = json.map(|json| Decoded { schema_id: *schema_id, format: schema.format(), json });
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

/// Builds the decoders of one request.
pub(crate) struct Lookup<'a>(pub(crate) Option<Box<dyn SchemaFinder + 'a>>);

impl Lookup<'_> {
    /// Whether there can be any schema.
    pub(crate) const fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Looks the first of `names` up. Also returns whether it is certain that the caller cannot get the failed ones.
    pub(crate) async fn find(&mut self, names: impl IntoIterator<Item = Name>) -> (Decoder, bool) {
        let Some(finder) = &mut self.0 else { return (Decoder::default(), true) };
        let otherwise =
            Some(format!("One answer decodes with at most {} schemas; read fewer records.", Decoder::IDS_MAX));
        let mut found = Decoder { otherwise, ..Decoder::default() };
        let mut is_certain = true;
        let mut seen = BTreeSet::new();
        for name in names.into_iter().filter(|name| seen.insert(*name)).take(Decoder::IDS_MAX) {
            match finder.find(name).await {
                Ok(schema) => _ = found.schemas.insert(name, schema),
                Err((reason, is_final)) => {
                    found.failures.insert(name, reason);
                    is_certain &= is_final;
                }
            }
        }
        (found, is_certain)
    }
}
