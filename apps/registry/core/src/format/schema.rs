//! A parsed schema of any format.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::error::SchemaError;
use super::identity::{Fingerprint, Identity};
use super::limits::{JSON_VALUES, REFERENCES, SCHEMA_BYTES, TOTAL_BYTES};
use super::violation::{Violation, Violations};
use super::{avro, json, json_text, protobuf};

/// The most words of [`Schema::names`].
const NAMES_MAX: usize = 200;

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

/// The flaws that a schema may have. Other registries hold schemas that are not quite valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// None.
    New,
    /// Those that other registries accept.
    Imported,
    /// All with which records can be decoded.
    Stored,
}

/// A schema that another schema refers to. All its referrers share it.
#[derive(Clone, Debug)]
pub struct Source {
    /// The name of the reference: an Avro type, the path of a Protobuf import, or the URI in a `$ref`.
    pub name: String,
    /// The schema, in the format of its referrer.
    pub schema: Arc<Schema>,
}

/// A parsed schema. It holds no copy of the schemas that it refers to.
#[derive(Debug)]
pub struct Schema {
    text: String,
    references: Vec<Source>,
    /// The JSON values of the text.
    values: usize,
    pub(super) model: Model,
}

#[derive(Debug)]
pub(super) enum Model {
    Avro(Arc<avro::Model>),
    Protobuf(protobuf::Model),
    Json(json::Document),
}

/// Returns `direct` and all that they refer to, each after those that it needs. A name stands for its first schema.
fn flatten(direct: &[Source]) -> Vec<&Source> {
    fn add<'a>(sources: &'a [Source], seen: &mut BTreeSet<&'a str>, all: &mut Vec<&'a Source>) {
        for source in sources {
            if seen.insert(&source.name) {
                add(&source.schema.references, seen, all);
                all.push(source);
            }
        }
    }
    let mut all = Vec::new();
    add(direct, &mut BTreeSet::new(), &mut all);
    all
}

impl Schema {
    /// Parses a new schema with its direct references. A Protobuf schema is text or a `FileDescriptorProto` in base64.
    pub fn parse(format: Format, text: &str, references: &[Source]) -> Result<Self, SchemaError> {
        Self::parse_as(Strictness::New, format, text, references)
    }

    /// Like [`Self::parse`], for a schema that may have flaws.
    pub fn parse_as(
        strictness: Strictness,
        format: Format,
        text: &str,
        references: &[Source],
    ) -> Result<Self, SchemaError> {
        let all = flatten(references);
        SCHEMA_BYTES.check(text.len())?;
        REFERENCES.check(all.len())?;
        TOTAL_BYTES.check(text.len() + all.iter().map(|source| source.schema.text.len()).sum::<usize>())?;
        if text.trim().is_empty() {
            return Err(SchemaError::invalid("the schema is empty"));
        }
        let has_comments = format == Format::Avro && (text.contains("//") || text.contains("/*"));
        let text = if has_comments { json_text::without_comments(text) } else { text.to_owned() };
        let values = if format == Format::Protobuf { 0 } else { millrace_pools::json_values(text.as_bytes()) };
        JSON_VALUES.check(values + all.iter().map(|source| source.schema.values).sum::<usize>())?;
        let model = match format {
            Format::Avro => {
                Model::Avro(Arc::new(avro::parse(&text, &avro_models(&all), strictness == Strictness::New)?))
            }
            Format::Protobuf => {
                Model::Protobuf(protobuf::parse(&text, &protobuf_files(&all), strictness == Strictness::New)?)
            }
            Format::Json => Model::Json(json::Document::parse(&text)?),
        };
        let schema = Self { text, references: references.to_vec(), values, model };
        if let (Model::Json(document), false) = (&schema.model, strictness == Strictness::Stored) {
            schema.link(document)?;
        }
        Ok(schema)
    }

    /// Builds the subschemas of a JSON Schema. Only comparisons and new records need them, so they are not kept.
    pub(super) fn link(&self, document: &json::Document) -> Result<json::Model, SchemaError> {
        let all = flatten(&self.references).into_iter().filter_map(|source| match &source.schema.model {
            Model::Json(document) => Some((source.name.as_str(), document)),
            _ => None,
        });
        json::link(document, &all.collect::<Vec<_>>())
    }

