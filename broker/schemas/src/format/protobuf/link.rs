//! Reads a Protobuf schema from text or from a descriptor, and joins it with the files that it imports.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{FileDescriptorProto, SourceCodeInfo};
use prost_reflect::{DescriptorError, DescriptorPool, FileDescriptor};

use super::guard::Guard;
use super::{built_in, print, scan, wire};
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, Limit, NAME_BYTES, SCHEMA_BYTES};
use crate::format::source::Source;

/// The parser keeps some hundred bytes for each token.
const TOKENS: Limit = Limit(250_000, "tokens in a schema with its references");
/// The fields of `FileDescriptorProto` for the name, the imports, the source locations and the syntax.
const HEADER: [u32; 6] = [1, 3, 9, 10, 11, 12];
const SOURCE_LOCATIONS: u32 = 9;
/// The name of the schema's own file among its imports. No import can have it.
const ROOT: &str = "";

type Linked<T> = Result<T, SchemaError>;

#[derive(Debug)]
pub(in crate::format) struct Model {
    pub(in crate::format) file: FileDescriptor,
    pub(in crate::format) serialized: String,
}

/// Returns the model, the text and the canonical form.
pub(in crate::format) fn parse(text: &str, references: &[Source]) -> Linked<(Model, String, String)> {
    let (file, mut header) = Linker::new(references).root(text)?;
    let canonical = print::file(&file, &header)?;
    // Confluent's registry gives this name to a schema that came as text.
    header.name = header.name.filter(|name| !name.is_empty()).or_else(|| Some("default".to_owned()));
    let serialized = STANDARD.encode(with_header(&file.encode_to_vec(), &header)?);
    let model = Model { file, serialized };
    if !is_base64(text) {
        return Ok((model, text.to_owned(), canonical));
    }
    // The registry stores the text, so it must be valid. A descriptor can state things that the language forbids.
    SCHEMA_BYTES.check(canonical.len())?;
    let (file, header) = Linker::new(references).root(&canonical)?;
    let canonical = print::file(&file, &header)?;
    Ok((model, canonical.clone(), canonical))
}

/// Each statement in text has a `;` or a `{`.
fn is_base64(text: &str) -> bool {
    text.trim().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte))
}

fn parse_text(clean: &str) -> Linked<FileDescriptorProto> {
    let parsed = protox::file::File::from_source("schema", clean).map_err(|error| {
        // Only the debug form has the line and the column. The parser reports an invalid import as an invalid group.
        let cause = format!("{error:?}").replacen("schema:", "line ", 1);
        SchemaError::invalid(cause.replace("invalid group name", "invalid name of a group or path of an import"))
    })?;
    let mut file = FileDescriptorProto { name: None, ..parsed.into() };
    // Confluent's registry knows its own options without their import.
    let uses_meta = ["file", "message", "field", "enum", "enum_value"]
        .iter()
        .any(|kind| clean.contains(&format!("(.confluent.{kind}_meta)")));
    if uses_meta && file.package() != "confluent" && !file.dependency.iter().any(|path| path.ends_with(built_in::META))
    {
        file.dependency.push(built_in::META.to_owned());
    }
    Ok(file)
}

fn with_header(file: &[u8], header: &FileDescriptorProto) -> Linked<Vec<u8>> {
    Ok([header.encode_to_vec(), wire::without(file, &HEADER)?].concat())
}

/// A file whose names are not yet resolved.
struct Unlinked {
    bytes: Vec<u8>,
    header: Box<FileDescriptorProto>,
    locations: Option<SourceCodeInfo>,
}

impl Unlinked {
    fn new(file: FileDescriptorProto, bytes: Vec<u8>) -> Self {
        let FileDescriptorProto { name, dependency, public_dependency, weak_dependency, syntax, .. } = file;
        let syntax = syntax.filter(|syntax| syntax == "proto3");
        let header =
            FileDescriptorProto { name, dependency, public_dependency, weak_dependency, syntax, ..Default::default() };
        Self { bytes, header: Box::new(header), locations: file.source_code_info }
    }

    fn well_known(path: &str) -> Option<Self> {
        let file = DescriptorPool::global().get_file_by_name(path)?;
        Some(Self::new(file.file_descriptor_proto().clone(), file.encode_to_vec()))
    }

    fn explain(&self, error: &DescriptorError) -> SchemaError {
        let mut locations = self.locations.iter().flat_map(|info| &info.location);
        match locations.find(|location| Some(&location.path[..]) == error.path()).and_then(|found| found.span.first()) {
            Some(line) => SchemaError::invalid(format!("line {}: {error}", i64::from(*line) + 1)),
            None => SchemaError::invalid(error.to_string()),
        }
    }
}

struct Linker<'a> {
    references: &'a [Source],
    pool: DescriptorPool,
    guard: Guard,
    tokens: Budget,
    /// The files that an import of each file makes visible. The entry is `None` while the file is being linked.
    exports: BTreeMap<String, Option<BTreeSet<String>>>,
}

