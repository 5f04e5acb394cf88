//! The JSON text of a decoded record, within a limit of size, and the integers of an encoded one.
//!
//! Millrace decodes stored records to JSON for display, and encodes JSON into a *new record* when a user produces one.
//! Each item has the decoded form of a value, and the further forms that are accepted as input:
//!
//! - Integer: a number with all digits, also of 64 bits. Also accepted: `1.0` or `1e3`; in Protobuf a string.
//! - Decimal: a string, such as `"-1.50"`. Also accepted: a number. It is never rounded.
//! - Date, time, timestamp: a string in ISO 8601, for any year. An Avro time outside of a day stays a number. Also
//!   accepted: an offset in place of `Z`; Avro's number, or Protobuf's object.
//! - Bytes: a string in base64. Also accepted: the alphabet for URLs. With `--avro-json`, Avro takes one character for
//!   each byte instead.
//! - NaN and infinities: `"NaN"`, `"Infinity"`, `"-Infinity"`.
//! - Avro union: the value inside. If two branches have the same kind of JSON value, each but null is
//!   `{"BRANCH": value}`. Also accepted: both forms, unless an object fits two branches.
//! - Protobuf wrapper, `Struct` or `Value`: the value inside.
//! - Protobuf `FieldMask`: `{"paths": ["a_b", "c"]}`. Also accepted: `"aB,c"`.
//! - Protobuf `Any`: `type_url`, and `value` in base64. Also accepted: `@type` beside the fields, for a message of the
//!   schema or its imports, or a common well-known one.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::error::SchemaError;
use super::limits::{Budget, DECODED_BYTES, Limit};

pub(super) type Written = Result<(), SchemaError>;

pub(super) struct Output {
    text: String,
    budget: Budget,
}

impl Output {
    /// The limit grows with the record, so that a search through many small hostile records stays cheap.
    pub(super) fn for_record(payload: &[u8]) -> Self {
        let bytes = payload.len().saturating_mul(256).saturating_add(256 << 10).min(DECODED_BYTES.0);
        Self { text: String::new(), budget: Budget::new(Limit(bytes, DECODED_BYTES.1)) }
    }

    pub(super) fn finish(self) -> String {
        self.text
    }

    pub(super) const fn position(&self) -> usize {
        self.text.len()
    }

    /// The kind of the JSON value that begins at `start`.
    pub(super) fn kind_at(&self, start: usize) -> &'static str {
        match self.text.as_bytes().get(start) {
            Some(b'n') => "null",
            Some(b't' | b'f') => "boolean",
            Some(b'"') => "string",
            Some(b'[') => "array",
            Some(b'{') => "object",
            _ => "number",
        }
    }

    /// Makes the value that begins at `start` the only member of an object.
    pub(super) fn wrap(&mut self, start: usize, key: &str) -> Written {
        let opening = format!("{{{}:", serde_json::Value::from(key));
        self.budget.spend(opening.len())?;
        self.text.insert_str(start, &opening);
        self.raw("}")
    }

    /// Counts work that writes nothing against the same limit.
    pub(super) fn charge(&mut self, bytes: usize) -> Written {
        self.budget.spend(bytes)
    }

    pub(super) fn raw(&mut self, json: &str) -> Written {
        self.budget.spend(json.len())?;
        self.text.push_str(json);
        Ok(())
    }

    /// Starts an item of an array.
    pub(super) fn item(&mut self) -> Written {
        if self.text.ends_with(['[', '{']) { Ok(()) } else { self.raw(",") }
    }

    /// Starts a member of an object.
    pub(super) fn key(&mut self, key: &str) -> Written {
        self.item()?;
        self.string(key)?;
        self.raw(":")
    }

    pub(super) fn string(&mut self, text: &str) -> Written {
        DECODED_BYTES.check(text.len())?;
        self.raw(&serde_json::to_string(text).unwrap_or_default())
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) -> Written {
        DECODED_BYTES.check(bytes.len())?;
        self.string(&STANDARD.encode(bytes))
    }

    /// Writes an integer or a boolean.
    pub(super) fn plain(&mut self, value: impl Display) -> Written {
        self.raw(&value.to_string())
    }

    /// JSON has no numbers that are not finite, so these become strings, as in Protobuf's mapping.
    pub(super) fn float<F: Into<f64> + serde::Serialize + Copy>(&mut self, value: F) -> Written {
        match value.into() {
            f64::INFINITY => self.string("Infinity"),
            f64::NEG_INFINITY => self.string("-Infinity"),
            wide if wide.is_nan() => self.string("NaN"),
            _ => self.raw(&serde_json::to_string(&value).unwrap_or_default()),
        }
    }
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, SchemaError> {
    str::from_utf8(bytes).map_err(|_| SchemaError::record("a string is not UTF-8"))
}

/// Appends an integer of variable length.
pub(super) fn put_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

pub(super) const fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}
