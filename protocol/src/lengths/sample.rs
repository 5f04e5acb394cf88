//! Messages for tests, with the layout of an API and random content.

use bytes::{BufMut, Bytes, BytesMut};

use super::layout::{Layout, Layouts, REQUESTS, RESPONSES, Struct, Type};
use crate::varint::put_unsigned;

/// Generates a request body of `api`, or returns `None` if the API has no layout. The random bytes `bits` choose its
/// lengths, optional fields and values.
#[must_use]
pub fn request(api: i16, version: i16, bits: &[u8]) -> Option<Bytes> {
    message(&REQUESTS, api, version, bits)
}

/// Generates a response body of `api`, or returns `None` if the API has no layout. The random bytes `bits` choose its
/// lengths, optional fields and values.
#[must_use]
pub fn response(api: i16, version: i16, bits: &[u8]) -> Option<Bytes> {
    message(&RESPONSES, api, version, bits)
}

fn message(layouts: &'static Layouts, api: i16, version: i16, bits: &[u8]) -> Option<Bytes> {
    let layout = layouts.get(&api)?;
    let mut bits = bits.iter().copied();
    let mut writer = Writer { layout, version, bits: &mut bits, out: BytesMut::new() };
    writer.put_struct(&layout.structs[layout.root]);
    Some(writer.out.freeze())
}

/// Writes a message with a given layout. `bits` decides its lengths, its optional fields and its content.
struct Writer<'a> {
    layout: &'static Layout,
    version: i16,
    bits: &'a mut dyn Iterator<Item = u8>,
    out: BytesMut,
}

impl Writer<'_> {
    fn draw(&mut self, below: u8) -> u8 {
        self.bits.next().unwrap_or(0) % below
    }

    fn put_struct(&mut self, shape: &'static Struct) {
        let flexible = self.version >= shape.flexible_from;
        for field in &shape.fields {
            if field.versions.contain(self.version) {
                self.put_value(&field.kind, flexible);
            }
        }
        if flexible {
            self.put_tagged(shape);
        }
    }

    /// Writes a random subset of the tagged fields that this version has, and sometimes a field with an unknown tag.
    fn put_tagged(&mut self, shape: &'static Struct) {
        let known = shape.tagged.iter().filter(|(_, field)| field.versions.contain(self.version) && self.draw(3) == 1);
        let known: Vec<_> = known.collect();
        let has_unknown = self.draw(3) == 1;
        put_unsigned(&mut self.out, known.len() as u32 + u32::from(has_unknown));
        for (tag, field) in known {
            let before = std::mem::take(&mut self.out);
            self.put_value(&field.kind, true);
            let value = std::mem::replace(&mut self.out, before);
            put_unsigned(&mut self.out, *tag);
            put_unsigned(&mut self.out, value.len() as u32);
            self.out.put_slice(&value);
        }
        if has_unknown {
            put_unsigned(&mut self.out, 77);
            put_unsigned(&mut self.out, 3);
            self.out.put_slice(b"tag");
        }
    }

    fn put_value(&mut self, kind: &'static Type, flexible: bool) {
        match kind {
            Type::Fixed(size) => {
                for _ in 0..*size {
                    let byte = self.bits.next().unwrap_or(0);
                    self.out.put_u8(byte);
                }
            }
            Type::String => {
                let text = [b"".as_slice(), b"a", b"topic"][usize::from(self.draw(3))];
                if flexible {
                    put_unsigned(&mut self.out, text.len() as u32 + 1);
                } else {
                    self.out.put_i16(text.len() as i16);
                }
                self.out.put_slice(text);
            }
            Type::Bytes => {
                let text = [b"".as_slice(), b"some bytes"][usize::from(self.draw(2))];
                if flexible {
                    put_unsigned(&mut self.out, text.len() as u32 + 1);
                } else {
                    self.out.put_i32(text.len() as i32);
                }
                self.out.put_slice(text);
            }
            Type::Array(element) => {
                let length = u32::from(self.draw(4));
                if flexible {
                    put_unsigned(&mut self.out, length + 1);
                } else {
                    self.out.put_i32(length as i32);
                }
                for _ in 0..length {
                    self.put_value(element, flexible);
                }
            }
            Type::Struct(at) => {
                let layout = self.layout;
                self.put_struct(&layout.structs[*at]);
            }
            Type::Optional(at) => {
                let present = self.draw(2) == 1;
                self.out.put_i8(if present { 1 } else { -1 });
                if present {
                    let layout = self.layout;
                    self.put_struct(&layout.structs[*at]);
                }
            }
        }
    }
}
