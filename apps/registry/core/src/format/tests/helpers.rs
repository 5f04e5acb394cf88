//! Builds schemas, and checks tables of cases.

use std::sync::Arc;

use crate::format::{Encoder, Format, Schema, SchemaCache, SchemaError, SchemaText};

/// In the tests, JSON has single quotes.
pub(super) fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

/// One of some named texts. It references those whose names it mentions.
struct Named<'a>(&'a [(&'a str, String)], usize);

impl SchemaText for Named<'_> {
    type Error = SchemaError;

    fn key(&self) -> u64 {
        self.1 as u64
    }

    fn text(&self) -> &str {
        &self.0[self.1].1
    }

    fn references(&self) -> Result<Vec<(String, Self)>, SchemaError> {
        let is_mentioned = |name: &str| self.text().contains(&format!("\"{}\"", name.trim_start_matches("x.")));
        let all = self.0.iter().enumerate().filter(|(_, (name, _))| is_mentioned(name));
        Ok(all.map(|(at, (name, _))| ((*name).to_owned(), Self(self.0, at))).collect())
    }
}

pub(super) fn parse(format: Format, text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let all: Vec<_> = references.iter().map(|(name, text)| (*name, quoted(text))).collect();
    let direct = all.iter().enumerate().map(|(at, (name, _))| ((*name).to_owned(), Named(&all, at)));
    Schema::parse(format, &quoted(text), &SchemaCache::default().sources(format, direct.collect())?)
}

/// The payload of JSON in single quotes, or the error.
pub(super) fn encoded(schema: &Arc<Schema>, message: Option<&str>, json: &str) -> Result<Vec<u8>, String> {
    let bytes =
        Encoder::new(Arc::clone(schema), 7, message).and_then(|encoder| encoder.encode(quoted(json).as_bytes()));
    bytes.map(|bytes| bytes.strip_prefix(&[0, 0, 0, 0, 7]).expect("the id").to_vec()).map_err(|error| error.to_string())
}

#[track_caller]
pub(super) fn valid(format: Format, text: &str) -> Schema {
    parse(format, text, &[]).unwrap_or_else(|error| panic!("{text:.300}: {error}"))
}

pub(super) fn violations(reader: &Schema, writer: &Schema) -> String {
    reader.can_read(writer).iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Each row has two schemas, then a part of the violations when the second reads the first, and when the first
/// reads the second. An empty part stands for none.
pub(super) fn check_changes(build: impl Fn(&str) -> Schema, rows: &[(&str, &str, &str, &str)]) {
    let mut wrong = Vec::new();
    for &(old, new, backward, forward) in rows {
        for (reader, writer, expected) in [(new, old, backward), (old, new, forward), (new, new, ""), (old, old, "")] {
            let found = violations(&build(reader), &build(writer));
            if found.is_empty() != expected.is_empty() || !found.contains(&quoted(expected).replace('`', "'")) {
                wrong.push(format!("{reader} reads {writer}: expected [{expected}], found [{found}]"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Each row has a schema and a part of its error.
pub(super) fn check_refusals(format: Format, rows: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (text, expected) in rows {
        let found = parse(format, text, &[]).err().map(|error| error.to_string());
        if !found.as_ref().is_some_and(|found| found.contains(expected)) {
            wrong.push(format!("{text:.300}: expected [{expected}], found {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The JSON in single quotes, or the error.
pub(super) fn decoded(schema: &Schema, payload: &[u8]) -> String {
    schema.decode(payload).map_or_else(|error| error.to_string(), |json| json.replace('"', "'"))
}

pub(super) fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

pub(super) fn zigzag(number: i64) -> Vec<u8> {
    varint(((number << 1) ^ (number >> 63)).cast_unsigned())
}

/// A Protobuf field with a length.
pub(super) fn delimited(number: u64, inside: &[u8]) -> Vec<u8> {
    [&varint(number << 3 | 2), &varint(inside.len() as u64), inside].concat()
}

pub(super) fn joined(count: usize, separator: &str, part: impl Fn(usize) -> String) -> String {
    (0..count).map(part).collect::<Vec<_>>().join(separator)
}
