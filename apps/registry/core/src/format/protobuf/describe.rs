//! Lets the library validate a file, and derives its canonical form, its descriptor and its fingerprints.

use std::collections::BTreeSet;
use std::str::Lines;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorError, DescriptorPool};

use super::foreign::{Choice, Remover};
use super::guard::Guard;
use super::read::{UnresolvedFile, uses_meta};
use super::resolve::Resolved;
use super::{print, stubs, wire};
use crate::format::error::SchemaError;
use crate::format::identity::{Fingerprint, Identity};

/// The fields of `FileDescriptorProto` for the name, the imports, the source locations and the syntax.
const HEADER: [u32; 6] = [1, 3, 9, 10, 11, 12];
/// The name of the schema's own file among its imports. No import can have it.
const ROOT: &str = "";
/// Confluent's registry gives this name to a schema that came as text.
const DEFAULT_NAME: &str = "default";
/// The order in which Confluent's client for Java prints statements. Fields, groups and values have no keyword.
const ORDER: [&str; 12] = [
    "syntax ",
    "package ",
    "import \"",
    "import ",
    "option ",
    "reserved ",
    "extensions ",
    "oneof ",
    "message ",
    "enum ",
    "extend ",
    "service ",
];

#[derive(Debug)]
pub(in crate::format) struct Described {
    pub(in crate::format) canonical: String,
    /// The descriptor in base64, unless it would lack the tags on which rules depend.
    pub(in crate::format) serialized: Option<String>,
    /// The fingerprint of all that the canonical form lacks.
    pub(super) rest: u128,
    /// Whether the library has refused the file. The canonical form is its text then.
    pub(super) is_flawed: bool,
}

pub(super) fn file(unlinked: &UnresolvedFile, resolved: &Resolved) -> Result<Described, SchemaError> {
    let own = &unlinked.file;
    let mut guard = Guard::new();
    let mut pool = DescriptorPool::new();
    let has_defaults = own.message_type.iter().any(has_defaults) || !own.extension.is_empty();
    let stubs = stubs::of(&resolved.file, &resolved.used, has_defaults);
    let files = stubs.iter().map(|(import, _)| &*import.file).chain([&resolved.file]);
    let defined: BTreeSet<&str> = files.flat_map(|file| &file.extension_names).map(String::as_str).collect();
    for (import, stub) in &stubs {
        let checked = if import.file.is_well_known { Ok(()) } else { guard.file(stub, false) };
        let added =
            checked.and_then(|()| pool.add_file_descriptor_proto(stub.clone()).map_err(|error| explain(stub, &error)));
        added.map_err(|error| error.in_reference(&import.path))?;
    }
    if !unlinked.is_well_known {
        guard.file(own, unlinked.bytes.is_none())?;
    }
    // The library gets each visible file as a plain import. It follows public imports only one level deep in some
    // cases, and for an exponential time in others.
    let visible = resolved.file.visible_imports().into_iter().map(|import| import.path.clone()).collect();
    let header = header_of(own);
    let inner = FileDescriptorProto {
        name: Some(ROOT.to_owned()),
        dependency: visible,
        syntax: header.syntax.clone(),
        ..Default::default()
    };
    let mut add = |bytes: &[u8]| {
        // The library leaves the extensions of a refused file in its pool.
        let mut next = pool.clone();
        next.decode_file_descriptor_proto(&with_header(bytes, &inner)?[..]).map_err(|error| explain(own, &error))?;
        pool = next;
        Ok(())
    };
    let mut removed = match &unlinked.bytes {
        Some(bytes) => add(bytes).map(|()| Vec::new())?,
        None => add_text(own.clone(), &defined, &mut add)?,
    };
    removed.sort_unstable();
    let file = pool.get_file_by_name(ROOT).ok_or_else(|| SchemaError::invalid("the schema has no file"))?;
    let serialized = Some(STANDARD.encode(with_header(&file.encode_to_vec(), &header)?));
    Ok(Described {
        canonical: print::file(&file, &header)?,
        serialized,
        rest: Fingerprint::of(removed.join("\n")),
        is_flawed: false,
    })
}

