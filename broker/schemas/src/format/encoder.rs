//! Turns JSON into the keys or values of one schema, in the registry's wire format.

use std::sync::Arc;

use super::datum::Datum;
use super::error::SchemaError;
use super::schema::{Model, Schema};
use super::{avro, json, protobuf};

/// Writes records with one schema. It takes the JSON that [`Schema::decode`] returns.
pub struct Encoder {
    /// The bytes before each payload.
    prefix: Vec<u8>,
    writer: Writer,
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
        Ok(Self { prefix, writer, _schema: schema })
    }

    /// Encodes a JSON value.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, SchemaError> {
        let (datum, mut bytes) = (Datum::parse(json)?, self.prefix.clone());
        match &self.writer {
            Writer::Avro(model) => avro::encode(model, &datum, &mut bytes)?,
            Writer::Protobuf(file, message) => protobuf::encode(file, *message, &datum, &mut bytes)?,
            Writer::Json(validator) => {
                validator.check(json)?;
                bytes.extend(json.trim_ascii());
            }
        }
        Ok(bytes)
    }

    /// Encodes text as a person types it: JSON, or else a string without its quotes.
    pub fn encode_text(&self, text: &[u8]) -> Result<Vec<u8>, SchemaError> {
        self.encode(text).or_else(|error| {
            // A number that the schema refuses is a word only where no number fits, as in the key of a string.
            let has_other_type = matches!(&error, SchemaError::Field { cause, .. } if cause.starts_with("expected"));
            let is_word = |text: &&str| match Datum::parse(text.as_bytes()) {
                Ok(Datum::Number(_) | Datum::Boolean(_)) => has_other_type && self.encode(b"1").is_err(),
                Ok(_) => false,
                Err(_) => !text.contains(['{', '}', '[', ']', '"']),
            };
            let quoted = str::from_utf8(text).ok().filter(is_word).and_then(|text| serde_json::to_vec(text).ok());
            quoted.and_then(|json| self.encode(&json).ok()).ok_or(error)
        })
    }
}
