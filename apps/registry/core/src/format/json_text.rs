//! JSON text within the limits of depth and of values.

use millrace_pools::outside_strings;
use serde_json::Value;
use serde_json::value::RawValue;

use super::error::SchemaError;
use super::limits::{DECODED_BYTES, JSON_DEPTH, Limit};

/// Parses a schema. The objects of the result are sorted by key.
pub(super) fn parse(text: &str) -> Result<Value, SchemaError> {
    check_depth(text.as_bytes(), b"[{", b"]}", JSON_DEPTH)?;
    serde_json::from_str(text).map_err(|error| SchemaError::invalid(format!("the schema is not JSON: {error}")))
}

/// Removes the comments that Avro for Java accepts in a schema. Most other libraries refuse them.
#[must_use]
pub fn without_comments(text: &str) -> String {
    let mut rest = text;
    let mut clean = String::new();
    let mut in_string = false;
    while let Some(first) = rest.chars().next() {
        let comment = match rest.get(..2).filter(|_| !in_string) {
            Some("//") => Some(rest.find(['\r', '\n']).unwrap_or(rest.len())),
            Some("/*") => rest[2..].find("*/").map(|end| end + 4),
            _ => None,
        };
        let letters = if in_string && first == '\\' { 2 } else { 1 };
        let (part, after) =
            rest.split_at(comment.unwrap_or_else(|| rest.chars().take(letters).map(char::len_utf8).sum()));
        // Lines keep their numbers.
        clean.extend(part.chars().filter(|letter| comment.is_none() || *letter == '\n'));
        rest = after;
        in_string ^= first == '"';
    }
    clean
}

/// Returns a record that is JSON as it is, so that its numbers keep all digits.
pub(super) fn decode(payload: &[u8]) -> Result<String, SchemaError> {
    DECODED_BYTES.check(payload.len())?;
    check_depth(payload, b"[{", b"]}", JSON_DEPTH)?;
    let json: &RawValue =
        serde_json::from_slice(payload).map_err(|error| SchemaError::record(format!("it is not JSON: {error}")))?;
    Ok(json.get().to_owned())
}

pub(super) fn is_json(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
}

/// Counts the brackets outside of strings in double quotes.
pub(super) fn check_depth(text: &[u8], opening: &[u8], closing: &[u8], limit: Limit) -> Result<(), SchemaError> {
    let mut depth = 0_usize;
    for byte in outside_strings(text) {
        if opening.contains(byte) {
            depth += 1;
            limit.check(depth)?;
        } else if closing.contains(byte) {
            depth = depth.saturating_sub(1);
        }
    }
    Ok(())
}
