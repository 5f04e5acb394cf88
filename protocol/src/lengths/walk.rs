//! Walks through a message according to its layout, reading the length fields and skipping the contents.

use super::LengthError;
use super::layout::{Layout, Struct, Type};
use crate::varint::take_unsigned;

/// The marker byte that precedes an optional struct if it is present. The decoder of `kafka-protocol` treats any other
/// value as absent.
const PRESENT: u8 = 1;

/// Maximum nesting of structs. Layouts are not recursive, so this only guards against a mistake in the tables.
const MAX_DEPTH: usize = 16;

/// Limits on a message, besides its size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Maximum number of array elements and tagged fields in the whole message.
    pub(super) elements: usize,
    /// Maximum number of tagged fields in one struct.
    pub(super) tagged_fields: u32,
}

/// A string of a message that is not valid UTF-8.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidText {
    /// Byte position of the string's length prefix in the message.
    pub length_at: usize,
    /// Position of its first byte.
    pub start: usize,
    /// Position after its last byte.
    pub end: usize,
    /// Whether the length prefix is a varint, as in a compact string (KIP-482).
    pub is_compact: bool,
}

/// A cursor that walks through one message and checks its length fields.
pub(super) struct Walk<'a> {
    body: &'a [u8],
    rest: &'a [u8],
    layout: &'static Layout,
    version: i16,
    limits: Limits,
    elements: usize,
    /// The strings found so far that are not valid UTF-8. `None` when the walk checks lengths only.
    invalid_texts: Option<Vec<InvalidText>>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(layout: &'static Layout, version: i16, body: &'a [u8], limits: Limits) -> Self {
        Self { body, rest: body, layout, version, limits, elements: 0, invalid_texts: None }
    }

    /// Reads the whole message and returns its length.
    pub(super) fn read_message(&mut self) -> Result<usize, LengthError> {
        let layout = self.layout;
        self.read_struct(&layout.structs[layout.root], 0)?;
        Ok(self.position())
    }

    /// Reads the whole message and returns its strings that are not valid UTF-8.
    pub(super) fn find_invalid_texts(mut self) -> Result<Vec<InvalidText>, LengthError> {
        self.invalid_texts = Some(Vec::new());
        self.read_message()?;
        Ok(self.invalid_texts.unwrap_or_default())
    }

    fn position(&self) -> usize {
        self.body.len() - self.rest.len()
    }

    fn read_struct(&mut self, shape: &'static Struct, depth: usize) -> Result<(), LengthError> {
        debug_assert!(depth < MAX_DEPTH, "layouts are not recursive");
        let flexible = self.version >= shape.flexible_from;
        let name = |field: &str| format!("{}.{field}", shape.name);
        for field in &shape.fields {
            if field.versions.contain(self.version) {
                self.read_value(&field.kind, flexible, depth, &|| name(&field.name))?;
            }
        }
        if flexible { self.read_tagged(shape, depth) } else { Ok(()) }
    }

    fn read_tagged(&mut self, shape: &'static Struct, depth: usize) -> Result<(), LengthError> {
        let name = || format!("{}'s tagged fields", shape.name);
        let count = self.varint(&name)?;
        if count > self.limits.tagged_fields {
            return Err(LengthError::Impossible { field: name(), length: i64::from(count) });
        }
        self.count(count as usize)?;
        for _ in 0..count {
            let tag = self.varint(&name)?;
            let size = self.varint(&name)?;
            match shape.tagged.get(&tag) {
                // For a known tag, `kafka-protocol` ignores the declared `size` and decodes the value by its type. Do
                // the same, so that this check sees the lengths that the decoder will see.
                Some(field) if field.versions.contain(self.version) => {
                    self.read_value(&field.kind, true, depth, &name)?;
                }
                _ => self.skip(size as usize, &name)?,
            }
        }
        Ok(())
    }

    fn read_value(
        &mut self,
        kind: &'static Type,
        flexible: bool,
        depth: usize,
        name: &dyn Fn() -> String,
    ) -> Result<(), LengthError> {
        match kind {
            Type::Fixed(size) => self.skip(*size, name),
            Type::String => {
                let length_at = self.position();
                let length = if flexible { self.compact_length(name)? } else { self.short_length(name)? };
                let start = self.position();
                self.skip(length, name)?;
                self.note_text(InvalidText { length_at, start, end: start + length, is_compact: flexible });
                Ok(())
            }
            Type::Bytes => {
                let length = if flexible { self.compact_length(name)? } else { self.long_length(name)? };
                self.skip(length, name)
            }
            Type::Array(element) => {
                let length = if flexible { self.compact_length(name)? } else { self.long_length(name)? };
                self.count(length)?;
                // Every element takes at least one byte, so the rest of the message cannot hold a longer array.
                if length > self.rest.len() {
                    return Err(LengthError::Impossible { field: name(), length: length as i64 });
                }
                if let Type::Fixed(size) = **element {
                    return self.skip(length.saturating_mul(size), name);
                }
                (0..length).try_for_each(|_| self.read_value(element, flexible, depth, name))
            }
            Type::Struct(at) => {
                let layout = self.layout;
                self.read_struct(&layout.structs[*at], depth + 1)
            }
            Type::Optional(at) => {
                let present = self.rest.first().copied();
                self.skip(1, name)?;
                let layout = self.layout;
                if present == Some(PRESENT) { self.read_struct(&layout.structs[*at], depth + 1) } else { Ok(()) }
            }
        }
    }

    fn count(&mut self, elements: usize) -> Result<(), LengthError> {
        self.elements = self.elements.saturating_add(elements);
        if self.elements > self.limits.elements { Err(LengthError::TooManyElements) } else { Ok(()) }
    }

    /// Adds `text` to `invalid_texts` if its bytes are not valid UTF-8. Does nothing if `invalid_texts` is `None`.
    fn note_text(&mut self, text: InvalidText) {
        let Some(found) = &mut self.invalid_texts else { return };
        if self.body.get(text.start..text.end).is_some_and(|bytes| std::str::from_utf8(bytes).is_err()) {
            found.push(text);
        }
    }

    fn skip(&mut self, size: usize, name: &dyn Fn() -> String) -> Result<(), LengthError> {
        self.rest = self.rest.get(size..).ok_or_else(|| truncated(name))?;
        Ok(())
    }

    /// Reads a compact length, which is encoded as the length plus one; 0 means null.
    fn compact_length(&mut self, name: &dyn Fn() -> String) -> Result<usize, LengthError> {
        Ok(self.varint(name)?.saturating_sub(1) as usize)
    }

    fn varint(&mut self, name: &dyn Fn() -> String) -> Result<u32, LengthError> {
        take_unsigned(&mut self.rest).ok_or_else(|| truncated(name))
    }

    fn short_length(&mut self, name: &dyn Fn() -> String) -> Result<usize, LengthError> {
        let (bytes, rest) = self.rest.split_first_chunk::<2>().ok_or_else(|| truncated(name))?;
        self.rest = rest;
        length_or_null(i64::from(i16::from_be_bytes(*bytes)), name)
    }

    fn long_length(&mut self, name: &dyn Fn() -> String) -> Result<usize, LengthError> {
        let (bytes, rest) = self.rest.split_first_chunk::<4>().ok_or_else(|| truncated(name))?;
        self.rest = rest;
        length_or_null(i64::from(i32::from_be_bytes(*bytes)), name)
    }
}

fn length_or_null(length: i64, name: &dyn Fn() -> String) -> Result<usize, LengthError> {
    match length {
        -1 => Ok(0),
        _ => usize::try_from(length).map_err(|_| LengthError::Impossible { field: name(), length }),
    }
}

fn truncated(name: &dyn Fn() -> String) -> LengthError {
    LengthError::Truncated { field: name() }
}
