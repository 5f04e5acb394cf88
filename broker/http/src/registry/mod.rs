//! The routes of the schema registry (`docs/internals/registry.md`).

mod asked;
mod dialect;
mod routes;

pub(crate) use dialect::{AtRoot, translate};
pub(crate) use routes::routes;
