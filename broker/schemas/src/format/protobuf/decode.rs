//! Decodes a Protobuf record to JSON: the indexes that name its message, then that message.
//!
//! The library's decoder is not used, since it builds the whole message in memory without a limit.

use std::collections::BTreeMap;

use prost_reflect::prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::wire::{self, Wire};
use crate::format::error::SchemaError;
use crate::format::input::{Input, unzigzag};
use crate::format::limits::RECORD_DEPTH;
use crate::format::logical;
use crate::format::output::{Output, Written, utf8};

/// The charge for a value that waits in memory until its field is written.
const BYTES_PER_VALUE: usize = 8;

/// The values of each field, in the order of their arrival.
type Fields<'a> = BTreeMap<u32, Vec<Wire<'a>>>;

pub(in crate::format) fn decode(file: &FileDescriptor, payload: &[u8]) -> Result<String, SchemaError> {
    let mut input = Input(payload);
    let message = indexed_message(file, &mut input)?;
    let mut decoder = Decoder { output: Output::for_record(payload) };
    decoder.message(&message, &[Wire::Bytes(input.0)], 0)?;
    Ok(decoder.output.finish())
}

/// Reads a count and that many indexes. A count of 0 names the first message.
fn indexed_message(file: &FileDescriptor, input: &mut Input<'_>) -> Result<MessageDescriptor, SchemaError> {
    let count = input.zigzag()?;
    let mut next = || Ok::<_, SchemaError>(usize::try_from(input.zigzag()?).unwrap_or(usize::MAX));
    let mut message = file.messages().nth(if count == 0 { 0 } else { next()? }).filter(|_| count >= 0);
    for _ in 1..count {
        let Some(parent) = message.clone() else { break };
        let index = next()?;
        // No record is a map's entry, so an index that names one comes from a client that does not count them.
        let counted = parent.child_messages().nth(index).filter(|nested| !nested.is_map_entry());
        message = counted.or_else(|| parent.child_messages().filter(|nested| !nested.is_map_entry()).nth(index));
    }
    message.ok_or_else(|| SchemaError::record("its message indexes name no message of the schema"))
}

struct Decoder {
    output: Output,
}

