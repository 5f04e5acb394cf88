//! Builds the model of a file: finds the type behind each name, in the file or in its imports.
//!
//! It checks nothing else, so the records of a file with flaws stay readable.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FileDescriptorProto, MessageOptions,
};

use super::guard::is_map_entry;
use super::model::{Definition, Field, File, Import, TypeOutline, camel_case};
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, STEPS};

type Target = (Option<Arc<File>>, usize);

pub(super) struct Resolved {
    pub(super) file: File,
    /// The descriptor with full names and without options.
    pub(super) plain: FileDescriptorProto,
    /// The full names of the imported types that the file uses.
    pub(super) used: BTreeSet<String>,
    /// The first field's type that nothing defines.
    pub(super) undefined: Option<String>,
}

struct Resolver {
    file: File,
    /// The visible imports, and all of them. Other registries also find a type in the latter.
    imported: [Vec<Arc<File>>; 2],
    used: BTreeSet<String>,
    undefined: Option<String>,
    budget: Budget,
}

/// The guard has limited the depth of `plain`.
pub(super) fn resolve(mut plain: FileDescriptorProto, imports: Vec<Import>) -> Result<Resolved, SchemaError> {
    let package = plain.package().to_owned();
    let file = File { package: package.clone(), is_proto3: plain.syntax() == "proto3", imports, ..File::default() };
    let imported = [file.visible_imports(), file.all_imports()];
    let imported = imported.map(|all| all.into_iter().map(|import| Arc::clone(&import.file)).collect());
    let mut resolver = Resolver { file, imported, used: BTreeSet::new(), undefined: None, budget: Budget::new(STEPS) };
    let roots = plain.message_type.iter().enumerate().map(|(at, message)| resolver.declare(message, &package, at));
    let roots: Vec<usize> = roots.collect();
    for (at, enumeration) in (roots.len()..).zip(&plain.enum_type) {
        resolver.declare_enum(enumeration, &package, at);
    }
    for (message, index) in plain.message_type.iter_mut().zip(&roots) {
        let has_extensions = resolver.message(message, *index)?;
        resolver.file.outlines.push(TypeOutline { is_enum: false, has_extensions, bytes: message.encode_to_vec() });
    }
    for enumeration in &mut plain.enum_type {
        strip_enum(enumeration);
        resolver.file.outlines.push(TypeOutline {
            is_enum: true,
            has_extensions: false,
            bytes: enumeration.encode_to_vec(),
        });
    }
    resolver.extensions(&mut plain.extension, &package)?;
    for service in &mut plain.service {
        service.options = None;
        for method in &mut service.method {
            method.options = None;
            resolver.qualify(&mut method.input_type, &package)?;
            resolver.qualify(&mut method.output_type, &package)?;
        }
    }
    plain.options = None;
    plain.source_code_info = None;
    let Resolver { file, used, undefined, .. } = resolver;
    Ok(Resolved { file: File { roots, extensions: plain.extension.clone(), ..file }, plain, used, undefined })
}

