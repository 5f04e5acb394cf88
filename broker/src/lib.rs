//! The broker: the server (`server/`) and its HTTP interface (`http/`), started together.

#![forbid(unsafe_code)]

pub mod process;
mod start;

pub use millrace_server::error::StartError;
pub use millrace_server::{config, metrics};
