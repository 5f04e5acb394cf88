//! Turns JSON into the keys or values of one schema, in the registry's wire format.
//!
//! The JSON for a new Avro record may omit a field that has a default, but must not have an unknown field. A JSON
//! Schema is checked only when Millrace encodes a new record, not when it decodes a stored one. A `pattern` with a
//! lookaround or a Unicode class cannot be checked, so Millrace refuses a new record to which such a pattern applies.

use std::sync::Arc;

use super::datum::Datum;
use super::error::SchemaError;
use super::json_text::is_json;
use super::schema::{Model, Schema};
use super::{avro, json, protobuf};

/// Writes records with one schema. It takes the JSON that [`Schema::decode`] returns.
pub struct Encoder {
    /// The bytes before each payload.
    prefix: Vec<u8>,
    writer: Writer,
    is_avro_json: bool,
    /// Keeps the schema in its library's count.
    _schema: Arc<Schema>,
}

enum Writer {
    Avro(Arc<avro::Model>),
    /// The file, and the message in it.
    Protobuf(Arc<protobuf::File>, usize),
    Json(json::Validator),
}

impl Encoder {
    /// Prepares for the schema `id`. `message` names a message of a Protobuf schema, which is its first by default.
    pub fn new(schema: Arc<Schema>, id: i32, message: Option<&str>) -> Result<Self, SchemaError> {
        let mut prefix = [&[0][..], &id.to_be_bytes()].concat();
        let writer = match &schema.model {
            Model::Protobuf(model) => {
                Writer::Protobuf(Arc::clone(&model.file), protobuf::choose(&model.file, message, &mut prefix)?)
            }
            _ if message.is_some() => {
                return Err(SchemaError::invalid(format!(
                    "only Protobuf has messages, and this is {}",
                    schema.format()
                )));
            }
            Model::Avro(model) => Writer::Avro(Arc::clone(model)),
            Model::Json(document) => Writer::Json(json::Validator::new(schema.link(document)?)),
        };
        Ok(Self { prefix, writer, is_avro_json: false, _schema: schema })
    }

    /// With `true`, Avro's `bytes` and `fixed` have one character for each byte, as in Avro's own JSON encoding.
    /// The input cannot tell, since a word such as "test" is also base64.
    #[must_use]
    pub fn with_avro_json(self, is_avro_json: bool) -> Self {
        Self { is_avro_json, ..self }
    }

    /// Encodes a JSON value.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, SchemaError> {
        let datum = Datum::parse(json)?;
        let mut bytes = self.prefix.clone();
        match &self.writer {
            Writer::Avro(model) => avro::encode(model, &datum, self.is_avro_json, &mut bytes)?,
            Writer::Protobuf(file, message) => protobuf::encode(file, *message, &datum, &mut bytes)?,
            Writer::Json(validator) => {
                validator.check(json)?;
                bytes.extend(json.trim_ascii());
            }
        }
        Ok(bytes)
    }

    /// Encodes a member of a JSON document: the value itself, or a string with the value's text.
    pub fn encode_member(&self, json: &str) -> Result<Vec<u8>, SchemaError> {
        match serde_json::from_str::<String>(json) {
            Ok(text) if self.expects_json(&text) => self.encode(text.as_bytes()),
            Ok(text) if is_json(&text) => self.encode(json.as_bytes()).or_else(|_| self.encode(text.as_bytes())),
            _ => self.encode(json.as_bytes()),
        }
    }

    fn expects_json(&self, text: &str) -> bool {
        matches!(&self.writer, Writer::Json(validator) if validator.expects_json(text))
    }

    /// Encodes text as a person types it: JSON, or else a string without its quotes.
    pub fn encode_text(&self, text: &[u8]) -> Result<Vec<u8>, SchemaError> {
        self.encode(text).or_else(|error| {
            // A number that the schema refuses is a word only where no number fits, as in the key of a string.
            let has_other_type = matches!(&error, SchemaError::Field { cause, .. } if cause.starts_with("expected"));
            let is_word = |text: &&str| match Datum::parse(text.as_bytes()) {
                _ if self.expects_json(text) => false,
                Ok(Datum::Number(_) | Datum::Boolean(_)) => has_other_type && self.encode(b"1").is_err(),
                Ok(_) => false,
                Err(_) => !text.contains(['{', '}', '[', ']', '"']),
            };
            let quoted = str::from_utf8(text).ok().filter(is_word).and_then(|text| serde_json::to_vec(text).ok());
            quoted.and_then(|json| self.encode(&json).ok()).ok_or(error)
        })
    }
}
