//! The server: actors that host the cores, listeners, HTTP admin, configuration, metrics and the command line.

#![forbid(unsafe_code)]

mod actor;
mod audit;
pub mod cli;
mod clock;
pub mod config;
mod descriptors;
mod election_log;
mod error;
mod follower;
mod http;
mod http_client;
mod inbox;
mod life;
mod listener;
mod logging;
mod login_workers;
pub mod metrics;
mod net;
mod oauth;
mod output;
mod own_client;
mod peer;
mod pulse;
mod random;
mod repeated_log;
mod server_state;
mod signals;
mod terminal;
mod tls;
mod workers;

pub use error::StartError;