impl<'a> Linker<'a> {
    fn new(references: &'a [Source]) -> Self {
        let (pool, tokens) = (DescriptorPool::new(), Budget::new(TOKENS));
        Self { references, pool, guard: Guard::new(), tokens, exports: BTreeMap::new() }
    }

    fn root(mut self, text: &str) -> Linked<(FileDescriptor, FileDescriptorProto)> {
        let unlinked = self.read(text)?;
        self.link(ROOT, &unlinked)?;
        let file = self.pool.get_file_by_name(ROOT).ok_or_else(|| SchemaError::invalid("the schema has no file"))?;
        Ok((file, *unlinked.header))
    }

    fn read(&mut self, text: &str) -> Linked<Unlinked> {
        let from_text = !is_base64(text);
        let (file, bytes) = if from_text {
            let file = parse_text(&scan::prepare(text, &mut self.tokens)?)?;
            let bytes = file.encode_to_vec();
            (file, bytes)
        } else {
            let neither = || SchemaError::invalid("the schema is neither Protobuf text nor a descriptor in base64");
            let encoded = text.trim().trim_end_matches('=').replace(['\r', '\n'], "");
            let bytes = STANDARD_NO_PAD.decode(encoded).map_err(|_| neither())?;
            let bytes = wire::without(&bytes, &[SOURCE_LOCATIONS]).map_err(|_| neither())?;
            wire::check_nesting(&bytes, 0, &mut self.tokens)?;
            (FileDescriptorProto::decode(&bytes[..]).map_err(|_| neither())?, bytes)
        };
        // Some clients register their copy of descriptor.proto. The library works only with its own.
        if file.package() == "google.protobuf"
            && file.message_type.iter().any(|message| message.name() == "FileDescriptorProto")
            && let Some(own) = Unlinked::well_known("google/protobuf/descriptor.proto")
        {
            return Ok(own);
        }
        self.guard.file(&file, from_text)?;
        Ok(Unlinked::new(file, bytes))
    }

    fn open(&mut self, path: &str) -> Linked<Unlinked> {
        if let Some(file) = Unlinked::well_known(path) {
            return Ok(file);
        }
        let references = self.references;
        match (references.iter().rfind(|source| source.name == path && path != ROOT), built_in::text(path)) {
            (Some(source), _) => self.read(&source.text).map_err(|error| error.in_reference(path)),
            (None, Some(text)) => self.read(&text),
            (None, None) => {
                Err(SchemaError::invalid(format!("the import {path:?} is neither built in nor referenced")))
            }
        }
    }

    /// Returns the files that the import makes visible. The recursion enters each reference at most once.
    fn import(&mut self, path: &str) -> Linked<BTreeSet<String>> {
        NAME_BYTES.check(path.len())?;
        match self.exports.get(path) {
            Some(Some(exports)) => return Ok(exports.clone()),
            Some(None) => return Err(SchemaError::invalid(format!("the file {path:?} imports itself"))),
            None => {}
        }
        let unlinked = self.open(path)?;
        self.exports.insert(path.to_owned(), None);
        let exports = self.link(path, &unlinked).map_err(|error| error.in_reference(path))?;
        self.exports.insert(path.to_owned(), Some(exports.clone()));
        Ok(exports)
    }

    /// The library gets each visible file as a plain import. It follows public imports only one level deep in some
    /// cases, and for an exponential time in others.
    fn link(&mut self, path: &str, file: &Unlinked) -> Linked<BTreeSet<String>> {
        let header = &file.header;
        let (mut visible, mut exports) = (BTreeSet::new(), BTreeSet::from([path.to_owned()]));
        let mut seen = BTreeSet::new();
        let public: BTreeSet<i32> = header.public_dependency.iter().copied().collect();
        for (index, import) in (0..).zip(&header.dependency) {
            if !seen.insert(import) {
                return Err(SchemaError::invalid(format!("the file {import:?} is imported twice")));
            }
            let imported = self.import(import)?;
            if public.contains(&index) {
                exports.extend(imported.iter().cloned());
            }
            visible.extend(imported);
        }
        let is_import = |index: &i32| usize::try_from(*index).is_ok_and(|index| index < header.dependency.len());
        if !public.iter().chain(&header.weak_dependency).all(is_import) {
            return Err(SchemaError::invalid("a public or weak import is none of the imports"));
        }
        self.add(path, file, visible).map(|()| exports)
    }

    fn add(&mut self, path: &str, file: &Unlinked, visible: BTreeSet<String>) -> Linked<()> {
        let header = FileDescriptorProto {
            name: Some(path.to_owned()),
            dependency: visible.into_iter().collect(),
            syntax: file.header.syntax.clone(),
            ..Default::default()
        };
        let bytes = with_header(&file.bytes, &header)?;
        self.pool.decode_file_descriptor_proto(&bytes[..]).map_err(|error| file.explain(&error))
    }
}
