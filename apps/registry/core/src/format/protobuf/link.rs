//! Joins a Protobuf file with the files that it imports: referenced ones, and those that are built in.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use prost_reflect::DescriptorPool;

use super::built_in;
use super::describe::{self, Described};
use super::model::{File, Import};
use super::read::{UnresolvedFile, is_base64};
use super::resolve::{Resolved, resolve};
use crate::format::error::SchemaError;
use crate::format::limits::{NAME_BYTES, SCHEMA_BYTES};

type Linked<T> = Result<T, SchemaError>;

/// A file under the path by which it is imported.
pub(in crate::format) type Referenced<'a> = (&'a str, &'a Arc<File>);

#[derive(Debug)]
pub(in crate::format) struct Model {
    pub(in crate::format) file: Arc<File>,
    /// Decoding does not need it, and it takes most of the time.
    described: OnceLock<Described>,
}

/// A file that is read, with its names resolved.
struct ResolvedFile {
    unlinked: UnresolvedFile,
    resolved: Resolved,
    /// The first import that nothing provides.
    missing: Option<SchemaError>,
}

/// Whether no reference can replace the file at `path`.
pub(in crate::format) fn is_well_known(path: &str) -> bool {
    DescriptorPool::global().get_file_by_name(path).is_some()
}

/// Without `is_strict`, only a field of an unknown type makes a file that can be read invalid.
pub(in crate::format) fn parse(text: &str, references: &[Referenced<'_>], is_strict: bool) -> Linked<Model> {
    let opened = open(UnresolvedFile::read(text)?, references)?;
    if let Some(missing) = opened.missing.clone().filter(|_| is_strict || opened.resolved.undefined.is_some()) {
        return Err(missing);
    }
    let described = if is_strict { validate(&opened, text, references)?.into() } else { OnceLock::new() };
    match opened.resolved.undefined {
        Some(name) => Err(SchemaError::invalid(format!("name '{name}' is not defined"))),
        None => Ok(Model { file: Arc::new(opened.resolved.file), described }),
    }
}

impl Model {
    /// Takes the arguments with which the model was parsed.
    pub(in crate::format) fn described(&self, text: &str, references: &[Referenced<'_>]) -> &Described {
        self.described.get_or_init(|| {
            match UnresolvedFile::read(text).and_then(|unlinked| open(unlinked, references)) {
                Ok(opened) => validate(&opened, text, references)
                    .unwrap_or_else(|_| Described::of_flawed(text, Some(opened.resolved.plain))),
                Err(_) => Described::of_flawed(text, None),
            }
        })
    }
}

fn validate(opened: &ResolvedFile, text: &str, references: &[Referenced<'_>]) -> Linked<Described> {
    let described = describe::file(&opened.unlinked, &opened.resolved)?;
    if !is_base64(text) {
        return Ok(described);
    }
    // The registry stores the text, so it must be valid. A descriptor can state things that the language forbids.
    SCHEMA_BYTES.check(described.canonical.len())?;
    let again = open(UnresolvedFile::read(&described.canonical)?, references)?;
    Ok(Described { serialized: described.serialized, ..describe::file(&again.unlinked, &again.resolved)? })
}

fn open(unlinked: UnresolvedFile, references: &[Referenced<'_>]) -> Linked<ResolvedFile> {
    let mut imports = Vec::new();
    let mut missing = None;
    for (index, path) in (0..).zip(&unlinked.file.dependency) {
        NAME_BYTES.check(path.len())?;
        let referenced = references.iter().rfind(|(name, _)| name == path && !path.is_empty() && !is_well_known(path));
        match referenced.map(|(_, file)| Arc::clone(file)).or_else(|| built_in(path)) {
            Some(file) => {
                imports.push(Import {
                    path: path.clone(),
                    file,
                    is_public: unlinked.file.public_dependency.contains(&index),
                });
            }
            None => {
                let error = || SchemaError::invalid(format!("the import {path:?} is neither built in nor referenced"));
                missing.get_or_insert_with(error);
            }
        }
    }
    let mut resolved = resolve(unlinked.file.clone(), imports)?;
    resolved.file.is_well_known = unlinked.is_well_known;
    Ok(ResolvedFile { unlinked, resolved, missing })
}

/// Each of these few files is read once in a process.
pub(super) fn built_in(path: &str) -> Option<Arc<File>> {
    static READ: Mutex<BTreeMap<String, Arc<File>>> = Mutex::new(BTreeMap::new());
    let known = || READ.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(file) = known().get(path) {
        return Some(Arc::clone(file));
    }
    let unlinked = UnresolvedFile::well_known(path).or_else(|| UnresolvedFile::read(&built_in::text(path)?).ok())?;
    let file = Arc::new(open(unlinked, &[]).ok()?.resolved.file);
    Some(Arc::clone(known().entry(path.to_owned()).or_insert(file)))
}
