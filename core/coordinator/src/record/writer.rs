//! Writes the fields of a record in Kafka's encoding.

use bytes::{BufMut, Bytes};
use millrace_types::field::{self, BigEndian};

/// The maximum string length in Kafka's non-flexible encoding.
pub(crate) const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// A record that is being written.
#[derive(Debug)]
pub(crate) struct Writer {
    buffer: Vec<u8>,
    /// Whether lengths are varints and fields may be tagged (KIP-482).
    flexible: bool,
}

impl Writer {
    /// Begins a record with `version`.
    pub(crate) fn new(version: i16, capacity: usize) -> Self {
        let mut buffer = Vec::with_capacity(capacity);
        buffer.put_i16(version);
        Self { buffer, flexible: false }
    }

    /// Switches to the flexible encoding for the remaining fields.
    pub(crate) fn set_flexible(&mut self) {
        self.flexible = true;
    }

    pub(crate) fn finish(self) -> Bytes {
        self.buffer.into()
    }

    pub(crate) fn int8(&mut self, value: i8) {
        self.buffer.put_i8(value);
    }

    pub(crate) fn int16(&mut self, value: i16) {
        self.buffer.put_i16(value);
    }

    pub(crate) fn int32(&mut self, value: i32) {
        self.buffer.put_i32(value);
    }

    pub(crate) fn int64(&mut self, value: i64) {
        self.buffer.put_i64(value);
    }

    /// Writes a string of at most [`MAX_STRING_BYTES`]. Requests with longer strings are refused earlier. If one gets
    /// here anyway, a release build truncates it to keep the record readable.
    pub(crate) fn string(&mut self, value: &str) {
        debug_assert!(value.len() <= MAX_STRING_BYTES, "the shard refuses requests with longer strings");
        let value = &value[..value.floor_char_boundary(MAX_STRING_BYTES)];
        if self.flexible {
            self.count(value.len());
        } else {
            self.buffer.put_i16(i16::try_from(value.len()).unwrap_or(i16::MAX));
        }
        self.buffer.put_slice(value.as_bytes());
    }

    pub(crate) fn nullable_string(&mut self, value: Option<&str>) {
        match value {
            Some(value) => self.string(value),
            None if self.flexible => self.varint(0),
            None => self.buffer.put_i16(-1),
        }
    }

    /// Writes a byte field with its length. The length always fits, because a record that is too large
    /// for a batch is refused earlier.
    pub(crate) fn bytes(&mut self, value: &[u8]) {
        self.count(value.len());
        self.buffer.put_slice(value);
    }

    pub(crate) fn count(&mut self, count: usize) {
        if self.flexible {
            self.varint(count as u64 + 1);
        } else {
            self.buffer.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
        }
    }

    /// Writes the tagged fields that end a struct in the flexible encoding. The tags must be in ascending order.
    pub(crate) fn tagged(&mut self, fields: &[(u32, &[u8])]) {
        self.varint(fields.len() as u64);
        for (tag, bytes) in fields {
            self.varint(u64::from(*tag));
            self.varint(bytes.len() as u64);
            self.buffer.put_slice(bytes);
        }
    }

    /// Ends a struct without tagged fields.
    pub(crate) fn no_tags(&mut self) {
        self.tagged(&[]);
    }

    /// Ends a struct with one tagged field, which has tag 0 and is written by `write`.
    pub(crate) fn first_tag(&mut self, write: impl FnOnce(&mut Self)) {
        self.tagged(&[(0, &Self::field(write))]);
    }

    /// Ends a struct with the tagged field 0, and with 1 and 2 if there is a `second` and a `third`.
    pub(crate) fn three_tags(
        &mut self,
        first: impl FnOnce(&mut Self),
        second: Option<impl FnOnce(&mut Self)>,
        third: Option<impl FnOnce(&mut Self)>,
    ) {
        let fields = [Some(Self::field(first)), second.map(Self::field), third.map(Self::field)];
        self.tagged(&(0..).zip(&fields).filter_map(|(tag, field)| Some((tag, field.as_deref()?))).collect::<Vec<_>>());
    }

    fn field(write: impl FnOnce(&mut Self)) -> Vec<u8> {
        let mut field = Self { buffer: Vec::new(), flexible: true };
        write(&mut field);
        field.buffer
    }

    pub(crate) fn uuid(&mut self, value: uuid::Uuid) {
        self.buffer.put_slice(value.as_bytes());
    }

    /// Writes an array of `int32`.
    pub(crate) fn int32s(&mut self, values: &[i32]) {
        self.count(values.len());
        values.iter().for_each(|value| self.int32(*value));
    }

    fn varint(&mut self, value: u64) {
        field::Writer::<BigEndian>(&mut self.buffer).varint(value);
    }
}
