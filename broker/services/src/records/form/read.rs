//! Reads a record from the JSON that `millrace consume --json` prints.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use millrace_client::{Header, ProducerRecord};
use millrace_schemas::format::Encoder;
use millrace_types::schema::Part;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::time;

type Fields = Map<String, Value>;

/// The encoders of keys and of values. A part without one is sent as it is.
#[derive(Default)]
pub struct Encoders(pub [Option<Encoder>; 2]);

impl Encoders {
    /// Encodes a key or value that is given as text.
    ///
    /// # Errors
    /// It does not fit its schema.
    pub fn encode(&self, part: Part, text: Bytes) -> Result<Bytes, String> {
        let Some(encoder) = &self.0[part as usize] else { return Ok(text) };
        encoder.encode_text(&text).map(Bytes::from).map_err(|error| format!("{}: {error}", part.name()))
    }

    /// Takes a key or value out of the `fields` of a `line`. With a schema it is any JSON, or a string with its text.
    fn take(&self, part: Part, fields: &mut Fields, line: &[u8]) -> Result<Option<Bytes>, String> {
        let (name, Some(encoder)) = (part.name(), &self.0[part as usize]) else { return bytes(fields, part.name()) };
        if take(fields, &format!("{name}_base64")).is_some() {
            return Err(format!("`{name}_base64` cannot be encoded with a schema; give `{name}`"));
        }
        let Some(value) = take(fields, name) else { return Ok(None) };
        // A tree would round numbers.
        let exact: BTreeMap<String, &RawValue> = serde_json::from_slice(line).map_err(|error| error.to_string())?;
        let encoded = encoder.encode(exact.get(name).map_or("", |json| json.get()).as_bytes());
        let encoded =
            match value.as_str().filter(|text| encoded.is_err() && serde_json::from_str::<&RawValue>(text).is_ok()) {
                Some(text) => encoder.encode(text.as_bytes()),
                None => encoded,
            };
        encoded.map(|bytes| Some(bytes.into())).map_err(|error| format!("{name}: {error}"))
    }
}

/// Timestamps in this range are probably seconds since 1970. Read as milliseconds, they would fall between January 1970
/// and March 1973.
const SECONDS: std::ops::Range<i64> = 100_000_000..100_000_000_000;

/// Fills in `record` from a line of JSON. A partition or timestamp already set in `record` overrides the JSON value.
///
/// # Errors
/// The line is not a JSON object, or a field is unknown or invalid.
pub fn read(line: &[u8], mut record: ProducerRecord, now: i64, encoders: &Encoders) -> Result<ProducerRecord, String> {
    let mut fields: Fields =
        serde_json::from_slice(line).map_err(|error| format!("no JSON object (column {})", error.column()))?;
    (record.key, record.value) =
        (encoders.take(Part::Key, &mut fields, line)?, encoders.take(Part::Value, &mut fields, line)?);
    let partition = take(&mut fields, "partition").map(|value| partition(&value)).transpose()?;
    // Refuse a timestamp that looks like seconds. A line with an `offset` field is exempt: it comes from `consume
    // --json`, which always prints milliseconds.
    if let Some(number) = fields.get("timestamp").and_then(Value::as_i64)
        && SECONDS.contains(&number)
        && !fields.contains_key("offset")
        && record.timestamp.is_none()
    {
        return Err(format!("`timestamp` counts milliseconds, but looks like seconds (write {number}000, or a date)"));
    }
    let timestamp = take(&mut fields, "timestamp").map(|value| timestamp(&value, now)).transpose()?.flatten();
    (record.partition, record.timestamp) = (record.partition.or(partition), record.timestamp.or(timestamp));
    let headers = match take(&mut fields, "headers") {
        None => Vec::new(),
        Some(Value::Array(headers)) => headers.into_iter().map(header).collect::<Result<_, _>>()?,
        Some(_) => return Err("`headers` is not an array".to_owned()),
    };
    record.headers.splice(..0, headers);
    // Ignore these fields: they only say where the record was consumed from, and what its bytes mean.
    let ignored = ["topic", "offset", "key_decoded", "value_decoded", "key_decode_error", "value_decode_error"];
    fields.retain(|name, _| !ignored.contains(&name.as_str()));
    refuse_rest(&fields).map(|()| record)
}

fn take(fields: &mut Fields, name: &str) -> Option<Value> {
    fields.remove(name).filter(|value| !value.is_null())
}

fn refuse_rest(fields: &Fields) -> Result<(), String> {
    fields.keys().next().map_or(Ok(()), |name| Err(format!("unknown field {name:?}")))
}

fn bytes(fields: &mut Fields, name: &str) -> Result<Option<Bytes>, String> {
    let encoded = format!("{name}_base64");
    match (take(fields, name), take(fields, &encoded)) {
        (None, None) => Ok(None),
        (Some(Value::String(text)), None) => Ok(Some(text.into())),
        (Some(_), None) => Err(format!("`{name}` is not a string")),
        (Some(_), Some(_)) => Err(format!("both `{name}` and `{encoded}`")),
        (None, Some(value)) => {
            let decoded = value.as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
            decoded.map(|bytes| Some(bytes.into())).ok_or_else(|| format!("`{encoded}` is not Base64"))
        }
    }
}

fn partition(value: &Value) -> Result<i32, &'static str> {
    value.as_u64().and_then(|number| i32::try_from(number).ok()).ok_or("`partition` is not a partition number")
}

/// Parses the JSON field `timestamp`: a string with a time, or a number. A number is always in milliseconds, so that
/// the output of `consume --json` is read back unchanged. -1 means no timestamp.
fn timestamp(value: &Value, now: i64) -> Result<Option<i64>, String> {
    match (value.as_str(), value.as_i64()) {
        (Some(text), _) => time::parse(text, now).map(Some),
        (_, Some(-1)) => Ok(None),
        (_, Some(milliseconds @ 0..)) => Ok(Some(milliseconds)),
        _ => Err("`timestamp` is neither milliseconds since 1970 nor a string with a time".to_owned()),
    }
}

fn header(value: Value) -> Result<Header, String> {
    let Value::Object(mut fields) = value else { return Err("a header is not an object".to_owned()) };
    let Some(Value::String(key)) = take(&mut fields, "key") else { return Err("a header has no `key`".to_owned()) };
    let value = bytes(&mut fields, "value")?;
    refuse_rest(&fields).map(|()| Header { key: key.into(), value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_document_is_refused_with_the_cause() {
        for (line, cause) in [
            ("[]", "no JSON object"),
            (r#"{"vaule":"a"}"#, "unknown field \"vaule\""),
            (r#"{"value":1}"#, "not a string"),
            (r#"{"key":"a","key_base64":"YQ=="}"#, "both"),
            (r#"{"value_base64":"?"}"#, "not Base64"),
            (r#"{"timestamp":-2}"#, "`timestamp`"),
            (r#"{"partition":-1}"#, "`partition`"),
            (r#"{"headers":[{"value":"a"}]}"#, "no `key`"),
        ] {
            let error = read(line.as_bytes(), ProducerRecord::to("t"), 0, &Default::default()).expect_err(line);
            assert!(error.contains(cause), "{line}: {error}");
        }
    }
}
