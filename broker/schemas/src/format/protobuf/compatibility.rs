//! Whether one Protobuf schema can read the messages of another, by the rules of Confluent's registry.
//!
//! The walk visits each pair of messages once, without recursion. It also enters imported messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::print::type_name;
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, STEPS};
use crate::format::violation::Violations;

pub(in crate::format) fn compare(
    reader: &FileDescriptor,
    writer: &FileDescriptor,
    found: &mut Violations,
) -> Result<(), SchemaError> {
    let (own, other) = (reader.package_name(), writer.package_name());
    if own != other {
        found.add("/", format!("the reader's package is {own:?} and the writer's {other:?}"));
        return Ok(());
    }
    let mut walk = Walk { found, seen: BTreeSet::new(), queue: VecDeque::new() };
    let mut declared: VecDeque<MessageDescriptor> = writer.messages().collect();
    while let Some(message) = declared.pop_front() {
        match reader.parent_pool().get_message_by_name(message.full_name()) {
            Some(counterpart) => {
                declared.extend(message.child_messages().filter(|nested| !nested.is_map_entry()));
                walk.visit(counterpart, message);
            }
            None => walk.found.add(message.full_name(), "the reader lacks this message of the writer"),
        }
    }
    let mut budget = Budget::new(STEPS);
    while let Some((reader, writer)) = walk.queue.pop_front() {
        budget.spend(1 + reader.fields().len() + writer.fields().len())?;
        walk.message(&reader, &writer);
    }
    Ok(())
}

struct Walk<'a> {
    found: &'a mut Violations,
    seen: BTreeSet<(String, String)>,
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
}

impl Walk<'_> {
    fn visit(&mut self, reader: MessageDescriptor, writer: MessageDescriptor) {
        if self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.queue.push_back((reader, writer));
        }
    }

    fn message(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let reader_oneofs: BTreeSet<String> = reader.oneofs().map(|oneof| oneof.name().to_owned()).collect();
        for field in writer.fields().filter(|field| reader.get_field(field.number()).is_none()) {
            if field.is_required() {
                self.found.add(field.full_name(), "the reader lacks this required field of the writer");
            } else if let Some(oneof) = oneof_of(&field).filter(|oneof| reader_oneofs.contains(oneof.name())) {
                self.found.add(field.full_name(), format!("the reader's oneof {} lacks this field", oneof.name()));
            }
        }
        // The first field of each of the reader's oneofs that the writer has too, as the writer declares it.
        let mut firsts: BTreeMap<String, FieldDescriptor> = BTreeMap::new();
        for field in reader.fields() {
            let written = writer.get_field(field.number());
            if field.is_required() && !written.as_ref().is_some_and(FieldDescriptor::is_required) {
                self.found.add(field.full_name(), "the reader requires this field, and the writer does not");
            }
            let Some(written) = written else { continue };
            self.field(&field, &written);
            let Some(oneof) = oneof_of(&field) else { continue };
            let first = firsts.entry(oneof.name().to_owned()).or_insert_with(|| written.clone());
            if *first != written && (oneof_of(first).is_none() || oneof_of(first) != oneof_of(&written)) {
                let (oneof, first) = (oneof.name(), first.name());
                let cause = format!("the reader has it in the oneof {oneof} with {first}, and the writer can set both");
                self.found.add(field.full_name(), cause);
            }
        }
    }

    fn field(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) {
        let same_type = match (reader.kind(), writer.kind()) {
            (Kind::Message(own), Kind::Message(other)) => {
                // The name of a map's entry follows the name of its field, which may change.
                let same = own.full_name() == other.full_name() || reader.is_map() || writer.is_map();
                if same {
                    self.visit(own, other);
                }
                same && reader.is_group() == writer.is_group()
            }
            (own, other) => encoding(&own) == encoding(&other),
        };
        if !same_type {
            let (number, own, other) = (reader.number(), describe(reader), describe(writer));
            let cause = format!("field {number} is {own} for the reader and {other} for the writer");
            self.found.add(reader.full_name(), cause);
        } else if reader.is_list() != writer.is_list() && !matches!(encoding(&reader.kind()), "bytes" | "message") {
            // Repeated numbers can be packed, which a single number cannot read.
            let side = if reader.is_list() { "reader" } else { "writer" };
            self.found.add(reader.full_name(), format!("field {} is repeated only for the {side}", reader.number()));
        }
    }
}

/// An `optional` field of proto3 is in a oneof of its own, which does not count.
fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

fn describe(field: &FieldDescriptor) -> String {
    let group = if field.is_group() { "group " } else { "" };
    format!("{group}{}", type_name(&field.kind()).trim_start_matches('.'))
}

/// Types with the same encoding can replace each other.
fn encoding(kind: &Kind) -> &'static str {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => "varint",
        Kind::Sint32 | Kind::Sint64 => "zigzag",
        Kind::Fixed32 | Kind::Sfixed32 => "fixed32",
        Kind::Fixed64 | Kind::Sfixed64 => "fixed64",
        Kind::Float => "float",
        Kind::Double => "double",
        Kind::String | Kind::Bytes => "bytes",
        Kind::Message(_) => "message",
    }
}
