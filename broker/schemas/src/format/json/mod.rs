//! JSON Schema, drafts 4 to 2020-12. No data is validated, and nothing is fetched.

mod compatibility;
mod containers;
mod keywords;
mod model;
mod parse;
mod sameness;
mod scalars;
mod uri;

pub(super) use compatibility::compare;
pub(super) use model::Model;
pub(super) use parse::parse;
