//! Decodes a Protobuf record to JSON: the indexes that name its message, then that message.
//!
//! The library's decoder is not used, since it builds the whole message in memory without a limit.
//!
//! Protobuf fields have their names from the schema, and a new record may also use their JSON names. A field *without
//! presence*, such as a plain scalar of proto3, is not encoded if it has its default, so an absent one is shown with
//! that default. An unknown field or an extension is shown under its number, and an `Any` keeps its bytes.
//!
//! A Protobuf record identifies a nested message type by its index in the descriptor. That index also counts the entry
//! types that Protobuf generates for `map` fields. Confluent's serializer for Java may not count them, so its index can
//! point to the wrong type. Millrace notices that only if the index points to a map's entry type. So if a nested
//! message is used as a record's type, declare it before any map.

use std::collections::BTreeMap;

use prost_reflect::prost::encoding::WireType;
use prost_reflect::prost_types::field_descriptor_proto::Type;

use super::model::{Field, File, Named};
use super::wire::{self, WireValue};
use crate::format::error::SchemaError;
use crate::format::input::{Input, unzigzag};
use crate::format::limits::RECORD_DEPTH;
use crate::format::logical::{self, NANOS_PER_SECOND};
use crate::format::output::{Output, Written, utf8};

/// The charge for a value that waits in memory until its field is written.
const BYTES_PER_VALUE: usize = 8;

/// The values of each field, in the order of their arrival.
type Fields<'a> = BTreeMap<u32, Vec<WireValue<'a>>>;

pub(in crate::format) fn decode(file: &File, payload: &[u8]) -> Result<String, SchemaError> {
    let mut input = Input(payload);
    let message = indexed_message(file, &mut input)?;
    let mut decoder = Decoder { output: Output::for_record(payload) };
    decoder.message(message, &[WireValue::Bytes(input.0)], 0)?;
    Ok(decoder.output.finish())
}

/// Reads a count and that many indexes. A count of 0 names the first message.
fn indexed_message<'a>(file: &'a File, input: &mut Input<'_>) -> Result<Named<'a>, SchemaError> {
    let count = input.zigzag()?;
    let mut next = || Ok::<_, SchemaError>(usize::try_from(input.zigzag()?).unwrap_or(usize::MAX));
    let mut message = file.roots.get(if count == 0 { 0 } else { next()? }).filter(|_| count >= 0);
    for _ in 1..count {
        let Some(nested) = message.map(|parent| &file.types[*parent].nested) else { break };
        let index = next()?;
        let is_message = |one: &&usize| !file.types[**one].is_map_entry;
        // No record is a map's entry, so an index that names one comes from a client that does not count them.
        message = nested.get(index).filter(is_message).or_else(|| nested.iter().filter(is_message).nth(index));
    }
    message
        .map(|index| file.at(*index))
        .ok_or_else(|| SchemaError::record("its message indexes name no message of the schema"))
}

struct Decoder {
    output: Output,
}

impl Decoder {
    /// A message that arrives in several parts is their concatenation.
    fn gather<'a>(&mut self, message: Named<'_>, parts: &[WireValue<'a>]) -> Result<Fields<'a>, SchemaError> {
        let mut fields = Fields::new();
        let mut chosen = BTreeMap::new();
        for part in parts {
            let WireValue::Bytes(bytes) = *part else { return Err(mismatch(message.name())) };
            let mut input = Input(bytes);
            while !input.0.is_empty() {
                let (number, value) = wire::field(&mut input)?;
                let field = message.field(number);
                // Finding the end of a group reads all of it, once for each enclosing group.
                let read = if let (Some(Type::Group), WireValue::Bytes(inside)) = (field.map(|it| it.kind), value) {
                    inside.len()
                } else {
                    0
                };
                self.output.charge(BYTES_PER_VALUE + read / BYTES_PER_VALUE)?;
                if let Some(oneof) = field.and_then(|field| field.oneof)
                    && let Some(earlier) = chosen.insert(oneof, number)
                    && earlier != number
                {
                    fields.remove(&earlier);
                }
                fields.entry(number).or_default().push(value);
            }
        }
        Ok(fields)
    }

    fn message(&mut self, message: Named<'_>, parts: &[WireValue<'_>], depth: usize) -> Written {
        RECORD_DEPTH.check(depth)?;
        let fields = self.gather(message, parts)?;
        if let Some(text) = readable(message.name(), &fields) {
            return self.output.string(&text?);
        }
        let choice = fields.keys().next().copied().unwrap_or(1);
        if let Some(field) =
            message.wrapped().or_else(|| message.field(choice).filter(|_| message.name() == "google.protobuf.Value"))
        {
            return self.field(message, field, values(&fields, field.number), depth);
        }
        self.output.charge(message.get().fields.len())?;
        self.output.raw("{")?;
        for field in &message.get().fields {
            let values = values(&fields, field.number);
            // A field without presence is not sent if it has the default, so it is shown with that value.
            if !values.is_empty() || !field.has_presence {
                self.output.key(&field.name)?;
                self.field(message, field, values, depth)?;
            }
        }
        for (number, values) in fields.iter().filter(|(number, _)| message.field(**number).is_none()) {
            self.unknown(*number, values)?;
        }
        self.output.raw("}")
    }