/// Takes more and more options out, until the library accepts the file. Returns those options.
fn add_text(
    mut file: FileDescriptorProto,
    defined: &BTreeSet<&str>,
    add: &mut dyn FnMut(&[u8]) -> Result<(), SchemaError>,
) -> Result<Vec<String>, SchemaError> {
    let mut remover = Remover { choice: Choice::Undefined, defined, removed: Vec::new(), changes: 0 };
    file.source_code_info = None;
    remover.file(&mut file);
    let mut outcome = add(&file.encode_to_vec());
    for choice in [Choice::Meta, Choice::Custom, Choice::All] {
        let before = remover.changes;
        if outcome.is_err() {
            remover.choice = choice;
            remover.file(&mut file);
        }
        if remover.changes > before {
            outcome = add(&file.encode_to_vec());
        }
    }
    outcome.map(|()| remover.removed)
}

fn has_defaults(message: &DescriptorProto) -> bool {
    let mut fields = message.field.iter().chain(&message.extension);
    fields.any(|field| field.default_value.is_some() && field.type_name.is_some())
        || message.nested_type.iter().any(has_defaults)
}

fn header_of(file: &FileDescriptorProto) -> FileDescriptorProto {
    FileDescriptorProto {
        name: Some(Some(file.name()).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_NAME).to_owned()),
        dependency: file.dependency.clone(),
        public_dependency: file.public_dependency.clone(),
        weak_dependency: file.weak_dependency.clone(),
        syntax: file.syntax.clone().filter(|syntax| syntax == "proto3"),
        ..FileDescriptorProto::default()
    }
}

fn with_header(file: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, SchemaError> {
    Ok([header.encode_to_vec(), wire::without(file, &HEADER)?].concat())
}

fn explain(file: &FileDescriptorProto, error: &DescriptorError) -> SchemaError {
    let mut locations = file.source_code_info.iter().flat_map(|info| &info.location);
    match locations.find(|location| Some(&location.path[..]) == error.path()).and_then(|found| found.span.first()) {
        Some(line) => SchemaError::invalid(format!("line {}: {error}", i64::from(*line) + 1)),
        None => SchemaError::invalid(error.to_string()),
    }
}

impl Described {
    /// Describes a file that the library refuses, by its descriptor without options.
    pub(super) fn of_flawed(text: &str, plain: Option<FileDescriptorProto>) -> Self {
        let bytes = plain
            .filter(|_| !uses_meta(text))
            .and_then(|file| with_header(&file.encode_to_vec(), &header_of(&file)).ok());
        Self {
            canonical: text.to_owned(),
            serialized: bytes.map(|bytes| STANDARD.encode(bytes)),
            rest: 0,
            is_flawed: true,
        }
    }

    pub(in crate::format) fn identity(&self) -> Identity {
        let with_rest = |print: u128| Fingerprint::of([print.to_le_bytes(), self.rest.to_le_bytes()].concat());
        let canonical = with_rest(Fingerprint::of(&self.canonical));
        let sorted = |is_normal| {
            if self.is_flawed { canonical } else { with_rest(block(&mut self.canonical.lines(), is_normal)) }
        };
        Identity { canonical, resolved: sorted(false), normal: sorted(true) }
    }
}

/// Returns the fingerprint of the statements up to the end of their block, grouped by their kind. With `is_normal`,
/// only messages keep their order within a group, since records name them by their position.
fn block(lines: &mut Lines<'_>, is_normal: bool) -> u128 {
    let mut statements = Vec::new();
    while let Some(line) = lines.next().map(str::trim).filter(|line| *line != "}") {
        let mut hash = Fingerprint::default();
        hash.add(line);
        if line.ends_with('{') {
            hash.add(block(lines, is_normal).to_le_bytes());
        }
        let kind = ORDER.iter().position(|keyword| line.starts_with(keyword));
        let print = hash.finish();
        let rank = (is_normal && !line.starts_with("message ")).then_some(print);
        statements.extend((!line.is_empty()).then_some(((kind, line.ends_with('{'), rank), print)));
    }
    statements.sort_by_key(|(order, _)| *order);
    Fingerprint::of(statements.iter().flat_map(|(_, print)| print.to_le_bytes()).collect::<Vec<_>>())
}
