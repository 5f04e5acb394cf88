//! Cuts a file's imports down to what the library must see to validate that file. The work then grows with the file,
//! and not with its imports.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost::Message;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::model::{File, Import};

/// An import, and one of its outlines.
type OutlineIndex = (usize, usize);

/// Returns a descriptor for each import of `file`, each after those that it needs.
///
/// The types that the file has `used` are only names, and so are those that it defines again. Options need the
/// extensions with all their types, and the default of an enum needs its values.
pub(super) fn of<'a>(
    file: &'a File,
    used: &BTreeSet<String>,
    has_defaults: bool,
) -> Vec<(&'a Import, FileDescriptorProto)> {
    let imports = file.all_imports();
    let places = |name: &str| -> Vec<OutlineIndex> {
        let outline = |file: &File| Some(file.types[*file.names.get(name.trim_start_matches('.'))?].outline);
        imports.iter().enumerate().filter_map(|(at, import)| Some((at, outline(&import.file)?))).collect()
    };
    let mut open = Vec::new();
    let mut names = Vec::new();
    for (at, import) in imports.iter().enumerate().filter(|(_, import)| !import.file.extension_names.is_empty()) {
        let extending = import.file.outlines.iter().enumerate().filter(|(_, outline)| outline.has_extensions);
        open.extend(extending.map(|(index, _)| (at, index)));
        import.file.extensions.iter().for_each(|extension| add_names(extension, &mut names));
    }
    // The file's own options may have such a type. The library reads all options through well-known types.
    let is_whole = |place: &OutlineIndex| !file.extension_names.is_empty() || imports[place.0].file.is_well_known;
    open.extend(used.iter().flat_map(|name| places(name)).filter(is_whole));
    // The value tells whether the outline is needed whole.
    let mut wanted = BTreeMap::new();
    while let Some((at, index)) = {
        open.extend(names.drain(..).flat_map(|name| places(&name)));
        open.pop()
    } {
        let outline = &imports[at].file.outlines[index];
        if wanted.insert((at, index), true).is_none() && !outline.is_enum {
            add_all_names(&decoded(&outline.bytes), &mut names);
        }
    }
    for place in used.iter().chain(file.names.keys()).flat_map(|name| places(name)) {
        wanted.entry(place).or_insert(false);
    }
    let stub = |(at, import): (usize, &&'a Import)| {
        let mut stub = FileDescriptorProto {
            name: Some(import.path.clone()),
            package: Some(import.file.package.clone()).filter(|package| !package.is_empty()),
            syntax: import.file.is_proto3.then(|| "proto3".to_owned()),
            dependency: imports[..at].iter().map(|earlier| earlier.path.clone()).collect(),
            extension: import.file.extensions.clone(),
            ..FileDescriptorProto::default()
        };
        for (&(_, index), &is_whole) in wanted.range((at, 0)..(at + 1, 0)) {
            let outline = &import.file.outlines[index];
            match (outline.is_enum, is_whole) {
                (true, _) => stub.enum_type.push(bare_enum(decoded(&outline.bytes), is_whole || has_defaults)),
                (false, true) => stub.message_type.push(decoded(&outline.bytes)),
                (false, false) => stub.message_type.push(bare(decoded(&outline.bytes), has_defaults)),
            }
        }
        (*import, stub)
    };
    imports.iter().enumerate().map(stub).collect()
}

/// The bytes are this crate's own encoding of a `T`.
fn decoded<T: Message + Default>(bytes: &[u8]) -> T {
    T::decode(bytes).unwrap_or_default()
}

fn add_names(field: &FieldDescriptorProto, names: &mut Vec<String>) {
    names.extend(field.type_name.iter().chain(&field.extendee).cloned());
}

fn add_all_names(message: &DescriptorProto, names: &mut Vec<String>) {
    message.field.iter().chain(&message.extension).for_each(|field| add_names(field, names));
    message.nested_type.iter().for_each(|nested| add_all_names(nested, names));
}

fn bare(message: DescriptorProto, keeps_values: bool) -> DescriptorProto {
    DescriptorProto {
        name: message.name,
        nested_type: message.nested_type.into_iter().map(|nested| bare(nested, keeps_values)).collect(),
        enum_type: message.enum_type.into_iter().map(|nested| bare_enum(nested, keeps_values)).collect(),
        extension_range: message.extension_range,
        ..DescriptorProto::default()
    }
}

/// An enum needs one value, whose name must be free in the enclosing scope.
fn bare_enum(enumeration: EnumDescriptorProto, keeps_values: bool) -> EnumDescriptorProto {
    if keeps_values {
        return enumeration;
    }
    let value =
        EnumValueDescriptorProto { name: Some(format!("{}__0", enumeration.name())), number: Some(0), options: None };
    EnumDescriptorProto { name: enumeration.name, value: vec![value], ..EnumDescriptorProto::default() }
}
