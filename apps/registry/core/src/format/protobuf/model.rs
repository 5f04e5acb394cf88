//! The messages and enums of one file. A field points into the imported file that defines its type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost_reflect::prost::encoding::WireType;
use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

#[derive(Debug, Default)]
pub(in crate::format) struct File {
    pub(super) package: String,
    pub(super) is_proto3: bool,
    /// Whether it is one of `google/protobuf/`.
    pub(super) is_well_known: bool,
    pub(super) imports: Vec<Import>,
    /// The messages and enums, each before those that it contains.
    pub(super) types: Vec<Definition>,
    pub(super) names: BTreeMap<String, usize>,
    /// The messages outside of others, in their order.
    pub(super) roots: Vec<usize>,
    /// The messages and enums outside of others, from which an importer gets its stubs.
    pub(super) outlines: Vec<TypeOutline>,
    /// The extensions outside of messages, with full names.
    pub(super) extensions: Vec<FieldDescriptorProto>,
    /// The simple names of all its extensions.
    pub(super) extension_names: BTreeSet<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Import {
    pub(super) path: String,
    pub(super) file: Arc<File>,
    pub(super) is_public: bool,
}

/// The descriptor of a message or enum, with full names and without options.
#[derive(Debug)]
pub(super) struct TypeOutline {
    pub(super) is_enum: bool,
    pub(super) has_extensions: bool,
    pub(super) bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Definition {
    /// The full name.
    pub(super) name: String,
    /// The outline that contains it.
    pub(super) outline: usize,
    /// Those of an enum; `None` for a message.
    pub(super) values: Option<Vec<(String, i32)>>,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) nested: Vec<usize>,
    pub(super) oneofs: Vec<String>,
    pub(super) is_map_entry: bool,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    /// Only if the schema states one that the name does not imply.
    pub(super) json_name: Option<String>,
    pub(super) number: u32,
    pub(super) label: Label,
    pub(super) kind: Type,
    /// The message or enum, with its file unless that is the field's own.
    pub(super) target: Option<(Option<Arc<File>>, usize)>,
    /// An `optional` field of proto3 is in none.
    pub(super) oneof: Option<usize>,
    pub(super) has_presence: bool,
    pub(super) is_packed: bool,
}

/// A message or an enum, together with its file.
#[derive(Clone, Copy)]
pub(in crate::format) struct Named<'a> {
    pub(super) file: &'a File,
    pub(super) index: usize,
}

impl File {
    pub(super) const fn at(&self, index: usize) -> Named<'_> {
        Named { file: self, index }
    }

    pub(in crate::format) fn definitions(&self) -> usize {
        let parts =
            |one: &Definition| 2 + one.fields.len() + one.values.as_ref().map_or(0, Vec::len) + one.name.len() / 100;
        self.types.iter().map(parts).sum::<usize>() + 2 * self.extensions.len()
    }

    /// The messages that a record can be.
    pub(in crate::format) fn messages(&self) -> impl Iterator<Item = Named<'_>> {
        (0..self.types.len())
            .map(|index| self.at(index))
            .filter(|one| one.get().values.is_none() && !one.get().is_map_entry)
    }

    /// The names of the outer messages and of their fields. A group's field has no name of its own in the text.
    pub(in crate::format) fn own_names(&self) -> impl Iterator<Item = &str> {
        self.roots.iter().flat_map(|index| {
            let fields = self.types[*index].fields.iter().filter(|field| field.kind != Type::Group);
            [self.at(*index).local_name()].into_iter().chain(fields.map(|field| field.name.as_str()))
        })
    }

    /// All files that this one imports, also through others, each after those that it needs.
    pub(super) fn all_imports(&self) -> Vec<&Import> {
        self.reach(false)
    }

    /// The files whose types this one may use.
    pub(super) fn visible_imports(&self) -> Vec<&Import> {
        self.reach(true)
    }

    fn reach(&self, is_public_only: bool) -> Vec<&Import> {
        fn add<'a>(import: &'a Import, is_public_only: bool, seen: &mut BTreeSet<&'a str>, all: &mut Vec<&'a Import>) {
            if seen.insert(&import.path) {
                let inner = import.file.imports.iter().filter(|inner| inner.is_public || !is_public_only);
                inner.for_each(|inner| add(inner, is_public_only, seen, all));
                all.push(import);
            }
        }
        let mut seen = BTreeSet::new();
        let mut all = Vec::new();
        self.imports.iter().for_each(|import| add(import, is_public_only, &mut seen, &mut all));
        all
    }
}

impl<'a> Named<'a> {
    pub(super) fn get(self) -> &'a Definition {
        &self.file.types[self.index]
    }

    pub(in crate::format) fn name(self) -> &'a str {
        &self.get().name
    }

    /// The name without the package.
    pub(super) fn local_name(self) -> &'a str {
        self.name()[self.file.package.len()..].trim_start_matches('.')
    }

    pub(super) fn field(self, number: u32) -> Option<&'a Field> {
        let fields = &self.get().fields;
        fields.binary_search_by_key(&number, |field| field.number).ok().map(|at| &fields[at])
    }

    /// The message or enum of one of this message's fields.
    pub(super) fn target(self, field: &'a Field) -> Option<Self> {
        field.target.as_ref().map(|(file, index)| file.as_deref().unwrap_or(self.file).at(*index))
    }

    /// The entry of one of this message's fields, if that is a map.
    pub(super) fn entry(self, field: &'a Field) -> Option<Self> {
        self.target(field).filter(|target| field.is_repeated() && target.get().is_map_entry)
    }

    pub(super) fn path(self, field: &Field) -> String {
        format!("{}.{}", self.name(), field.name)
    }

    /// The field that stands for the whole message, in a wrapper or in the containers for JSON.
    pub(super) fn wrapped(self) -> Option<&'a Field> {
        match self.name().strip_prefix("google.protobuf.")? {
            "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
            | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => self.field(1),
            _ => None,
        }
    }
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Label::Repeated
    }

    pub(super) const fn is_message(&self) -> bool {
        matches!(self.kind, Type::Message | Type::Group)
    }

    /// The keyword of its type.
    pub(super) fn keyword(&self) -> String {
        self.kind.as_str_name().trim_start_matches("TYPE_").to_lowercase()
    }

    pub(super) const fn wire_type(&self) -> WireType {
        match self.kind {
            Type::Double | Type::Fixed64 | Type::Sfixed64 => WireType::SixtyFourBit,
            Type::Float | Type::Fixed32 | Type::Sfixed32 => WireType::ThirtyTwoBit,
            Type::String | Type::Bytes | Type::Message | Type::Group => WireType::LengthDelimited,
            _ => WireType::Varint,
        }
    }
}

pub(super) fn camel_case(name: &str, mut upper: bool) -> String {
    let mut camel = String::new();
    for letter in name.chars() {
        if letter != '_' {
            camel.push(if upper { letter.to_ascii_uppercase() } else { letter });
        }
        upper = letter == '_';
    }
    camel
}
