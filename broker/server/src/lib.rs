//! The server: the actors that host the cores, the listeners, the peer sockets, the configuration and the metrics.
//!
//! The public items serve the crates of the HTTP interface, the command line and the broker. They are not a stable API.

#![forbid(unsafe_code)]
#![allow(clippy::len_without_is_empty, reason = "the lengths of queues are read for metrics only")]

pub mod actor;
mod audit;
pub mod calls;
pub mod clock;
pub mod config;
pub mod descriptors;
mod election_log;
pub mod error;
mod file_watcher;
mod flush_watch;
pub mod inbox;
pub mod life;
mod listener;
pub mod logging;
mod login_workers;
pub mod metrics;
pub mod net;
mod oauth;
mod outdated_records;
pub mod output;
pub mod own_client;
pub mod peer;
pub mod pool_watch;
pub mod random;
mod recovery_log;
pub mod remote;
mod repeated_log;
pub mod signals;
pub mod state;
pub mod supervisor;
pub mod terminal;
pub mod tls;
mod watchdog;
mod workers;
