//! Reads the fields of a record. It adds Kafka's lengths, nulls and tagged fields to the shared field reader.

use bytes::Bytes;
use millrace_types::field::{self, BigEndian, Field};
use uuid::Uuid;

use super::FormatError;

/// The unread part of a record.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    fields: field::Reader<'a, BigEndian>,
    /// Whether lengths are varints and fields may be tagged (KIP-482).
    flexible: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { fields: field::Reader::new(bytes), flexible: false }
    }

    /// Switches to the flexible encoding for the remaining fields.
    pub(crate) fn set_flexible(&mut self) {
        self.flexible = true;
    }

    /// Checks that no bytes are left.
    pub(crate) fn finish(&self, schema: &'static str) -> Result<(), FormatError> {
        match self.fields.rest().len() {
            0 => Ok(()),
            bytes => Err(FormatError::TrailingBytes { schema, bytes }),
        }
    }

    fn take(&mut self, len: usize, field: &'static str) -> Result<&'a [u8], FormatError> {
        self.fields.take(len, field).map_err(|_| FormatError::Truncated { field })
    }

    fn get<T: Field<BigEndian>>(&mut self, field: &'static str) -> Result<T, FormatError> {
        self.fields.get(field).map_err(|_| FormatError::Truncated { field })
    }

    pub(crate) fn int8(&mut self, field: &'static str) -> Result<i8, FormatError> {
        self.get(field).map(u8::cast_signed)
    }

    pub(crate) fn int16(&mut self, field: &'static str) -> Result<i16, FormatError> {
        self.get(field)
    }

    pub(crate) fn int32(&mut self, field: &'static str) -> Result<i32, FormatError> {
        self.get(field)
    }

    pub(crate) fn int64(&mut self, field: &'static str) -> Result<i64, FormatError> {
        self.get(field)
    }

    fn varint(&mut self, field: &'static str) -> Result<u32, FormatError> {
        self.fields.varint(field).map_err(|_| FormatError::Truncated { field })
    }

    /// Reads a length prefix; `None` for null. In the non-flexible encoding it is an `int32` if `wide`, else an
    /// `int16`.
    fn length(&mut self, wide: bool, field: &'static str) -> Result<Option<usize>, FormatError> {
        let length = match (self.flexible, wide) {
            (true, _) => i64::from(self.varint(field)?) - 1,
            (false, true) => i64::from(self.int32(field)?),
            (false, false) => i64::from(self.int16(field)?),
        };
        match length {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| FormatError::Truncated { field }),
        }
    }

    pub(crate) fn nullable_string(&mut self, field: &'static str) -> Result<Option<&'a str>, FormatError> {
        let Some(length) = self.length(false, field)? else { return Ok(None) };
        let bytes = self.take(length, field)?;
        str::from_utf8(bytes).map(Some).map_err(|_| FormatError::NotUtf8 { field })
    }

    pub(crate) fn string(&mut self, field: &'static str) -> Result<&'a str, FormatError> {
        self.nullable_string(field)?.ok_or(FormatError::Truncated { field })
    }

    pub(crate) fn bytes(&mut self, field: &'static str) -> Result<Bytes, FormatError> {
        let length = self.length(true, field)?.ok_or(FormatError::Truncated { field })?;
        self.take(length, field).map(Bytes::copy_from_slice)
    }

    /// Reads an array's element count. Fails if the remaining input is too short for that many elements of
    /// `element_min` bytes each.
    pub(crate) fn count(&mut self, element_min: usize, field: &'static str) -> Result<usize, FormatError> {
        self.nullable_count(element_min, field)?.ok_or(FormatError::Truncated { field })
    }

    /// Like [`Reader::count`], for an array that may be null.
    pub(crate) fn nullable_count(
        &mut self,
        element_min: usize,
        field: &'static str,
    ) -> Result<Option<usize>, FormatError> {
        let Some(count) = self.length(true, field)? else { return Ok(None) };
        if count > self.fields.rest().len() / element_min.max(1) {
            return Err(FormatError::Truncated { field });
        }
        Ok(Some(count))
    }

    /// Reads a byte field that may be null, without copying it.
    pub(crate) fn nullable_bytes(&mut self, field: &'static str) -> Result<Option<&'a [u8]>, FormatError> {
        self.length(true, field)?.map(|length| self.take(length, field)).transpose()
    }

    pub(crate) fn uuid(&mut self, field: &'static str) -> Result<Uuid, FormatError> {
        self.get(field)
    }

    /// Reads an array of `int32`.
    pub(crate) fn int32s(&mut self, field: &'static str) -> Result<Vec<i32>, FormatError> {
        (0..self.count(4, field)?).map(|_| self.int32(field)).collect()
    }

    /// Reads the tagged fields of a struct, and returns the one with tag 0 if it is present.
    pub(crate) fn first_tag(&mut self) -> Result<Option<Self>, FormatError> {
        let mut first = None;
        self.tagged("tagged fields", |tag, field| {
            if tag == 0 {
                first = Some(field);
            }
            Ok(())
        })?;
        Ok(first)
    }

    /// Skips the tagged fields of a flexible version.
    pub(crate) fn skip_tagged(&mut self, field: &'static str) -> Result<(), FormatError> {
        self.tagged(field, |_, _| Ok(()))
    }

    /// Passes each tagged field of a flexible version to `read`, with its tag.
    pub(crate) fn tagged(
        &mut self,
        field: &'static str,
        mut read: impl FnMut(u32, Self) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.varint(field)? {
            let tag = self.varint(field)?;
            let size = self.varint(field)?;
            let rest = self.take(usize::try_from(size).map_err(|_| FormatError::Truncated { field })?, field)?;
            read(tag, Self { flexible: true, ..Self::new(rest) })?;
        }
        Ok(())
    }
}
