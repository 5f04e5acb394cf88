//! The server: actors that host the cores, listeners, HTTP admin, configuration, metrics and the command line.

#![forbid(unsafe_code)]

mod actor;
pub mod cli;
mod clock;
pub mod config;
mod descriptors;
mod election_log;
mod error;
mod http;
mod inbox;
mod life;
mod listener;
mod logging;
pub mod metrics;
mod net;
mod output;
mod own_client;
mod peer;
mod pulse;
mod random;
mod repeated_log;
mod server_state;
mod signals;
mod workers;

pub use error::StartError;
