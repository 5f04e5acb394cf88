//! A field reader for request versions that are too old for the codec. They all use Kafka's non-flexible encoding.

use std::borrow::Cow;

use kafka_protocol::messages::ApiKey;
use millrace_protocol::lengths::MAX_ELEMENTS;
use millrace_types::field::{self, BigEndian};

use super::{WireError, text};

/// A bounds-checked reader of request fields. It returns slices of the request, and copies only strings that are not
/// valid UTF-8.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    fields: field::Reader<'a, BigEndian>,
    api: i16,
    version: i16,
    /// The total element count of all arrays read so far; at most `MAX_ELEMENTS` are allowed per request.
    elements: usize,
}

impl<'a> Reader<'a> {
    /// Reads `body`, the request of `api` at `version` without its header.
    pub(crate) fn new(body: &'a [u8], api: ApiKey, version: i16) -> Self {
        Self { fields: field::Reader::new(body), api: api as i16, version, elements: 0 }
    }

    /// Returns the next `count` bytes.
    ///
    /// # Errors
    /// When fewer than `count` bytes remain.
    pub(crate) fn take(&mut self, count: usize, field: &'static str) -> Result<&'a [u8], WireError> {
        self.fields.take(count, field).map_err(|_| self.truncated(field))
    }

    /// Reads a 32-bit number.
    ///
    /// # Errors
    /// When the request is truncated.
    pub(crate) fn int32(&mut self, field: &'static str) -> Result<i32, WireError> {
        self.fields.get(field).map_err(|_| self.truncated(field))
    }

    /// Reads a 64-bit number.
    ///
    /// # Errors
    /// When the request is truncated.
    pub(crate) fn int64(&mut self, field: &'static str) -> Result<i64, WireError> {
        self.fields.get(field).map_err(|_| self.truncated(field))
    }

    /// Reads the number of elements of an array.
    ///
    /// # Errors
    /// When the count is negative, or the request has more elements than allowed.
    pub(crate) fn count(&mut self, field: &'static str) -> Result<u32, WireError> {
        let count = self.int32(field)?;
        let Ok(count) = u32::try_from(count) else {
            return Err(self.bad_length(field, i64::from(count)));
        };
        self.elements = self.elements.saturating_add(count as usize);
        if self.elements > MAX_ELEMENTS {
            return Err(WireError::TooManyElements { api: self.api, version: self.version });
        }
        Ok(count)
    }

    /// Reads a string that may be null.
    ///
    /// # Errors
    /// When the string is truncated or its length is below -1, the value for null.
    pub(crate) fn nullable_string(&mut self, field: &'static str) -> Result<Option<Cow<'a, str>>, WireError> {
        Ok(self.nullable_string_bytes(field)?.map(text::read))
    }

    /// Reads a string as raw bytes, without decoding it as UTF-8.
    ///
    /// # Errors
    /// As [`Reader::string`].
    pub(crate) fn string_bytes(&mut self, field: &'static str) -> Result<&'a [u8], WireError> {
        self.nullable_string_bytes(field)?.ok_or_else(|| self.bad_length(field, -1))
    }

    fn nullable_string_bytes(&mut self, field: &'static str) -> Result<Option<&'a [u8]>, WireError> {
        let length = self.fields.get::<i16>(field).map_err(|_| self.truncated(field))?;
        if length == -1 {
            return Ok(None);
        }
        let size = usize::try_from(length).map_err(|_| self.bad_length(field, i64::from(length)))?;
        self.take(size, field).map(Some)
    }

    /// Reads a string.
    ///
    /// # Errors
    /// As [`Reader::nullable_string`], and when the string is null.
    pub(crate) fn string(&mut self, field: &'static str) -> Result<Cow<'a, str>, WireError> {
        self.nullable_string(field)?.ok_or_else(|| self.bad_length(field, -1))
    }

    /// Reads a byte field; null becomes empty.
    ///
    /// # Errors
    /// When the field is truncated or its length is below -1, the value for null.
    pub(crate) fn bytes(&mut self, field: &'static str) -> Result<&'a [u8], WireError> {
        let length = match self.int32(field)? {
            -1 => 0,
            length => usize::try_from(length).map_err(|_| self.bad_length(field, i64::from(length)))?,
        };
        self.take(length, field)
    }

    fn truncated(&self, field: &str) -> WireError {
        WireError::Truncated { api: self.api, version: self.version, field: field.to_owned() }
    }

    fn bad_length(&self, field: &'static str, length: i64) -> WireError {
        WireError::BadLength { api: self.api, version: self.version, field: field.to_owned(), length }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(bytes: &[u8]) -> Reader<'_> {
        Reader::new(bytes, ApiKey::OffsetCommit, 1)
    }

    #[test]
    fn fields_are_read_in_turn() {
        let mut fields = reader(b"\x00\x02ab\xff\xff\xff\xff\xff\xff\x00\x00\x00\x01x\x00\x00\x00\x07");
        assert_eq!(fields.string("a"), Ok("ab".into()));
        assert_eq!(fields.nullable_string("b"), Ok(None));
        assert_eq!(fields.bytes("c"), Ok(&b""[..]));
        assert_eq!(fields.bytes("d"), Ok(&b"x"[..]));
        assert_eq!(fields.int32("e"), Ok(7));
        assert!(matches!(fields.int64("f"), Err(WireError::Truncated { field, .. }) if field == "f"));
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        let bad = |outcome: Result<(), WireError>| matches!(outcome, Err(WireError::BadLength { .. }));
        assert!(bad(reader(b"\xff\xff").string("null").map(drop)));
        assert!(bad(reader(b"\xff\xfe").nullable_string("a").map(drop)));
        assert!(bad(reader(b"\xff\xff\xff\xfe").bytes("a").map(drop)));
        assert!(bad(reader(b"\xff\xff\xff\xff").count("a").map(drop)));
        assert!(matches!(reader(b"\x7f\xff\xff\xff").count("a"), Err(WireError::TooManyElements { .. })));
        assert!(matches!(reader(b"\x7f\xff").string("a"), Err(WireError::Truncated { .. })));
        assert_eq!(reader(b"\x00\x02\xffx").string("a"), Ok("\u{fffd}x".into()), "as Java reads it");
    }
}
