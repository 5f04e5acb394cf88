//! Tells the format of a schema's file. Avro and JSON Schema have texts in common, and a doubt is an error.

use std::path::Path;

use millrace_schemas::format::{Format, without_comments};
use serde_json::Value;

/// The types that both formats have.
const COMMON_TYPES: [&str; 4] = ["string", "boolean", "null", "array"];
const JSON_TYPES: [&str; 3] = ["object", "number", "integer"];
const AVRO_TYPES: [&str; 10] = ["record", "error", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"];
/// These keys show a JSON Schema even if its `type` is wrong.
const JSON_MARKS: [&str; 4] = ["$schema", "$id", "$defs", "properties"];
const AVRO_KEYS: [&str; 3] = ["logicalType", "avro.java.string", "connect.version"];
const JSON_KEYS: [&str; 23] = [
    "$schema",
    "$id",
    "$ref",
    "$defs",
    "definitions",
    "properties",
    "oneOf",
    "anyOf",
    "allOf",
    "not",
    "enum",
    "const",
    "required",
    "pattern",
    "format",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "uniqueItems",
    "prefixItems",
    "title",
    "description",
];

pub(super) fn guess(file: &Path, text: &str) -> Result<Format, &'static str> {
    let name = file.to_string_lossy().to_lowercase();
    let endings = [
        (".avsc", Format::Avro),
        (".avro", Format::Avro),
        (".proto", Format::Protobuf),
        (".schema.json", Format::Json),
        (".jsonschema", Format::Json),
    ];
    let by_name = endings.into_iter().find(|(ending, _)| name.ends_with(ending)).map(|(_, format)| format);
    let plain = without_comments(text);
    let by_content = match serde_json::from_str(&plain) {
        Ok(json) => of_json(&json),
        // Either parser of JSON then names the fault.
        Err(_) if plain.trim_start().starts_with(['{', '[', '"']) => {
            let likely = if plain.contains("\"$schema\"") { Format::Json } else { Format::Avro };
            by_name.filter(|it| *it != Format::Protobuf).or(Some(likely))
        }
        Err(_) => Some(Format::Protobuf),
    };
    // Nearly any object is a JSON Schema, so a broken Avro file would pass for one.
    let is_doubtful = (by_content, by_name) == (Some(Format::Json), Some(Format::Avro));
    by_content
        .or(by_name)
        .filter(|_| !is_doubtful)
        .ok_or("the schema could be Avro or JSON Schema; say which with --type")
}

fn of_json(json: &Value) -> Option<Format> {
    let has = |keys: &[&str]| keys.iter().any(|key| json.get(key).is_some());
    let fits_avro = has(&["fields", "symbols", "protocol"]) || has(&AVRO_KEYS);
    let names_draft = json["$schema"].as_str().is_some_and(|url| url.contains("json-schema.org"));
    let has_avro_type = json["type"].as_str().is_some_and(|kind| AVRO_TYPES.contains(&kind));
    match json["type"].as_str() {
        _ if !fits_avro && (names_draft || (has(&JSON_MARKS) && !has_avro_type)) => Some(Format::Json),
        _ if json.is_string() || json.is_array() => Some(Format::Avro),
        None if json["type"].is_object() || has(&["fields", "symbols", "protocol"]) => Some(Format::Avro),
        None => (has(&JSON_KEYS) || has(&["type"]) || json.as_object().is_none_or(|all| all.is_empty()))
            .then_some(Format::Json),
        Some(kind) if JSON_TYPES.iter().any(|name| name.eq_ignore_ascii_case(kind)) => Some(Format::Json),
        Some(kind) if !COMMON_TYPES.contains(&kind) || has(&AVRO_KEYS) => Some(Format::Avro),
        Some(_) if has(&JSON_KEYS) => Some(Format::Json),
        Some("array") => json.get("items").filter(|items| !items.is_array()).and_then(of_json),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_decides_and_then_the_name_and_a_doubt_is_an_error() {
        use Format::{Avro, Json, Protobuf};
        for (name, text, expected) in [
            ("-", "// x\nsyntax = \"proto3\";", Some(Protobuf)),
            ("-", "/* Owned by billing. */ {\"type\": \"record\", \"title\": \"t\"}", Some(Avro)),
            ("a.schema.json", "\"int\"", Some(Avro)),
            ("a.json", r#"{"type": "string", "maxLength": 12}"#, Some(Json)),
            ("a.json", r#"{"type": ["string", "null"]}"#, Some(Json)),
            ("a.json", r#"{"type": "array", "items": {"type": "integer"}}"#, Some(Json)),
            ("a.json", r#"{"type": "array", "items": "string"}"#, Some(Avro)),
            ("a.json", r#"{"type": "string"}"#, None),
            ("A.AVSC", r#"{"type": "string"}"#, Some(Avro)),
            ("a.schema.json", r#"{"type": "string"}"#, Some(Json)),
            ("-", r#"{"$schema": "x", "type": "OBJECT"}"#, Some(Json)),
            ("-", r#"{"$schema": "x", "type": "object",}"#, Some(Json)),
            ("-", r#"{"$schema": "http://json-schema.org/schema", "type": "int"}"#, Some(Json)),
            ("-", r#"{"type": "objet", "properties": {}}"#, Some(Json)),
            ("-", r#"{"type": "Integer"}"#, Some(Json)),
            ("-", r#"{"$schema": "x", "type": "record", "fields": []}"#, Some(Avro)),
            ("-", "true", Some(Json)),
            ("a.json", r#"{"name": "A", "fields": []}"#, Some(Avro)),
            ("a.json", r#"{"schema": "\"string\""}"#, None),
            ("a.avsc", r#"{"type": "integer"}"#, None),
        ] {
            assert_eq!(guess(Path::new(name), text).ok(), expected, "{name}: {text}");
        }
    }
}
