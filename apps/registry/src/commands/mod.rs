//! The registry in the command line.

mod fetch;
mod guess;
mod records;
pub(crate) mod schema;

pub(crate) use records::RegistryClient;