impl Decoder {
    /// A message that arrives in several parts is their concatenation. Unknown fields are left out.
    fn gather<'a>(&mut self, message: &MessageDescriptor, parts: &[Wire<'a>]) -> Result<Fields<'a>, SchemaError> {
        let (mut fields, mut chosen) = (Fields::new(), BTreeMap::new());
        for part in parts {
            let Wire::Bytes(bytes) = *part else { return Err(mismatch(message.full_name())) };
            let mut input = Input(bytes);
            while !input.0.is_empty() {
                let (number, value) = wire::field(&mut input)?;
                let Some(field) = message.get_field(number) else { continue };
                // Finding the end of a group reads all of it, once for each enclosing group.
                let read = if let (true, Wire::Bytes(inside)) = (field.is_group(), value) { inside.len() } else { 0 };
                self.output.charge(BYTES_PER_VALUE + read / BYTES_PER_VALUE)?;
                if let Some(oneof) = field.containing_oneof()
                    && let Some(earlier) = chosen.insert(oneof.path().last().copied(), number)
                    && earlier != number
                {
                    fields.remove(&earlier);
                }
                fields.entry(number).or_default().push(value);
            }
        }
        Ok(fields)
    }

    fn message(&mut self, message: &MessageDescriptor, parts: &[Wire<'_>], depth: usize) -> Written {
        RECORD_DEPTH.check(depth)?;
        let fields = self.gather(message, parts)?;
        if let Some(text) = readable(message.full_name(), &fields) {
            return self.output.string(&text);
        }
        if let Some(field) = wrapped(message, &fields) {
            return self.field(&field, values(&fields, field.number()), depth);
        }
        self.output.charge(message.fields().len())?;
        self.output.raw("{")?;
        for field in message.fields() {
            let values = values(&fields, field.number());
            // A field without presence is not sent if it has the default, so it is shown with that value.
            if !values.is_empty() || !field.supports_presence() {
                self.output.key(field.name())?;
                self.field(&field, values, depth)?;
            }
        }
        self.output.raw("}")
    }

    fn field(&mut self, field: &FieldDescriptor, values: &[Wire<'_>], depth: usize) -> Written {
        if field.is_map() {
            return self.map(field, values, depth);
        }
        if !field.is_list() {
            return self.single(field, values, depth);
        }
        self.output.raw("[")?;
        let wire_type = field.kind().wire_type();
        for value in values {
            match *value {
                Wire::Bytes(packed) if wire_type != WireType::LengthDelimited => {
                    let mut input = Input(packed);
                    while !input.0.is_empty() {
                        self.output.item()?;
                        self.scalar(field, unpack(&mut input, wire_type)?)?;
                    }
                }
                value => {
                    self.output.item()?;
                    self.single(field, &[value], depth)?;
                }
            }
        }
        self.output.raw("]")
    }

    fn map(&mut self, field: &FieldDescriptor, entries: &[Wire<'_>], depth: usize) -> Written {
        let Kind::Message(entry) = field.kind() else { return Err(mismatch(field.full_name())) };
        let (key_field, value_field) =
            entry.get_field(1).zip(entry.get_field(2)).ok_or_else(|| mismatch(field.full_name()))?;
        // The last entry of a key counts.
        let mut sorted = BTreeMap::new();
        for bytes in entries {
            self.output.charge(BYTES_PER_VALUE)?;
            let mut fields = self.gather(&entry, &[*bytes])?;
            let key = match values(&fields, 1).last() {
                Some(Wire::Bytes(text)) if key_field.kind() == Kind::String => utf8(text)?.to_owned(),
                None if key_field.kind() == Kind::String => String::new(),
                key => integer(&key_field.kind(), key.copied().unwrap_or_else(|| zero(&key_field)))
                    .ok_or_else(|| mismatch(key_field.full_name()))?,
            };
            sorted.insert(key, fields.remove(&2).unwrap_or_default());
        }
        self.output.raw("{")?;
        for (key, values) in &sorted {
            self.output.key(key)?;
            self.single(&value_field, values, depth)?;
        }
        self.output.raw("}")
    }

    fn single(&mut self, field: &FieldDescriptor, values: &[Wire<'_>], depth: usize) -> Written {
        match field.kind() {
            Kind::Message(message) => self.message(&message, values, depth + 1),
            _ => self.scalar(field, values.last().copied().unwrap_or_else(|| zero(field))),
        }
    }

    fn scalar(&mut self, field: &FieldDescriptor, value: Wire<'_>) -> Written {
        match (field.kind(), value) {
            (Kind::Double, Wire::Fixed64(bytes)) => self.output.float(f64::from_le_bytes(bytes)),
            (Kind::Float, Wire::Fixed32(bytes)) => self.output.float(f32::from_le_bytes(bytes)),
            (Kind::String, Wire::Bytes(bytes)) => self.output.string(utf8(bytes)?),
            (Kind::Bytes, Wire::Bytes(bytes)) => self.output.bytes(bytes),
            (Kind::Enum(null), _) if null.full_name() == "google.protobuf.NullValue" => self.output.raw("null"),
            (Kind::Enum(enumeration), Wire::Varint(number)) => match enumeration.get_value(number as i32) {
                Some(known) => self.output.string(known.name()),
                None => self.output.plain(number as i32),
            },
            (kind, value) => self.output.raw(&integer(&kind, value).ok_or_else(|| mismatch(field.full_name()))?),
        }
    }
}

fn mismatch(name: &str) -> SchemaError {
    SchemaError::record(format!("{name} has a value of another type"))
}

fn values<'a, 'b>(fields: &'a Fields<'b>, number: u32) -> &'a [Wire<'b>] {
    fields.get(&number).map_or(&[], Vec::as_slice)
}

fn unpack<'a>(input: &mut Input<'a>, wire_type: WireType) -> Result<Wire<'a>, SchemaError> {
    match wire_type {
        WireType::SixtyFourBit => input.array().map(Wire::Fixed64),
        WireType::ThirtyTwoBit => input.array().map(Wire::Fixed32),
        _ => input.varint().map(Wire::Varint),
    }
}

