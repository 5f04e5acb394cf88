//! Reads one Protobuf file from text or from a descriptor, without its imports.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::guard::Guard;
use super::{built_in, scan, wire};
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, Limit};

/// The parser keeps some hundred bytes for each token.
const TOKENS: Limit = Limit(250_000, "tokens in a schema");
const IMPORTS: Limit = Limit(1000, "imports");
const SOURCE_LOCATIONS: u32 = 9;

/// A file whose names are not yet resolved.
pub(super) struct UnresolvedFile {
    pub(super) file: FileDescriptorProto,
    /// The file as it came, if that was a descriptor. Decoding has lost its custom options.
    pub(super) bytes: Option<Vec<u8>>,
    pub(super) is_well_known: bool,
}

/// Each statement in text has a `;` or a `{`.
pub(in crate::format) fn is_base64(text: &str) -> bool {
    text.trim().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte))
}

fn parse_text(clean: &str) -> Result<FileDescriptorProto, SchemaError> {
    let parsed = protox::file::File::from_source("schema", clean).map_err(|error| {
        // Only the debug form has the line and the column. The parser reports an invalid import as an invalid group.
        let cause = format!("{error:?}").replacen("schema:", "line ", 1);
        SchemaError::invalid(cause.replace("invalid group name", "invalid name of a group or path of an import"))
    })?;
    let mut file = FileDescriptorProto { name: None, ..parsed.into() };
    // Confluent's registry knows its own options without their import.
    if uses_meta(clean)
        && file.package() != "confluent"
        && !file.dependency.iter().any(|path| path.ends_with(built_in::META))
    {
        file.dependency.push(built_in::META.to_owned());
    }
    Ok(file)
}

/// Whether the text has one of Confluent's own options.
pub(in crate::format) fn uses_meta(text: &str) -> bool {
    ["file", "message", "field", "enum", "enum_value"].iter().any(|kind| {
        text.split(&format!("confluent.{kind}_meta")).skip(1).any(|rest| rest.trim_start().starts_with(')'))
    })
}

/// Other registries accept an import that stands twice. A client's library does not.
fn drop_repeated_imports(file: &mut FileDescriptorProto) -> Result<(), SchemaError> {
    let stated = std::mem::take(&mut file.dependency);
    IMPORTS.check(stated.len())?;
    let position = |path: &String, all: &[String]| all.iter().position(|known| known == path);
    for path in &stated {
        file.dependency.extend(position(path, &file.dependency).is_none().then(|| path.clone()));
    }
    for index in file.public_dependency.iter_mut().chain(&mut file.weak_dependency) {
        let new = usize::try_from(*index).ok().and_then(|index| position(stated.get(index)?, &file.dependency));
        *index = new.ok_or_else(|| SchemaError::invalid("a public or weak import is none of the imports"))? as i32;
    }
    Ok(())
}

impl UnresolvedFile {
    pub(super) fn well_known(path: &str) -> Option<Self> {
        let file = DescriptorPool::global().get_file_by_name(path)?;
        Some(Self {
            file: file.file_descriptor_proto().clone(),
            bytes: Some(file.encode_to_vec()),
            is_well_known: true,
        })
    }

    pub(super) fn read(text: &str) -> Result<Self, SchemaError> {
        let mut tokens = Budget::new(TOKENS);
        let (mut file, bytes) = if is_base64(text) {
            let neither = || SchemaError::invalid("the schema is neither Protobuf text nor a descriptor in base64");
            let encoded = text.trim().trim_end_matches('=').replace(['\r', '\n'], "");
            let bytes = STANDARD_NO_PAD.decode(encoded).map_err(|_| neither())?;
            let bytes = wire::without(&bytes, &[SOURCE_LOCATIONS]).map_err(|_| neither())?;
            wire::check_nesting(&bytes, 0, &mut tokens)?;
            (FileDescriptorProto::decode(&bytes[..]).map_err(|_| neither())?, Some(bytes))
        } else {
            (parse_text(&scan::prepare(text, &mut tokens)?)?, None)
        };
        // Some clients register their copy of descriptor.proto. The library works only with its own.
        if file.package() == "google.protobuf"
            && file.message_type.iter().any(|message| message.name() == "FileDescriptorProto")
            && let Some(own) = Self::well_known("google/protobuf/descriptor.proto")
        {
            return Ok(own);
        }
        Guard::new().file(&file, bytes.is_none())?;
        drop_repeated_imports(&mut file)?;
        Ok(Self { file, bytes, is_well_known: false })
    }
}
