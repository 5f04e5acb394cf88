//! JSON text within the limit of depth.

use serde_json::Value;
use serde_json::value::RawValue;

use super::error::SchemaError;
use super::limits::{DECODED_BYTES, JSON_DEPTH, Limit};

/// Parses a schema. The objects of the result are sorted by key.
pub(super) fn parse(text: &str) -> Result<Value, SchemaError> {
    check_depth(text.as_bytes(), b"[{", b"]}", JSON_DEPTH)?;
    serde_json::from_str(text).map_err(|error| SchemaError::invalid(format!("the schema is not JSON: {error}")))
}

/// Returns a record that is JSON as it is, so that its numbers keep all digits.
pub(super) fn decode(payload: &[u8]) -> Result<String, SchemaError> {
    DECODED_BYTES.check(payload.len())?;
    check_depth(payload, b"[{", b"]}", JSON_DEPTH)?;
    let json: &RawValue =
        serde_json::from_slice(payload).map_err(|error| SchemaError::record(format!("it is not JSON: {error}")))?;
    Ok(json.get().to_owned())
}

/// Counts the brackets outside of strings in double quotes.
pub(super) fn check_depth(text: &[u8], opening: &[u8], closing: &[u8], limit: Limit) -> Result<(), SchemaError> {
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    for byte in text {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            _ if opening.contains(byte) => {
                depth += 1;
                limit.check(depth)?;
            }
            _ if closing.contains(byte) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}
