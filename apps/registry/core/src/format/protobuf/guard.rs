//! Checks a file before `prost-reflect` sees it. That library expects the output of a compiler.

use std::collections::BTreeSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use crate::format::error::SchemaError;
use crate::format::json_text::check_depth;
use crate::format::limits::{Budget, DEFINITIONS, Limit};

/// The lookup of a name copies it once for each enclosing scope.
const FULL_NAME_BYTES: Limit = Limit(512, "bytes in a full name");
const PACKAGE_PARTS: Limit = Limit(32, "parts in a package's name");
const MESSAGE_DEPTH: Limit = Limit(31, "levels of nested messages");
const OPTION_DEPTH: Limit = Limit(12, "levels of nesting in an option");
/// Each number is compared with each range.
const RANGES: Limit = Limit(1000, "ranges of numbers in a message or enum");
/// Some checks of the library are quadratic.
const PROTOBUF_DEFINITIONS: Limit = Limit(20_000, DEFINITIONS.1);
const LOOKUP_BYTES_PER_DEFINITION: usize = 1024;
/// The library searches all values of an enum for each default.
const DEFINITIONS_PER_ENUM_DEFAULT: usize = 10;

type Checked = Result<(), SchemaError>;

/// The uninterpreted options of any kind of definition.
macro_rules! options_of {
    ($definition:expr) => {
        $definition.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option[..])
    };
}

/// The state of the checks across the files of one schema.
pub(super) struct Guard {
    definitions: Budget,
    /// The simple name of each extended message, with the number. Two types for one number would cause a panic.
    extensions: BTreeSet<(String, i32)>,
    /// The simple names of groups and of map entries. The library cannot read an option that is both.
    groups: BTreeSet<String>,
    map_entries: BTreeSet<String>,
    from_text: bool,
}

impl Guard {
    pub(super) fn new() -> Self {
        Self {
            definitions: Budget::new(PROTOBUF_DEFINITIONS),
            extensions: BTreeSet::new(),
            groups: BTreeSet::new(),
            map_entries: BTreeSet::new(),
            from_text: true,
        }
    }

    pub(super) fn file(&mut self, file: &FileDescriptorProto, from_text: bool) -> Checked {
        self.from_text = from_text;
        if !matches!(file.syntax(), "" | "proto2" | "proto3") {
            let cause = format!("the syntax {:?} is not supported, only proto2 and proto3 are", file.syntax());
            return Err(SchemaError::invalid(cause));
        }
        let package = file.package();
        FULL_NAME_BYTES.check(package.len())?;
        PACKAGE_PARTS.check(package.split('.').count())?;
        if !package.is_empty() {
            package.split('.').try_for_each(identifier)?;
        }
        self.options(options_of!(file))?;
        file.message_type.iter().try_for_each(|message| self.message(message, package, 1))?;
        file.enum_type.iter().try_for_each(|enumeration| self.enumeration(enumeration, package))?;
        file.extension.iter().try_for_each(|extension| self.extension(extension, package))?;
        for service in &file.service {
            let name = self.define(package, service.name(), options_of!(service))?;
            for method in &service.method {
                self.define(&name, method.name(), options_of!(method))?;
                FULL_NAME_BYTES.check(method.input_type().len().max(method.output_type().len()))?;
            }
        }
        match self.groups.intersection(&self.map_entries).next() {
            Some(name) => Err(SchemaError::invalid(format!("{name} is both a group and a map entry"))),
            None => Ok(()),
        }
    }

    /// Returns the full name.
    fn define(&mut self, scope: &str, name: &str, options: &[UninterpretedOption]) -> Result<String, SchemaError> {
        // Each type and option in a definition is looked up in each enclosing scope.
        let lookup = scope.len() * scope.split('.').count() / LOOKUP_BYTES_PER_DEFINITION;
        self.definitions.spend(1 + lookup * (1 + options.len()))?;
        identifier(name)?;
        self.options(options)?;
        let full = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
        FULL_NAME_BYTES.check(full.len())?;
        Ok(full)
    }

    fn options(&mut self, options: &[UninterpretedOption]) -> Checked {
        for option in options {
            if !self.from_text {
                return Err(SchemaError::invalid("the descriptor has uninterpreted options: send it as text"));
            }
            self.definitions.spend(1)?;
            OPTION_DEPTH.check(option.name.len())?;
            check_depth(option.aggregate_value().as_bytes(), b"{<", b"}>", OPTION_DEPTH)?;
        }
        Ok(())
    }

