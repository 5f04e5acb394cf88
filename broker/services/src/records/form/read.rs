//! Reads a record from the JSON that `millrace consume --json` prints.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use millrace_client::{Header, ProducerRecord};
use millrace_types::schema::Part;
use serde_json::value::RawValue;

use crate::input::{Members, compact};
use crate::schemas::Encode;
use crate::time::{self, SECONDS};

/// The values stay text, since a tree would round numbers and sort names.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// The encoders of keys and of values. A part without one is sent as it is.
#[derive(Default)]
pub struct Encoders(pub [Option<Box<dyn Encode>>; 2]);

impl Encoders {
    /// Encodes a key or value that is given as text.
    ///
    /// # Errors
    /// It does not fit its schema.
    pub fn encode(&self, part: Part, text: Bytes) -> Result<Bytes, String> {
        let Some(encoder) = &self.0[part as usize] else { return Ok(text) };
        encoder.encode_text(&text).map(Bytes::from).map_err(|error| format!("{}: {error}", part.name()))
    }

    /// Removes the headers that name a schema of an encoded part. Readers would prefer them to the id in its bytes.
    pub fn drop_schema_headers(&self, headers: &mut Vec<Header>) {
        for part in Part::BOTH.into_iter().filter(|part| self.0[*part as usize].is_some()) {
            headers.retain(|header| *header.key != *part.header());
        }
    }

    /// Takes a key or value out of `fields`. With a schema it is any JSON, or a string with its text.
    fn take(&self, part: Part, fields: &mut Fields<'_>) -> Result<Option<Bytes>, String> {
        let (name, Some(encoder)) = (part.name(), &self.0[part as usize]) else { return bytes(fields, part.name()) };
        if take(fields, &format!("{name}_base64")).is_some() {
            return Err(format!("`{name}_base64` cannot be encoded with a schema; give `{name}`"));
        }
        let Some(value) = take(fields, name) else { return Ok(None) };
        encoder.encode_member(value.get()).map(|bytes| Some(bytes.into())).map_err(|error| format!("{name}: {error}"))
    }
}

/// Fills in `record` from a line of JSON. A partition or timestamp already set in `record` overrides the JSON value.
///
/// # Errors
/// The line is not a JSON object, or a field is unknown or invalid.
pub fn read(line: &[u8], mut record: ProducerRecord, now: i64, encoders: &Encoders) -> Result<ProducerRecord, String> {
    let all: Members<&RawValue> =
        serde_json::from_slice(line).map_err(|error| format!("no JSON object (column {})", error.column()))?;
    let mut fields = all.unique()?;
    record.key = encoders.take(Part::Key, &mut fields)?;
    record.value = encoders.take(Part::Value, &mut fields)?;
    let partition = take(&mut fields, "partition").map(partition).transpose()?;
    // Refuse a timestamp that looks like seconds. A line with an `offset` field is exempt: it comes from `consume
    // --json`, which always prints milliseconds.
    if let Some(number) = fields.get("timestamp").and_then(|json| json.get().parse::<i64>().ok())
        && SECONDS.contains(&number)
        && !fields.contains_key("offset")
        && record.timestamp.is_none()
    {
        return Err(format!("`timestamp` counts milliseconds, but looks like seconds (write {number}000, or a date)"));
    }
    let timestamp = take(&mut fields, "timestamp").map(|value| timestamp(value, now)).transpose()?.flatten();
    record.partition = record.partition.or(partition);
    record.timestamp = record.timestamp.or(timestamp);
    let headers = take(&mut fields, "headers").map(headers).transpose()?.unwrap_or_default();
    record.headers.splice(..0, headers);
    encoders.drop_schema_headers(&mut record.headers);
    // Ignore these fields: they only say where the record was consumed from, and what its bytes mean.
    let ignored = ["topic", "offset", "key_decoded", "value_decoded", "key_decode_error", "value_decode_error"];
    fields.retain(|name, _| !ignored.contains(&name.as_str()));
    refuse_rest(&fields).map(|()| record)
}

fn take<'a>(fields: &mut Fields<'a>, name: &str) -> Option<&'a RawValue> {
    fields.remove(name).filter(|value| value.get() != "null")
}

fn refuse_rest(fields: &Fields<'_>) -> Result<(), String> {
    fields.keys().next().map_or(Ok(()), |name| Err(format!("unknown field {name:?}")))
}

