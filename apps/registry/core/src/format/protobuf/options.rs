//! Prints options and constants as Protobuf text.

use prost_reflect::{DynamicMessage, Kind, MapKey, Value};

use crate::format::error::SchemaError;
use crate::format::limits::{Budget, TOTAL_BYTES};

type Printed<T> = Result<T, SchemaError>;

/// Returns `name = value` for each option. An option without a definition has no name, and is left out.
pub(super) fn list(options: &DynamicMessage) -> Printed<Vec<String>> {
    members(options, true, &mut Budget::new(TOTAL_BYTES))
}

pub(super) fn constant(value: &Value, kind: &Kind) -> Printed<String> {
    single(value, kind, &mut Budget::new(TOTAL_BYTES))
}

fn members(message: &DynamicMessage, is_top: bool, bytes: &mut Budget) -> Printed<Vec<String>> {
    let fields = message.fields().map(|(field, value)| match field.kind() {
        Kind::Message(group) if field.is_group() => (group.name().to_owned(), field.kind(), value),
        kind => (field.name().to_owned(), kind, value),
    });
    let extensions = message.extensions().map(|(extension, value)| {
        let name = match extension.full_name() {
            name if !is_top => format!("[{name}]"),
            name if name.starts_with("confluent.") && name.ends_with("_meta") => format!("({name})"),
            name => format!("(.{name})"),
        };
        (name, extension.kind(), value)
    });
    let mut printed = Vec::new();
    for (name, kind, value) in fields.chain(extensions) {
        for text in repeated(value, &kind, bytes)? {
            bytes.spend(name.len())?;
            printed.push(format!("{name}{} {text}", if is_top { " =" } else { ":" }));
        }
    }
    Ok(printed)
}

fn repeated(value: &Value, kind: &Kind, bytes: &mut Budget) -> Printed<Vec<String>> {
    match (value, kind.as_message().and_then(|entry| entry.get_field(2))) {
        (Value::List(items), _) => items.iter().map(|item| single(item, kind, bytes)).collect(),
        (Value::Map(entries), Some(field)) => {
            let mut entries: Vec<(&MapKey, &Value)> = entries.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            let entry = |(key, value): (&MapKey, &Value)| {
                let key = single(&key.clone().into(), &Kind::String, bytes)?;
                Ok(format!("{{ key: {key}, value: {} }}", single(value, &field.kind(), bytes)?))
            };
            entries.into_iter().map(entry).collect()
        }
        _ => Ok(vec![single(value, kind, bytes)?]),
    }
}

fn single(value: &Value, kind: &Kind, bytes: &mut Budget) -> Printed<String> {
    let text = match value {
        Value::Message(message) => return Ok(format!("{{ {} }}", members(message, false, bytes)?.join(", "))),
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::String(value) => quote(value.as_bytes()),
        Value::Bytes(value) => quote(value),
        Value::EnumNumber(number) => match kind.as_enum().and_then(|enumeration| enumeration.get_value(*number)) {
            Some(known) => known.name().to_owned(),
            None => number.to_string(),
        },
        Value::List(_) | Value::Map(_) => return Err(SchemaError::invalid("a repeated field cannot have a default")),
    };
    bytes.spend(text.len())?;
    Ok(text)
}

pub(super) fn quote(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' | '\\' => text.extend(['\\', letter]),
                '\n' => text.push_str("\\n"),
                _ if letter.is_ascii_control() => text.push_str(&format!("\\{:03o}", u32::from(letter))),
                _ => text.push(letter),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}