    fn message(&mut self, message: &DescriptorProto, scope: &str, depth: usize) -> Checked {
        MESSAGE_DEPTH.check(depth)?;
        let name = self.define(scope, message.name(), options_of!(message))?;
        // The library reads all options through the messages of these names.
        if scope == "google.protobuf" && name.ends_with("Options") {
            return Err(SchemaError::invalid(format!("the message {name} is built in and cannot be defined again")));
        }
        if is_map_entry(message) {
            check_map_entry(message, &name)?;
            self.map_entries.insert(message.name().to_owned());
        }
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
        let extensions = message.extension_range.iter().map(|range| (range.start(), range.end()));
        ranges(reserved.chain(extensions).map(|(start, end)| (start, end.saturating_sub(1))).collect(), &name)?;
        message.extension_range.iter().try_for_each(|range| self.options(options_of!(range)))?;
        message.field.iter().try_for_each(|field| self.field(field, &name))?;
        // Such a field could share its number with an extension of another type.
        if let Some(field) = message.field.iter().find(|field| field.extendee.is_some()) {
            return Err(SchemaError::invalid(format!("the field {name}.{} claims to be an extension", field.name())));
        }
        for oneof in &message.oneof_decl {
            self.define(&name, oneof.name(), options_of!(oneof))?;
        }
        message.extension.iter().try_for_each(|extension| self.extension(extension, &name))?;
        message.enum_type.iter().try_for_each(|enumeration| self.enumeration(enumeration, &name))?;
        message.nested_type.iter().try_for_each(|nested| self.message(nested, &name, depth + 1))
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptorProto, scope: &str) -> Checked {
        let name = self.define(scope, enumeration.name(), options_of!(enumeration))?;
        ranges(enumeration.reserved_range.iter().map(|range| (range.start(), range.end())).collect(), &name)?;
        enumeration.value.iter().try_for_each(|value| self.define(scope, value.name(), options_of!(value)).map(drop))
    }

    fn extension(&mut self, extension: &FieldDescriptorProto, scope: &str) -> Checked {
        self.field(extension, scope)?;
        let extended = simple_name(extension.extendee());
        let number = extension.number();
        if !self.extensions.insert((extended.to_owned(), number)) {
            return Err(SchemaError::invalid(format!("two extensions of {extended} have the number {number}")));
        }
        Ok(())
    }

    fn field(&mut self, field: &FieldDescriptorProto, scope: &str) -> Checked {
        let name = self.define(scope, field.name(), options_of!(field))?;
        FULL_NAME_BYTES.check(field.type_name().len().max(field.extendee().len()))?;
        if field.default_value.is_some() && !field.type_name().is_empty() {
            self.definitions.spend(DEFINITIONS_PER_ENUM_DEFAULT)?;
        }
        if field.r#type() == Type::Group {
            self.groups.insert(simple_name(field.type_name()).to_owned());
        }
        if field.r#type() == Type::Bytes && !is_escaped(field.default_value().as_bytes()) {
            return Err(SchemaError::invalid(format!("the default of {name} has an invalid escape")));
        }
        Ok(())
    }
}

fn simple_name(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, simple)| simple)
}

fn identifier(name: &str) -> Checked {
    let valid = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|letter| letter.is_ascii_alphanumeric() || letter == b'_');
    if valid { Ok(()) } else { Err(SchemaError::invalid(format!("{name:?} is no valid name"))) }
}

/// The library slices the text at any byte, and adds up octal digits in one byte.
fn is_escaped(default: &[u8]) -> bool {
    let mut bytes = default.iter();
    while let Some(byte) = bytes.next() {
        if *byte == b'\\' {
            if matches!(bytes.as_slice(), [b'4'..=b'7', b'0'..=b'7', b'0'..=b'7', ..]) {
                return false;
            }
            bytes.next();
        }
    }
    default.is_ascii()
}

/// The library keeps one error for each pair of a number and a range that contains it.
fn ranges(mut inclusive: Vec<(i32, i32)>, owner: &str) -> Checked {
    RANGES.check(inclusive.len())?;
    inclusive.sort_unstable();
    if inclusive.iter().any(|(first, last)| first > last) || inclusive.windows(2).any(|pair| pair[0].1 >= pair[1].0) {
        return Err(SchemaError::invalid(format!("{owner} has ranges of numbers that are empty or overlap")));
    }
    Ok(())
}

pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    let in_text = options_of!(message).iter().any(|option| {
        option.name.iter().any(|part| part.name_part == "map_entry") && option.identifier_value() != "false"
    });
    in_text || message.options.as_ref().is_some_and(|options| options.map_entry())
}

fn check_map_entry(message: &DescriptorProto, name: &str) -> Checked {
    let is_plain = |field: &FieldDescriptorProto, number| {
        field.number() == number && field.label() == Label::Optional && field.oneof_index.is_none()
    };
    match &message.field[..] {
        [key, value]
            if is_plain(key, 1)
                && is_plain(value, 2)
                && key.type_name().is_empty()
                && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes) =>
        {
            Ok(())
        }
        _ => Err(SchemaError::invalid(format!("the map entry {name} needs a valid key as field 1 and a value as 2"))),
    }
}