fn bytes(fields: &mut Fields<'_>, name: &str) -> Result<Option<Bytes>, String> {
    let encoded = format!("{name}_base64");
    match (take(fields, name), take(fields, &encoded)) {
        (None, None) => Ok(None),
        (Some(value), None) => content(name, value).map(Some),
        (Some(_), Some(_)) => Err(format!("both `{name}` and `{encoded}`")),
        (None, Some(value)) => {
            let decoded = text(value).and_then(|text| BASE64_STANDARD.decode(text).ok());
            decoded.map(|bytes| Some(bytes.into())).ok_or_else(|| format!("`{encoded}` is not Base64"))
        }
    }
}

fn partition(value: &RawValue) -> Result<i32, &'static str> {
    value.get().parse::<i32>().ok().filter(|number| *number >= 0).ok_or("`partition` is not a partition number")
}

/// Parses the JSON field `timestamp`: a string with a time, or a number. A number is always in milliseconds, so that
/// the output of `consume --json` is read back unchanged. -1 means no timestamp.
fn timestamp(value: &RawValue, now: i64) -> Result<Option<i64>, String> {
    match (text(value), value.get().parse::<i64>().ok()) {
        (Some(text), _) => time::parse(&text, now).map(Some),
        (_, Some(-1)) => Ok(None),
        (_, Some(milliseconds @ 0..)) => Ok(Some(milliseconds)),
        _ => Err("`timestamp` is neither milliseconds since 1970 nor a string with a time".to_owned()),
    }
}

/// Reads an array of headers, or a map from their names to their values.
fn headers(json: &RawValue) -> Result<Vec<Header>, String> {
    if let Ok(all) = serde_json::from_str::<Vec<&RawValue>>(json.get()) {
        return all.into_iter().map(header).collect();
    }
    let Members(all) = members(json).ok_or("`headers` is neither an array nor an object")?;
    let has = |wanted: &str| all.iter().any(|(name, _)| name == wanted);
    if has("key") && (has("value") || has("value_base64")) {
        return Err("`headers` with `key` and `value` could be one header or two; write an array".to_owned());
    }
    let named = |(key, value): (String, &RawValue)| -> Result<Header, String> {
        let value = (value.get() != "null").then(|| content(&key, value)).transpose()?;
        Ok(Header { key: key.into(), value })
    };
    all.into_iter().map(named).collect()
}

fn header(json: &RawValue) -> Result<Header, String> {
    let mut fields = members(json).ok_or("a header is not an object")?.unique()?;
    let key = take(&mut fields, "key").and_then(text).ok_or("a header has no `key`")?;
    let value = bytes(&mut fields, "value")?;
    refuse_rest(&fields).map(|()| Header { key: key.into(), value })
}

/// Returns the text of a string, and any other value as JSON.
fn content(name: &str, json: &RawValue) -> Result<Bytes, String> {
    if json.get().starts_with('"') {
        return text(json).map(Bytes::from).ok_or_else(|| format!("`{name}` is not valid Unicode"));
    }
    Ok(compact(json.get()).into())
}

fn text(json: &RawValue) -> Option<String> {
    serde_json::from_str(json.get()).ok()
}

fn members(json: &RawValue) -> Option<Members<&RawValue>> {
    serde_json::from_str(json.get()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_values_and_maps_of_headers_keep_their_digits_and_their_order() {
        let line = br#"{"key": 7, "value": {"z": 1.10, "a": "b c"}, "headers": {"z": 1, "a": "b", "n": null}}"#;
        let record = read(line, ProducerRecord::to("t"), 0, &Encoders::default()).unwrap();
        assert_eq!(record.key.unwrap(), "7");
        assert_eq!(record.value.unwrap(), r#"{"z":1.10,"a":"b c"}"#);
        let found: Vec<_> = record.headers.iter().map(|it| (&*it.key, it.value.as_deref())).collect();
        assert_eq!(found, [("z", Some(&b"1"[..])), ("a", Some(&b"b"[..])), ("n", None)]);
    }

    #[test]
    fn an_invalid_document_is_refused_with_the_cause() {
        for (line, cause) in [
            ("[]", "no JSON object"),
            (r#"{"vaule":"a"}"#, "unknown field \"vaule\""),
            (r#"{"value":1,"value":2}"#, "twice"),
            (r#"{"headers":{"key":"a","value":"b"}}"#, "one header or two"),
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
