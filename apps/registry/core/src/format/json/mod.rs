//! JSON Schema, drafts 4 to 2020-12. Nothing is fetched.
//!
//! Each `$ref` must name a part of the schema or one of the schema's references. Without `$schema`, the spellings of
//! all drafts are accepted.

mod compatibility;
mod containers;
mod document;
mod keywords;
mod model;
mod parse;
mod sameness;
mod scalars;
mod uri;
mod validate;

pub(super) use compatibility::compare;
pub(super) use document::Document;
pub(super) use model::Model;
pub(super) use parse::link;
pub(super) use validate::Validator;
