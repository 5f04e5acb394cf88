//! Reads and writes a single record of a batch. Reading borrows from the batch instead of copying.

use crate::varint::{FieldError, put_varint, take_length, take_varint, varint_size};

/// Name and value of a record's header. The name is optional because a client can send a null name, although the broker
/// refuses such a record when it validates the produced batch.
pub type HeaderFields<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// A record that borrows the bytes of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RawRecord<'a> {
    /// The record's timestamp, relative to the base timestamp of the batch.
    pub timestamp_delta: i64,
    /// The record's offset, relative to the base offset of the batch.
    pub offset_delta: i32,
    /// The record's key.
    pub key: Option<&'a [u8]>,
    /// The record's value.
    pub value: Option<&'a [u8]>,
    /// The number of headers and the headers, not parsed yet.
    headers: &'a [u8],
}

impl<'a> RawRecord<'a> {
    /// Reads one record and removes it from the start of `records`.
    ///
    /// # Errors
    /// The first field that cannot be read. The headers are not checked.
    #[inline]
    pub fn take(records: &mut &'a [u8]) -> Result<Self, FieldError> {
        let mut record = take_field(records, "record length")?.ok_or(FieldError::Invalid("record length"))?;
        let (_attributes, rest) = record.split_first().ok_or(FieldError::Truncated("record attributes"))?;
        record = rest;
        let timestamp_delta = take_varint(&mut record)?;
        let offset_delta = take_varint(&mut record)?;
        let offset_delta = i32::try_from(offset_delta).map_err(|_| FieldError::Invalid("offset delta"))?;
        let key = take_field(&mut record, "key length")?;
        let value = take_field(&mut record, "value length")?;
        Ok(Self { timestamp_delta, offset_delta, key, value, headers: record })
    }

    /// The headers.
    ///
    /// # Errors
    /// The number of headers is malformed.
    #[inline]
    pub fn headers(&self) -> Result<RawHeaders<'a>, FieldError> {
        let mut rest = self.headers;
        let left = take_length(&mut rest, "header count")?.ok_or(FieldError::Invalid("header count"))?;
        Ok(RawHeaders { rest, left })
    }

    /// Whether the headers are valid for a produced record: each has a name, and no bytes follow them.
    #[inline]
    #[must_use]
    pub fn has_valid_headers(&self) -> bool {
        const NONE: &[u8] = &[0];
        self.headers == NONE || self.are_headers_valid()
    }

    /// Appends the record with another timestamp delta. All other fields stay as they are.
    pub(crate) fn put(&self, out: &mut Vec<u8>, timestamp_delta: i64) {
        let offset_delta = i64::from(self.offset_delta);
        let fields = field_size(self.key) + field_size(self.value) + self.headers.len();
        put_varint(out, signed(1 + varint_size(timestamp_delta) + varint_size(offset_delta) + fields));
        out.push(0);
        put_varint(out, timestamp_delta);
        put_varint(out, offset_delta);
        put_field(out, self.key);
        put_field(out, self.value);
        out.extend_from_slice(self.headers);
    }

    fn are_headers_valid(&self) -> bool {
        let Ok(mut headers) = self.headers() else { return false };
        headers.all(|header| matches!(header, Ok((Some(_), _)))) && headers.rest.is_empty()
    }
}

/// The headers of a record, in their order.
#[derive(Debug, Clone)]
pub struct RawHeaders<'a> {
    rest: &'a [u8],
    left: usize,
}

impl RawHeaders<'_> {
    /// Upper bound for the number of unread headers. Each header takes at least two bytes, so this is the declared
    /// count or half the remaining bytes, whichever is less.
    #[must_use]
    pub fn at_most(&self) -> usize {
        self.left.min(self.rest.len() / 2)
    }
}

impl<'a> Iterator for RawHeaders<'a> {
    type Item = Result<HeaderFields<'a>, FieldError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let name = take_field(&mut self.rest, "header key");
        let header = name.and_then(|name| Ok((name, take_field(&mut self.rest, "header value")?)));
        if header.is_err() {
            self.left = 0;
        }
        Some(header)
    }
}

/// Reads a length-prefixed field from the start of `bytes`. Returns `None` for null.
#[inline(always)]
#[allow(clippy::inline_always, reason = "a call returns its result through memory, several times for each record")]
pub(crate) fn take_field<'a>(bytes: &mut &'a [u8], name: &'static str) -> Result<Option<&'a [u8]>, FieldError> {
    let Some(length) = take_length(bytes, name)? else { return Ok(None) };
    let (field, rest) = bytes.split_at_checked(length).ok_or(FieldError::Truncated(name))?;
    *bytes = rest;
    Ok(Some(field))
}

/// The fields of a record to write.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecordFields<'a, H> {
    /// The key, or none.
    pub key: Option<&'a [u8]>,
    /// The value, or none.
    pub value: Option<&'a [u8]>,
    /// The headers, as name and value.
    pub headers: H,
}

impl<'a, H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone> RecordFields<'a, H> {
    /// Upper bound of the record's size in any batch.
    #[must_use]
    pub fn max_size(&self) -> usize {
        // 21 bytes of overhead: up to 5 for the record length, 5 for the offset delta, 10 for the timestamp delta, and
        // 1 for the attributes.
        21 + self.size()
    }

