//! Writes a record as the JSON that `millrace consume --json` prints.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millrace_client::{ConsumerRecord, Header};
use serde_json::{Map, Value, json};

/// Returns the record as a JSON object.
#[must_use]
pub fn document(record: &ConsumerRecord) -> Value {
    let header = |header: &Header| {
        let mut document = Map::from_iter([("key".to_owned(), json!(&*header.key))]);
        put(&mut document, "value", header.value.as_deref());
        Value::Object(document)
    };
    let mut document = Map::new();
    document.insert("topic".to_owned(), json!(&*record.topic));
    document.insert("partition".to_owned(), record.partition.into());
    document.insert("offset".to_owned(), record.offset.into());
    document.insert("timestamp".to_owned(), record.timestamp.into());
    put(&mut document, "key", record.key.as_deref());
    put(&mut document, "value", record.value.as_deref());
    document.insert("headers".to_owned(), record.headers.iter().map(header).collect());
    Value::Object(document)
}

/// Returns a key of a store as a JSON object. Only a lock has a `token`.
pub(crate) fn key_document(key: Option<&[u8]>, value: Option<&[u8]>, revision: i64, token: Option<i64>) -> Value {
    let mut document = Map::from_iter([("revision".to_owned(), revision.into())]);
    put(&mut document, "key", key);
    put(&mut document, "value", value);
    document.extend(token.map(|token| ("token".to_owned(), token.into())));
    Value::Object(document)
}

/// Adds `bytes` to a JSON document. Valid UTF-8 goes into the field `name` as text. Anything else is Base64-encoded and
/// goes into the field `<name>_base64`.
pub fn put(document: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    let (name, value) = match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => (name.to_owned(), Value::Null),
        Some(Ok(text)) => (name.to_owned(), text.into()),
        Some(Err(bytes)) => (format!("{name}_base64"), BASE64_STANDARD.encode(bytes).into()),
    };
    document.insert(name, value);
}
