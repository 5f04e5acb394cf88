//! Whether one Protobuf schema can read the messages of another, by the rules of Confluent's registry.
//!
//! The walk visits each pair of messages once, without recursion. It also enters imported messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::model::{Definition, Field, File, Named};
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, STEPS};
use crate::format::violation::Violations;

pub(in crate::format) fn compare(reader: &File, writer: &File, found: &mut Violations) -> Result<(), SchemaError> {
    let own = &reader.package;
    let other = &writer.package;
    if own != other {
        found.add("/", format!("the reader's package is {own:?} and the writer's {other:?}"));
        return Ok(());
    }
    let mut walk = Walk { found, seen: BTreeSet::new(), queue: VecDeque::new() };
    let files: Vec<&File> =
        [reader].into_iter().chain(reader.all_imports().into_iter().map(|one| &*one.file)).collect();
    let mut declared = VecDeque::from(writer.roots.clone());
    while let Some(message) = declared.pop_front().map(|index| writer.at(index)) {
        let counterpart = files.iter().find_map(|file| Some(file.at(*file.names.get(message.name())?)));
        match counterpart.filter(|one| one.get().values.is_none()) {
            Some(counterpart) => {
                declared.extend(message.get().nested.iter().filter(|index| !writer.types[**index].is_map_entry));
                walk.visit(counterpart, message);
            }
            None => walk.found.add(message.name(), "the reader lacks this message of the writer"),
        }
    }
    let mut budget = Budget::new(STEPS);
    while let Some((reader, writer)) = walk.queue.pop_front() {
        budget.spend(1 + reader.get().fields.len() + writer.get().fields.len())?;
        walk.removed(reader, writer);
        walk.kept(reader, writer);
    }
    Ok(())
}

struct Walk<'a> {
    found: &'a mut Violations,
    seen: BTreeSet<(*const Definition, *const Definition)>,
    queue: VecDeque<(Named<'a>, Named<'a>)>,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, reader: Named<'a>, writer: Named<'a>) {
        // Two versions share the messages of their imports.
        if !std::ptr::eq(reader.get(), writer.get()) && self.seen.insert((reader.get(), writer.get())) {
            self.queue.push_back((reader, writer));
        }
    }

    /// Checks the writer's fields that the reader lacks.
    fn removed(&mut self, reader: Named<'a>, writer: Named<'a>) {
        let own = reader.get();
        let other = writer.get();
        let names: BTreeSet<&String> = own.oneofs.iter().collect();
        // A oneof lives on under its name, or under that of the oneof to which one of its fields has moved.
        let heir = |field: &Field| Some((field.oneof?, &own.oneofs[reader.field(field.number)?.oneof?]));
        let heirs: BTreeMap<usize, &String> = other.fields.iter().filter_map(heir).collect();
        for field in other.fields.iter().filter(|field| reader.field(field.number).is_none()) {
            if field.label == Label::Required {
                self.found.add(&writer.path(field), "the reader lacks this required field of the writer");
            } else if let Some(oneof) =
                field.oneof.and_then(|at| names.get(&other.oneofs[at]).or_else(|| heirs.get(&at)))
            {
                self.found.add(&writer.path(field), format!("the reader's oneof {oneof} lacks this field"));
            }
        }
    }

    /// Checks the reader's fields.
    fn kept(&mut self, reader: Named<'a>, writer: Named<'a>) {
        // The first field of each of the reader's oneofs that the writer has too, as the writer declares it.
        let mut firsts: BTreeMap<usize, &Field> = BTreeMap::new();
        for field in &reader.get().fields {
            let written = writer.field(field.number);
            if field.label == Label::Required && written.is_none_or(|written| written.label != Label::Required) {
                self.found.add(&reader.path(field), "the reader requires this field, and the writer does not");
            }
            let Some(written) = written else { continue };
            self.field(reader, field, writer, written);
            let Some(oneof) = field.oneof else { continue };
            let first = firsts.entry(oneof).or_insert(written);
            if first.number != written.number && (first.oneof.is_none() || first.oneof != written.oneof) {
                let oneof = &reader.get().oneofs[oneof];
                let first = &first.name;
                let cause = format!("the reader has it in the oneof {oneof} with {first}, and the writer can set both");
                self.found.add(&reader.path(field), cause);
            }
        }
    }

    fn field(&mut self, own: Named<'a>, reader: &'a Field, other: Named<'a>, writer: &'a Field) {
        let same_type = match (own.target(reader), other.target(writer)) {
            (Some(first), Some(second)) if reader.is_message() && writer.is_message() => {
                // The name of a map's entry follows the name of its field, which may change. So may the package.
                let is_map = own.entry(reader).is_some() || other.entry(writer).is_some();
                let same = is_map || first.local_name() == second.local_name() || first.name() == second.name();
                if same {
                    self.visit(first, second);
                }
                same && reader.kind == writer.kind
            }
            _ => encoding(reader.kind) == encoding(writer.kind),
        };
        if !same_type {
            let number = reader.number;
            let first = describe(own, reader);
            let second = describe(other, writer);
            let cause = format!("field {number} is {first} for the reader and {second} for the writer");
            self.found.add(&own.path(reader), cause);
        } else if reader.is_repeated() != writer.is_repeated() && !matches!(encoding(reader.kind), "bytes" | "message")
        {
            // Repeated numbers can be packed, which a single number cannot read.
            let side = if reader.is_repeated() { "reader" } else { "writer" };
            self.found.add(&own.path(reader), format!("field {} is repeated only for the {side}", reader.number));
        }
    }
}

fn describe(message: Named<'_>, field: &Field) -> String {
    let group = if field.kind == Type::Group { "group " } else { "" };
    message.target(field).map_or_else(|| field.keyword(), |target| format!("{group}{}", target.name()))
}

/// Types with the same encoding can replace each other.
fn encoding(kind: Type) -> &'static str {
    match kind {
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => "varint",
        Type::Sint32 | Type::Sint64 => "zigzag",
        Type::Fixed32 | Type::Sfixed32 => "fixed32",
        Type::Fixed64 | Type::Sfixed64 => "fixed64",
        Type::Float => "float",
        Type::Double => "double",
        Type::String | Type::Bytes => "bytes",
        Type::Message | Type::Group => "message",
    }
}
