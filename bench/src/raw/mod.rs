//! The requests that the workloads send over raw connections. Responses to Produce and Fetch are parsed in place.

pub(crate) mod fetch;
pub(crate) mod log_dirs;
pub(crate) mod payload;
pub(crate) mod produce;
mod reader;
