//! The routes of the schema registry.

mod asked;
mod dialect;
mod handlers;
mod parameters;

pub(crate) use dialect::Confluent;
pub(crate) use handlers::routes;
