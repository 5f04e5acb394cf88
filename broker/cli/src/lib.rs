//! The command line: one file per command. An application adds its own through [`app::Commands`].
//!
//! Commands print control characters in names as escape sequences. `millrace consume` prints the contents of records
//! unchanged.

#![forbid(unsafe_code)]

mod acl;
pub mod admin;
pub mod app;
mod broker;
mod check;
pub mod clock;
mod cluster;
mod commands;
mod completion;
mod config;
pub mod connect;
pub mod consume;
pub mod counted;
pub mod dev;
mod dispatch;
mod docs;
pub mod error;
mod escape;
pub mod exit_code;
mod explain;
mod group;
mod group_describe;
mod group_idle;
mod group_streams;
pub mod http;
pub mod kafka_route;
pub mod lag;
mod line;
pub mod manual;
pub mod missing;
mod monitoring;
mod offsets;
pub mod only_partition;
mod outage;
mod partition;
pub mod password;
pub mod printer;
pub mod processes;
mod produce;
mod progress;
mod quota;
pub mod restore;
pub mod schemas;
mod secure;
pub mod security;
pub mod security_advice;
mod serve;
pub mod suggested;
pub mod topic;
mod topic_describe;
mod topic_space;
mod topic_tiers;
mod transaction;
pub mod undo;
mod user;
pub mod values;
pub mod watchdog;

pub use commands::{Command, program};
pub use dispatch::{Wiring, run};
pub use line::{Cli, parse};
pub use printer::complain;
pub use serve::ServeArgs;

/// The result of a command. An error is printed on one line, followed by its causes.
pub type CliResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;