    /// Shows an extension, or a field that the schema lacks, under its number.
    fn unknown(&mut self, number: u32, values: &[WireValue<'_>]) -> Written {
        self.output.key(&number.to_string())?;
        self.output.raw("[")?;
        for value in values {
            self.output.item()?;
            match *value {
                WireValue::Varint(number) => self.output.plain(number),
                WireValue::Fixed64(bytes) => self.output.plain(u64::from_le_bytes(bytes)),
                WireValue::Fixed32(bytes) => self.output.plain(u32::from_le_bytes(bytes)),
                WireValue::Bytes(bytes) => self.output.bytes(bytes),
            }?;
        }
        self.output.raw("]")
    }

    fn field(&mut self, owner: Named<'_>, field: &Field, values: &[WireValue<'_>], depth: usize) -> Written {
        if let Some(entry) = owner.entry(field) {
            return self.map(entry, values, depth);
        }
        if !field.is_repeated() {
            return self.single(owner, field, values, depth);
        }
        self.output.raw("[")?;
        for value in values {
            match *value {
                WireValue::Bytes(packed) if field.wire_type() != WireType::LengthDelimited => {
                    let mut input = Input(packed);
                    while !input.0.is_empty() {
                        self.output.item()?;
                        self.single(owner, field, &[unpack(&mut input, field.wire_type())?], depth)?;
                    }
                }
                value => {
                    self.output.item()?;
                    self.single(owner, field, &[value], depth)?;
                }
            }
        }
        self.output.raw("]")
    }

    fn map(&mut self, entry: Named<'_>, entries: &[WireValue<'_>], depth: usize) -> Written {
        let (key_field, value_field) = entry.field(1).zip(entry.field(2)).ok_or_else(|| mismatch(entry.name()))?;
        // The last entry of a key counts.
        let mut sorted = BTreeMap::new();
        for bytes in entries {
            self.output.charge(BYTES_PER_VALUE)?;
            let mut fields = self.gather(entry, &[*bytes])?;
            let key = match values(&fields, 1).last().copied().unwrap_or_else(|| zero(key_field)) {
                WireValue::Bytes(text) if key_field.kind == Type::String => utf8(text)?.to_owned(),
                key => integer(key_field.kind, key).ok_or_else(|| mismatch(&entry.path(key_field)))?,
            };
            sorted.insert(key, fields.remove(&2).unwrap_or_default());
        }
        self.output.raw("{")?;
        for (key, values) in &sorted {
            self.output.key(key)?;
            self.single(entry, value_field, values, depth)?;
        }
        self.output.raw("}")
    }

    fn single(&mut self, owner: Named<'_>, field: &Field, values: &[WireValue<'_>], depth: usize) -> Written {
        match (field.kind, owner.target(field), values.last().copied().unwrap_or_else(|| zero(field))) {
            (Type::Message | Type::Group, Some(message), _) => self.message(message, values, depth + 1),
            (Type::Double, _, WireValue::Fixed64(bytes)) => self.output.float(f64::from_le_bytes(bytes)),
            (Type::Float, _, WireValue::Fixed32(bytes)) => self.output.float(f32::from_le_bytes(bytes)),
            (Type::String, _, WireValue::Bytes(bytes)) => {
                self.output.string(utf8(bytes).map_err(|error| error.in_member(&field.name))?)
            }
            (Type::Bytes, _, WireValue::Bytes(bytes)) => self.output.bytes(bytes),
            (Type::Enum, Some(null), _) if null.name() == "google.protobuf.NullValue" => self.output.raw("null"),
            (Type::Enum, Some(enumeration), WireValue::Varint(number)) => {
                let all = enumeration.get().values.as_deref().unwrap_or_default();
                self.output.charge(all.len() / 64)?;
                match all.iter().find(|(_, known)| *known == number as i32) {
                    Some((name, _)) => self.output.string(name),
                    None => self.output.plain(number as i32),
                }
            }
            (kind, _, value) => self.output.raw(&integer(kind, value).ok_or_else(|| mismatch(&owner.path(field)))?),
        }
    }
}