    /// Size of key, value and headers, with their lengths.
    fn size(&self) -> usize {
        let (count, headers) = self.headers.clone().fold((0, 0), |(count, size), (name, value)| {
            (count + 1, size + field_size(Some(name)) + field_size(value))
        });
        field_size(self.key) + field_size(self.value) + varint_size(count) + headers
    }

    /// Appends the record. Its timestamp and offset are relative to those of the batch.
    pub(crate) fn put(&self, out: &mut Vec<u8>, timestamp_delta: i64, offset_delta: i32) {
        let offset_delta = i64::from(offset_delta);
        let size = 1 + varint_size(timestamp_delta) + varint_size(offset_delta) + self.size();
        out.reserve(size + 5);
        put_varint(out, signed(size));
        out.push(0);
        put_varint(out, timestamp_delta);
        put_varint(out, offset_delta);
        put_field(out, self.key);
        put_field(out, self.value);
        put_varint(out, signed(self.headers.clone().count()));
        for (name, value) in self.headers.clone() {
            put_field(out, Some(name));
            put_field(out, value);
        }
    }
}

fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |field| varint_size(signed(field.len())) + field.len())
}

pub(crate) fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |field| signed(field.len())));
    out.extend_from_slice(field.unwrap_or_default());
}

/// Converts a length to `i64`. The cast is lossless, since no allocation exceeds `isize::MAX` bytes.
const fn signed(length: usize) -> i64 {
    length as i64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type OwnedHeader = (Vec<u8>, Option<Vec<u8>>);

    fn written(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[OwnedHeader],
        timestamp_delta: i64,
        offset_delta: i32,
    ) -> Vec<u8> {
        let headers = headers.iter().map(|(name, value)| (name.as_slice(), value.as_deref()));
        let fields = RecordFields { key, value, headers };
        let mut out = Vec::new();
        fields.put(&mut out, timestamp_delta, offset_delta);
        assert!(out.len() <= fields.max_size());
        out
    }

    #[test]
    fn a_record_follows_the_definition_byte_for_byte() {
        let record = written(Some(b"k"), Some(b"v"), &[(b"h".to_vec(), None)], 0, 0);
        assert_eq!(record, [22, 0, 0, 0, 2, b'k', 2, b'v', 2, 2, b'h', 1]);
    }

    #[test]
    fn an_error_names_the_malformed_field() {
        let take = |bytes: &[u8]| RawRecord::take(&mut &*bytes).map(|_| ());
        assert_eq!(take(&[]), Err(FieldError::Truncated("varint")));
        assert_eq!(take(&[1]), Err(FieldError::Invalid("record length")));
        assert_eq!(take(&[0]), Err(FieldError::Truncated("record attributes")));
        assert_eq!(take(&[4, 0]), Err(FieldError::Truncated("record length")));
        assert_eq!(take(&[14, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x7f]), Err(FieldError::Invalid("offset delta")));
        assert_eq!(take(&[8, 0, 0, 0, 9]), Err(FieldError::Invalid("key length")));
        assert_eq!(take(&[10, 0, 0, 0, 1, 2]), Err(FieldError::Truncated("value length")));
    }

    #[test]
    fn headers_without_a_name_or_with_trailing_bytes_are_invalid() {
        let valid = |headers: &[u8]| {
            let record = RawRecord { timestamp_delta: 0, offset_delta: 0, key: None, value: None, headers };
            record.has_valid_headers()
        };
        assert!(valid(&[0]) && valid(&[2, 2, b'h', 1]) && valid(&[2, 0, 0]));
        for (headers, why) in [
            (&[][..], "no count"),
            (&[1], "a negative count"),
            (&[0, 0], "bytes after the headers"),
            (&[2, 1, 1], "no name"),
            (&[2, 2], "an incomplete header"),
            (&[0xfe, 0xff, 0xff, 0xff, 0x0f], "more headers than bytes"),
        ] {
            assert!(!valid(headers), "{why}");
        }
    }

    proptest! {
        #[test]
        fn a_written_record_is_read_back(
            key: Option<Vec<u8>>, value: Option<Vec<u8>>, headers: Vec<OwnedHeader>, timestamp: i64, offset: i32, tail: Vec<u8>,
        ) {
            let mut bytes = written(key.as_deref(), value.as_deref(), &headers, timestamp, offset);
            bytes.extend_from_slice(&tail);
            let mut rest = bytes.as_slice();
            let record = RawRecord::take(&mut rest).expect("whole");
            prop_assert_eq!(rest, tail.as_slice());
            prop_assert_eq!((record.timestamp_delta, record.offset_delta), (timestamp, offset));
            prop_assert_eq!((record.key, record.value), (key.as_deref(), value.as_deref()));
            prop_assert!(record.has_valid_headers());
            let read: Result<Vec<_>, _> = record.headers().expect("a count").collect();
            let expected: Vec<_> = headers.iter().map(|(name, value)| (Some(name.as_slice()), value.as_deref())).collect();
            prop_assert_eq!(read, Ok(expected));
        }
    }
}
