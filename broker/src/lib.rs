//! A Millrace broker: the server (`broker/server/`) and its HTTP interface (`broker/http/`), started together.
//!
//! [`Broker`] runs one inside a test or another program. [`process`] runs one as the binary `millrace` does.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod apps;
#[doc(hidden)]
pub mod dev;
mod embedded;
mod ports;
pub mod process;
mod start;

pub use embedded::Broker;
pub use millrace_node::fault;
pub use millrace_server::error::StartError;
pub use millrace_server::{config, metrics};