fn mismatch(name: &str) -> SchemaError {
    SchemaError::record(format!("{name} has a value of another type"))
}

fn values<'a, 'b>(fields: &'a Fields<'b>, number: u32) -> &'a [WireValue<'b>] {
    fields.get(&number).map_or(&[], Vec::as_slice)
}

fn unpack<'a>(input: &mut Input<'a>, wire_type: WireType) -> Result<WireValue<'a>, SchemaError> {
    match wire_type {
        WireType::SixtyFourBit => input.array().map(WireValue::Fixed64),
        WireType::ThirtyTwoBit => input.array().map(WireValue::Fixed32),
        _ => input.varint().map(WireValue::Varint),
    }
}

fn zero(field: &Field) -> WireValue<'static> {
    match field.wire_type() {
        WireType::Varint => WireValue::Varint(0),
        WireType::SixtyFourBit => WireValue::Fixed64([0; 8]),
        WireType::ThirtyTwoBit => WireValue::Fixed32([0; 4]),
        _ => WireValue::Bytes(&[]),
    }
}

/// The text of an integer or a boolean. A number that is too wide is truncated, as the specification demands.
fn integer(kind: Type, value: WireValue<'_>) -> Option<String> {
    Some(match (kind, value) {
        (Type::Bool, WireValue::Varint(number)) => (number != 0).to_string(),
        (Type::Int32, WireValue::Varint(number)) => (number as i32).to_string(),
        (Type::Int64, WireValue::Varint(number)) => number.cast_signed().to_string(),
        (Type::Uint32, WireValue::Varint(number)) => (number as u32).to_string(),
        (Type::Uint64, WireValue::Varint(number)) => number.to_string(),
        (Type::Sint32, WireValue::Varint(number)) => unzigzag(u64::from(number as u32)).to_string(),
        (Type::Sint64, WireValue::Varint(number)) => unzigzag(number).to_string(),
        (Type::Fixed32, WireValue::Fixed32(bytes)) => u32::from_le_bytes(bytes).to_string(),
        (Type::Sfixed32, WireValue::Fixed32(bytes)) => i32::from_le_bytes(bytes).to_string(),
        (Type::Fixed64, WireValue::Fixed64(bytes)) => u64::from_le_bytes(bytes).to_string(),
        (Type::Sfixed64, WireValue::Fixed64(bytes)) => i64::from_le_bytes(bytes).to_string(),
        _ => return None,
    })
}

/// The text of a time, a duration or a decimal.
fn readable(message: &str, fields: &Fields<'_>) -> Option<Result<String, SchemaError>> {
    let number = |field| match values(fields, field).last() {
        Some(WireValue::Varint(number)) => Some(number.cast_signed()),
        Some(_) => None,
        None => Some(0),
    };
    let nanos = || Some(i128::from(number(2)?)).filter(|nanos| nanos.abs() < NANOS_PER_SECOND);
    let total = || Some(i128::from(number(1)?) * NANOS_PER_SECOND + nanos()?);
    match message {
        "google.protobuf.Timestamp" => Some(Ok(logical::date_time(total()?) + "Z")),
        "google.protobuf.Duration" => {
            let seconds = logical::decimal(&total()?.to_be_bytes(), 9);
            Some(seconds.map(|seconds| format!("{}s", seconds.trim_end_matches('0').trim_end_matches('.'))))
        }
        "confluent.type.Decimal" => match values(fields, 1).last().unwrap_or(&WireValue::Bytes(&[])) {
            WireValue::Bytes(unscaled) => Some(logical::decimal(unscaled, number(3)?)),
            _ => None,
        },
        _ => None,
    }
}