fn within(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

fn strip_enum(enumeration: &mut EnumDescriptorProto) {
    let numbers: BTreeSet<i32> = enumeration.value.iter().map(|value| value.number()).collect();
    let has_aliases = numbers.len() < enumeration.value.len();
    enumeration.options = has_aliases.then(|| EnumOptions { allow_alias: Some(true), ..EnumOptions::default() });
    enumeration.value.iter_mut().for_each(|value| value.options = None);
}

impl Resolver {
    fn add(&mut self, definition: Definition) -> usize {
        self.file.names.entry(definition.name.clone()).or_insert(self.file.types.len());
        self.file.types.push(definition);
        self.file.types.len() - 1
    }

    fn declare(&mut self, message: &DescriptorProto, scope: &str, outline: usize) -> usize {
        let name = within(scope, message.name());
        let is_map_entry = is_map_entry(message);
        let oneofs = message.oneof_decl.iter().map(|oneof| oneof.name().to_owned()).collect();
        let index = self.add(Definition { name: name.clone(), outline, oneofs, is_map_entry, ..Definition::default() });
        self.file.types[index].nested =
            message.nested_type.iter().map(|one| self.declare(one, &name, outline)).collect();
        message.enum_type.iter().for_each(|enumeration| self.declare_enum(enumeration, &name, outline));
        index
    }

    fn declare_enum(&mut self, enumeration: &EnumDescriptorProto, scope: &str, outline: usize) {
        let values = enumeration.value.iter().map(|value| (value.name().to_owned(), value.number())).collect();
        self.add(Definition {
            name: within(scope, enumeration.name()),
            outline,
            values: Some(values),
            ..Definition::default()
        });
    }

    /// Replaces `name` by the full name of its type, which is sought from `scope` outwards.
    fn qualify(&mut self, name: &mut Option<String>, scope: &str) -> Result<Option<Target>, SchemaError> {
        let Some(name) = name else { return Ok(None) };
        for imported in &self.imported {
            let mut next = Some(if name.starts_with('.') { "" } else { scope });
            while let Some(scope) = next {
                self.budget.spend(1 + imported.len() / 8)?;
                let full = within(scope, name.trim_start_matches('.'));
                let elsewhere =
                    || imported.iter().find_map(|file| file.names.get(&full).map(|at| (Some(Arc::clone(file)), *at)));
                if let Some(target) = self.file.names.get(&full).map(|index| (None, *index)).or_else(elsewhere) {
                    *name = format!(".{full}");
                    self.used.extend(target.0.is_some().then_some(full));
                    return Ok(Some(target));
                }
                next = (!scope.is_empty()).then(|| scope.rsplit_once('.').map_or("", |(outer, _)| outer));
            }
        }
        Ok(None)
    }

    /// Returns whether the message contains an extension.
    fn message(&mut self, message: &mut DescriptorProto, index: usize) -> Result<bool, SchemaError> {
        let Definition { name, nested, is_map_entry, .. } = &self.file.types[index];
        let name = name.clone();
        let nested = nested.clone();
        message.options = is_map_entry.then(|| MessageOptions { map_entry: Some(true), ..MessageOptions::default() });
        message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        message.extension_range.iter_mut().for_each(|range| range.options = None);
        message.enum_type.iter_mut().for_each(strip_enum);
        let mut fields = Vec::with_capacity(message.field.len());
        for field in &mut message.field {
            let resolved = self.field(field, &name)?;
            if resolved.target.is_none()
                && (field.type_name.is_some() || resolved.is_message() || resolved.kind == Type::Enum)
            {
                self.undefined.get_or_insert_with(|| field.type_name().to_owned());
            }
            fields.push(Field { oneof: resolved.oneof.filter(|at| *at < message.oneof_decl.len()), ..resolved });
        }
        fields.sort_by_key(|field| field.number);
        self.file.types[index].fields = fields;
        self.extensions(&mut message.extension, &name)?;
        let mut has_extensions = !message.extension.is_empty();
        for (inner, index) in message.nested_type.iter_mut().zip(nested) {
            has_extensions |= self.message(inner, index)?;
        }
        Ok(has_extensions)
    }

    /// Drops an extension whose types are unknown. No record needs it, and an importer could not be linked with it.
    fn extensions(&mut self, extensions: &mut Vec<FieldDescriptorProto>, scope: &str) -> Result<(), SchemaError> {
        for mut extension in std::mem::take(extensions) {
            let is_typed = self.field(&mut extension, scope)?.target.is_some() || extension.type_name.is_none();
            if self.qualify(&mut extension.extendee, scope)?.is_some() && is_typed {
                self.file.extension_names.insert(extension.name().to_owned());
                extensions.push(extension);
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &mut FieldDescriptorProto, scope: &str) -> Result<Field, SchemaError> {
        field.type_name.take_if(|name| name.is_empty());
        let target = self.qualify(&mut field.type_name, scope)?;
        if let Some((file, index)) = &target {
            let is_enum = file.as_deref().unwrap_or(&self.file).types[*index].values.is_some();
            let kind = if field.r#type() == Type::Group { Type::Group } else { Type::Message };
            field.set_type(if is_enum { Type::Enum } else { kind });
        }
        let is_packed = field.options.take().and_then(|options| {
            let mut written = options.uninterpreted_option.iter();
            let written = written.find(|option| matches!(&option.name[..], [only] if only.name_part == "packed"));
            options.packed.or_else(|| written.map(|option| option.identifier_value() == "true"))
        });
        let label = field.label();
        let kind = field.r#type();
        let is_explicit = !self.file.is_proto3 || field.oneof_index.is_some() || field.proto3_optional();
        Ok(Field {
            name: field.name().to_owned(),
            json_name: field.json_name.clone().filter(|name| *name != camel_case(field.name(), false)),
            number: field.number().cast_unsigned(),
            label,
            kind,
            target,
            oneof: field.oneof_index.filter(|_| !field.proto3_optional()).and_then(|at| usize::try_from(at).ok()),
            has_presence: label != Label::Repeated && (is_explicit || matches!(kind, Type::Message | Type::Group)),
            is_packed: is_packed.unwrap_or(self.file.is_proto3),
        })
    }
}