fn zero(field: &FieldDescriptor) -> Wire<'static> {
    match field.kind().wire_type() {
        WireType::Varint => Wire::Varint(0),
        WireType::SixtyFourBit => Wire::Fixed64([0; 8]),
        WireType::ThirtyTwoBit => Wire::Fixed32([0; 4]),
        _ => Wire::Bytes(&[]),
    }
}

/// The text of an integer or a boolean. A number that is too wide is truncated, as the specification demands.
fn integer(kind: &Kind, value: Wire<'_>) -> Option<String> {
    Some(match (kind, value) {
        (Kind::Bool, Wire::Varint(number)) => (number != 0).to_string(),
        (Kind::Int32, Wire::Varint(number)) => (number as i32).to_string(),
        (Kind::Int64, Wire::Varint(number)) => number.cast_signed().to_string(),
        (Kind::Uint32, Wire::Varint(number)) => (number as u32).to_string(),
        (Kind::Uint64, Wire::Varint(number)) => number.to_string(),
        (Kind::Sint32, Wire::Varint(number)) => unzigzag(u64::from(number as u32)).to_string(),
        (Kind::Sint64, Wire::Varint(number)) => unzigzag(number).to_string(),
        (Kind::Fixed32, Wire::Fixed32(bytes)) => u32::from_le_bytes(bytes).to_string(),
        (Kind::Sfixed32, Wire::Fixed32(bytes)) => i32::from_le_bytes(bytes).to_string(),
        (Kind::Fixed64, Wire::Fixed64(bytes)) => u64::from_le_bytes(bytes).to_string(),
        (Kind::Sfixed64, Wire::Fixed64(bytes)) => i64::from_le_bytes(bytes).to_string(),
        _ => return None,
    })
}

/// The text of a time, a duration or a decimal.
fn readable(message: &str, fields: &Fields<'_>) -> Option<String> {
    let number = |field| match values(fields, field).last() {
        Some(Wire::Varint(number)) => Some(number.cast_signed()),
        Some(_) => None,
        None => Some(0),
    };
    let nanos = || i32::try_from(number(2)?).ok().filter(|nanos| nanos.unsigned_abs() < 1_000_000_000);
    match message {
        "google.protobuf.Timestamp" => Some(jiff::Timestamp::new(number(1)?, nanos()?).ok()?.to_string()),
        "google.protobuf.Duration" => {
            let total = i128::from(number(1)?) * 1_000_000_000 + i128::from(nanos()?);
            let seconds = logical::decimal(&total.to_be_bytes(), 9)?;
            Some(format!("{}s", seconds.trim_end_matches('0').trim_end_matches('.')))
        }
        "confluent.type.Decimal" => match values(fields, 1).last().unwrap_or(&Wire::Bytes(&[])) {
            Wire::Bytes(unscaled) => logical::decimal(unscaled, number(3)?),
            _ => None,
        },
        _ => None,
    }
}

/// The field that stands for the whole message, in a wrapper or in the types for JSON.
fn wrapped(message: &MessageDescriptor, fields: &Fields<'_>) -> Option<FieldDescriptor> {
    match message.full_name().strip_prefix("google.protobuf.")? {
        "Value" => message.get_field(fields.keys().next().copied().unwrap_or(1)),
        "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
        | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => message.get_field(1),
        _ => None,
    }
}