    fn described<'a>(&self, model: &'a protobuf::Model) -> &'a protobuf::Described {
        model.described(&self.text, &protobuf_files(&flatten(&self.references)))
    }

    /// An estimate of the bytes that this schema takes in memory, without its references.
    pub fn memory(&self) -> usize {
        let parts = match &self.model {
            Model::Avro(_) => 120 * self.values,
            Model::Protobuf(model) => 200 * model.file.definitions(),
            Model::Json(_) => 64 * self.values + 640 * self.text.matches('{').count(),
        };
        1024 + 5 * self.text.len() + parts
    }

    /// The same with all references.
    pub(super) fn total_memory(&self) -> usize {
        self.memory() + flatten(&self.references).iter().map(|source| source.schema.memory()).sum::<usize>()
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
        match &self.model {
            Model::Avro(model) => &model.canonical,
            Model::Protobuf(model) => &self.described(model).canonical,
            Model::Json(document) => &document.canonical,
        }
    }

    /// Computes the fingerprints.
    pub fn identity(&self) -> Identity {
        let canonical = Fingerprint::of(self.canonical());
        let [resolved, normal] = match &self.model {
            Model::Avro(model) => [false, true].map(|is_normal| avro::fingerprint(model, is_normal)),
            Model::Protobuf(model) => return self.described(model).identity(),
            Model::Json(_) => [canonical; 2],
        };
        Identity { canonical, resolved, normal }
    }

    /// Some words that each spelling of this schema has, if it has the same references and neither escapes nor base64.
    pub fn names(&self) -> Vec<&str> {
        let all: Box<dyn Iterator<Item = &str>> = match &self.model {
            Model::Avro(model) => Box::new(model.own_names()),
            Model::Protobuf(model) => Box::new(model.file.own_names()),
            Model::Json(document) => Box::new(document.own_names()),
        };
        let is_plain = |name: &&str| name.bytes().all(|letter| letter.is_ascii_alphanumeric() || letter == b'_');
        all.filter(is_plain).take(NAMES_MAX).collect()
    }

    /// The full names of the records that this schema can describe, from which serializers derive subjects.
    pub fn record_names(&self) -> Vec<&str> {
        match &self.model {
            Model::Avro(model) => model.record_names(),
            Model::Protobuf(model) => model.file.messages().map(|message| message.name()).collect(),
            Model::Json(document) => document.title().into_iter().collect(),
        }
    }

    /// The text that a registry stores: the schema as it was given, but Protobuf as text, and Avro without comments.
    pub fn text(&self) -> &str {
        if self.format() == Format::Protobuf && protobuf::is_base64(&self.text) { self.canonical() } else { &self.text }
    }

    /// The `FileDescriptorProto` of a Protobuf schema, in base64.
    pub fn serialized(&self) -> Option<&str> {
        match &self.model {
            Model::Protobuf(model) => self.described(model).serialized.as_deref(),
            Model::Avro(_) | Model::Json(_) => None,
        }
    }

    /// Whether this is a Protobuf schema without [`Self::serialized`].
    pub fn lacks_descriptor(&self) -> bool {
        self.format() == Format::Protobuf && protobuf::uses_meta(&self.text) && self.serialized().is_none()
    }

    /// The text of an Avro schema with each referenced type at the place of its first use.
    pub fn inlined(&self) -> Result<String, SchemaError> {
        match &self.model {
            Model::Avro(model) => avro::inlined(model, &avro_models(&flatten(&self.references))),
            Model::Protobuf(_) | Model::Json(_) => Ok(self.text().to_owned()),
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
            (Model::Json(own), Model::Json(other)) => {
                self.link(own).and_then(|reader| json::compare(&reader, &writer.link(other)?, &mut found))
            }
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

fn avro_models<'a>(sources: &[&'a Source]) -> Vec<&'a Arc<avro::Model>> {
    let model = |source: &&'a Source| if let Model::Avro(model) = &source.schema.model { Some(model) } else { None };
    sources.iter().filter_map(model).collect()
}

fn protobuf_files<'a>(sources: &[&'a Source]) -> Vec<protobuf::Referenced<'a>> {
    let file = |source: &&'a Source| match &source.schema.model {
        Model::Protobuf(model) => Some((source.name.as_str(), &model.file)),
        _ => None,
    };
    sources.iter().filter_map(file).collect()
}
