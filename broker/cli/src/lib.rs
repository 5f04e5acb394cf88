//! The command line: one file per command.
//!
//! Commands print control characters in names as escape sequences. `millrace consume` prints the contents of records
//! unchanged.

#![forbid(unsafe_code)]

mod acl;
mod admin;
mod adopt;
mod backup;
mod broker;
mod check;
mod clock;
mod cluster;
mod commands;
mod completion;
mod config;
mod connect;
mod consume;
mod counted;
pub mod dev;
mod dispatch;
mod docs;
mod error;
mod escape;
mod exit_code;
mod explain;
mod group;
mod group_describe;
mod group_idle;
mod http;
mod kafka_route;
mod kv;
mod kv_store;
mod lag;
mod line;
mod lock;
mod manual;
mod missing;
mod monitoring;
mod offsets;
mod outage;
mod partition;
mod password;
mod printer;
mod produce;
mod progress;
mod queue;
mod quota;
mod remote;
mod restore;
mod schema;
mod schema_fetch;
mod schema_guess;
mod secure;
mod security;
mod security_advice;
mod serve;
mod suggested;
mod topic;
mod topic_describe;
mod topic_space;
mod topic_tiers;
mod transaction;
mod undo;
mod user;
mod values;

pub use commands::{Cli, Command};
pub use dispatch::run;
pub use line::parse;
use printer::complain;
pub use serve::ServeArgs;

/// The result of a command. An error is printed on one line, followed by its causes.
pub type CliResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;
