//! The routes of the schema registry (`docs/internals/registry.md`).

mod asked;
mod dialect;
mod parameters;
mod routes;

pub(crate) use dialect::{AtRoot, MEDIA_TYPE, translate};
pub(crate) use routes::routes;
