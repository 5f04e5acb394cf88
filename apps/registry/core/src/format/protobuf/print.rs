//! Prints a Protobuf file as text, which is its canonical form.
//!
//! Records name their message by its position. Map fields and groups declare messages too, so the other nested
//! messages are printed between the fields, at their positions.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    OneofDescriptor, ServiceDescriptor, Value,
};

use super::model::camel_case;
use super::options::{self, quote};
use crate::format::error::SchemaError;
use crate::format::limits::TOTAL_BYTES;

const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

type Printed = Result<(), SchemaError>;

/// `header` has the imports as the schema states them.
pub(super) fn file(file: &FileDescriptor, header: &FileDescriptorProto) -> Result<String, SchemaError> {
    let mut printer = Printer { text: String::new(), depth: 0, is_proto3: header.syntax() == "proto3" };
    printer.line(if printer.is_proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" })?;
    if !file.package_name().is_empty() {
        printer.line(&format!("package {};", file.package_name()))?;
    }
    printer.gap();
    for (index, import) in (0..).zip(&header.dependency) {
        let weak = if header.weak_dependency.contains(&index) { "weak " } else { "" };
        let kind = if header.public_dependency.contains(&index) { "public " } else { weak };
        printer.line(&format!("import {kind}{};", quote(import.as_bytes())))?;
    }
    printer.gap();
    printer.options(&file.options())?;
    printer.scope(file.messages().collect(), file.extensions().map(Field::extension).collect())?;
    file.enums().try_for_each(|enumeration| printer.enumeration(&enumeration))?;
    file.services().try_for_each(|service| printer.service(&service))?;
    Ok(printer.text.trim_end().to_owned() + "\n")
}

/// The name of a field's type, as a schema states it.
fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(enumeration) => format!(".{}", enumeration.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

/// A field or an extension.
struct Field {
    proto: FieldDescriptorProto,
    kind: Kind,
    options: DynamicMessage,
    default: Option<Value>,
    /// The first line of the enclosing `oneof` or `extend`, and the `oneof` itself.
    block: Option<(String, Option<OneofDescriptor>)>,
}

impl Field {
    fn plain(field: FieldDescriptor) -> Self {
        let proto = field.field_descriptor_proto().clone();
        let oneof = field.containing_oneof().filter(|_| !proto.proto3_optional());
        let block = oneof.map(|oneof| (format!("oneof {}", oneof.name()), Some(oneof)));
        let default = proto.default_value.is_some().then(|| field.default_value());
        Self { proto, kind: field.kind(), options: field.options(), default, block }
    }

    fn extension(field: ExtensionDescriptor) -> Self {
        let proto = FieldDescriptorProto { json_name: None, ..field.field_descriptor_proto().clone() };
        let block = Some((format!("extend .{}", field.containing_message().full_name()), None));
        let default = proto.default_value.is_some().then(|| field.default_value());
        Self { proto, kind: field.kind(), options: field.options(), default, block }
    }

    fn heading(&self) -> Option<&str> {
        self.block.as_ref().map(|(heading, _)| heading.as_str())
    }

    /// The message that this field declares, if it is a map or a group.
    fn declares(&self) -> Option<&MessageDescriptor> {
        let message = self.kind.as_message()?;
        let is_map = message.is_map_entry()
            && self.proto.label() == Label::Repeated
            && self.block.is_none()
            && message.name() == camel_case(self.proto.name(), true) + "Entry";
        (is_map || self.proto.r#type() == Type::Group).then_some(message)
    }
}

struct Printer {
    text: String,
    depth: usize,
    is_proto3: bool,
}

impl Printer {
    fn line(&mut self, line: &str) -> Printed {
        self.text.extend(["  ".repeat(self.depth).as_str(), line, "\n"]);
        TOTAL_BYTES.check(self.text.len())
    }

    fn gap(&mut self) {
        if self.depth == 0 && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    fn open(&mut self, heading: &str) -> Printed {
        self.gap();
        self.line(&format!("{heading} {{"))?;
        self.depth += 1;
        Ok(())
    }

    fn close(&mut self) -> Printed {
        self.depth -= 1;
        self.line("}")
    }

    fn options(&mut self, options: &DynamicMessage) -> Printed {
        options::list(options)?.iter().try_for_each(|option| self.line(&format!("option {option};")))
    }

    fn message(&mut self, heading: &str, message: &MessageDescriptor) -> Printed {
        let proto = message.descriptor_proto();
        self.open(heading)?;
        self.options(&message.options())?;
        self.reserved_names(&proto.reserved_name)?;
        let reserved = proto.reserved_range.iter().map(|range| ("reserved", range.start(), range.end()));
        let extensions = proto.extension_range.iter().map(|range| ("extensions", range.start(), range.end()));
        for (keyword, start, end) in reserved.chain(extensions) {
            self.range(keyword, start, end.saturating_sub(1), MAX_FIELD_NUMBER)?;
        }
        let declared = proto.field.iter().filter_map(|field| message.get_field_by_name(field.name()));
        let fields = declared.map(Field::plain).chain(message.child_extensions().map(Field::extension)).collect();
        self.scope(message.child_messages().collect(), fields)?;
        message.child_enums().try_for_each(|enumeration| self.enumeration(&enumeration))?;
        self.close()
    }

    /// Prints the messages and the fields of a file or a message.
    fn scope(&mut self, messages: Vec<MessageDescriptor>, fields: Vec<Field>) -> Printed {
        let positions: BTreeMap<&str, usize> = messages.iter().map(MessageDescriptor::full_name).zip(0..).collect();
        let position = |field: &Field| positions.get(field.declares()?.full_name()).copied();
        let declared: BTreeSet<usize> = fields.iter().filter_map(position).collect();
        let mut waiting = messages.iter().enumerate().filter(|(index, _)| !declared.contains(index)).peekable();
        for block in fields.chunk_by(|first, second| first.block.is_some() && first.heading() == second.heading()) {
            let next = block.iter().find_map(position).unwrap_or(0);
            while let Some((_, message)) = waiting.next_if(|(index, _)| *index < next) {
                self.message(&format!("message {}", message.name()), message)?;
            }
            if let Some((heading, oneof)) = &block[0].block {
                self.open(heading)?;
                oneof.iter().try_for_each(|oneof| self.options(&oneof.options()))?;
            }
            // Only a message of this scope is printed inside its field, so the recursion follows the nesting.
            block.iter().try_for_each(|field| self.field(field, position(field).map(|index| &messages[index])))?;
            if block[0].block.is_some() {
                self.close()?;
            }
        }
        waiting.try_for_each(|(_, message)| self.message(&format!("message {}", message.name()), message))
    }

    fn field(&mut self, field: &Field, declared: Option<&MessageDescriptor>) -> Printed {
        let proto = &field.proto;
        let mut options = Vec::new();
        let name = proto.name();
        let number = proto.number();
        if let Some(default) = &field.default {
            options.push(format!("default = {}", options::constant(default, &field.kind)?));
        }
        if let Some(json_name) = proto.json_name.as_ref().filter(|json_name| **json_name != camel_case(name, false)) {
            options.push(format!("json_name = {}", quote(json_name.as_bytes())));
        }
        options.extend(options::list(&field.options)?);
        let options = in_brackets(&options);
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if matches!(field.block, Some((_, Some(_)))) => "",
            Label::Optional if self.is_proto3 && !proto.proto3_optional() => "",
            Label::Optional => "optional ",
        };
        match (declared, proto.r#type()) {
            (Some(group), Type::Group) => {
                self.message(&format!("{label}group {} = {number}{options}", group.name()), group)
            }
            (None, Type::Group) => Err(SchemaError::invalid(format!("the group {name} is defined in another scope"))),
            (Some(entry), _) => {
                let types: Vec<String> = entry.fields().map(|field| type_name(&field.kind())).collect();
                self.line(&format!("map<{}> {name} = {number}{options};", types.join(", ")))
            }
            (None, _) => self.line(&format!("{label}{} {name} = {number}{options};", type_name(&field.kind))),
        }
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) -> Printed {
        let proto = enumeration.enum_descriptor_proto();
        self.open(&format!("enum {}", enumeration.name()))?;
        self.options(&enumeration.options())?;
        self.reserved_names(&proto.reserved_name)?;
        for range in &proto.reserved_range {
            self.range("reserved", range.start(), range.end(), i32::MAX)?;
        }
        for value in proto.value.iter().filter_map(|value| enumeration.get_value_by_name(value.name())) {
            let options = in_brackets(&options::list(&value.options())?);
            self.line(&format!("{} = {}{options};", value.name(), value.number()))?;
        }
        self.close()
    }

    fn service(&mut self, service: &ServiceDescriptor) -> Printed {
        self.open(&format!("service {}", service.name()))?;
        self.options(&service.options())?;
        for method in service.methods() {
            let side = |streams: bool, message: MessageDescriptor| {
                format!("({}.{})", if streams { "stream " } else { "" }, message.full_name())
            };
            let input = side(method.is_client_streaming(), method.input());
            let output = side(method.is_server_streaming(), method.output());
            self.open(&format!("rpc {} {input} returns {output}", method.name()))?;
            self.options(&method.options())?;
            self.close()?;
        }
        self.close()
    }

    fn reserved_names(&mut self, names: &[String]) -> Printed {
        names.iter().try_for_each(|name| self.line(&format!("reserved {};", quote(name.as_bytes()))))
    }

    fn range(&mut self, keyword: &str, first: i32, last: i32, max: i32) -> Printed {
        self.line(&match last {
            _ if last == first => format!("{keyword} {first};"),
            _ if last >= max => format!("{keyword} {first} to max;"),
            _ => format!("{keyword} {first} to {last};"),
        })
    }
}

fn in_brackets(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
