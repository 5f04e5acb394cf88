//! A parsed schema of any format.

use std::fmt;

use super::error::SchemaError;
use super::limits::{REFERENCES, SCHEMA_BYTES, TOTAL_BYTES};
use super::source::Source;
use super::violation::{Violation, Violations};
use super::{avro, json, json_text, protobuf};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers, `proto2` and `proto3`.
    Protobuf,
    /// JSON Schema, drafts 4 to 2020-12.
    Json,
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 3] = [Self::Avro, Self::Protobuf, Self::Json];

    /// The name in the registry's field `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// Finds a format by its name, in any letter case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A valid schema, with everything that it refers to.
#[derive(Debug)]
pub struct Schema {
    text: String,
    canonical: String,
    model: Model,
}

#[derive(Debug)]
enum Model {
    Avro(avro::Model),
    Protobuf(protobuf::Model),
    Json(json::Model),
}

impl Schema {
    /// Parses a new schema. `references` has all that it refers to, also through others, dependencies first.
    /// A Protobuf schema is text or a `FileDescriptorProto` in base64.
    pub fn parse(format: Format, text: &str, references: &[Source]) -> Result<Self, SchemaError> {
        Self::parse_as(format, text, references, true)
    }

    /// Parses a stored or imported schema. Other registries hold Avro schemas with invalid defaults and names, and
    /// their records must stay readable.
    pub fn parse_lenient(format: Format, text: &str, references: &[Source]) -> Result<Self, SchemaError> {
        Self::parse_as(format, text, references, false)
    }

    fn parse_as(format: Format, text: &str, references: &[Source], strict: bool) -> Result<Self, SchemaError> {
        SCHEMA_BYTES.check(text.len())?;
        REFERENCES.check(references.len())?;
        TOTAL_BYTES.check(text.len() + references.iter().map(|source| source.text.len()).sum::<usize>())?;
        for source in references {
            SCHEMA_BYTES.check(source.text.len()).map_err(|error| error.in_reference(&source.name))?;
        }
        if text.trim().is_empty() {
            return Err(SchemaError::invalid("the schema is empty"));
        }
        if format != Format::Protobuf {
            json_text::check_values(text, references)?;
        }
        match format {
            Format::Avro => {
                let (model, canonical) = avro::parse(text, references, strict)?;
                Ok(Self { text: text.to_owned(), canonical, model: Model::Avro(model) })
            }
            Format::Protobuf => {
                let (model, text, canonical) = protobuf::parse(text, references)?;
                Ok(Self { text, canonical, model: Model::Protobuf(model) })
            }
            Format::Json => {
                let (model, canonical) = json::parse(text, references)?;
                Ok(Self { text: text.to_owned(), canonical, model: Model::Json(model) })
            }
        }
    }

    /// The language of this schema.
    pub fn format(&self) -> Format {
        match self.model {
            Model::Avro(_) => Format::Avro,
            Model::Protobuf(_) => Format::Protobuf,
            Model::Json(_) => Format::Json,
        }
    }

    /// A valid schema that is equal for all spellings of this one. It does not cover the referenced schemas.
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// The schema as it was given, or as Protobuf text if it was given as a descriptor.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The `FileDescriptorProto` of a Protobuf schema, in base64.
    pub fn serialized(&self) -> Option<&str> {
        match &self.model {
            Model::Protobuf(model) => Some(&model.serialized),
            Model::Avro(_) | Model::Json(_) => None,
        }
    }

    /// Lists the reasons why this schema cannot read all data of `writer`. The list is empty if it can.
    pub fn can_read(&self, writer: &Self) -> Vec<Violation> {
        let mut found = Violations::default();
        let finished = match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(reader, writer, &mut found),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                protobuf::compare(&reader.file, &writer.file, &mut found)
            }
            (Model::Json(reader), Model::Json(writer)) => json::compare(reader, writer, &mut found),
            _ => {
                found
                    .add("/", format!("the reader's format is {} and the writer's {}", self.format(), writer.format()));
                Ok(())
            }
        };
        found.extend(finished.err().as_ref().map(Violation::undecided));
        found.0
    }

    /// Decodes a record to JSON. `payload` starts after the magic byte and the schema's id.
    pub fn decode(&self, payload: &[u8]) -> Result<String, SchemaError> {
        match &self.model {
            Model::Avro(model) => avro::decode(model, payload),
            Model::Protobuf(model) => protobuf::decode(&model.file, payload),
            Model::Json(_) => json_text::decode(payload),
        }
    }
}
