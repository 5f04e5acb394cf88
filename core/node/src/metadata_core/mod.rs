//! The metadata core: one broker's copy of the replicated metadata, and the commands that change it.
//!
//! The metadata log (`millrace_metadata::log`) reaches consensus on entries and makes them durable. The core drives
//! that log, and starts, reconfigures and stops this broker's replicas as entries are applied.

mod core;
mod event;
mod initial_users;
mod leaders;
mod news;
mod orphans;
mod replicas;
mod retiring;
mod spread;
#[cfg(test)]
mod tests;
mod unknown;

use std::time::Duration;

pub use self::core::{MAX_QUEUED, MetadataCore, MetadataOptions};
pub use event::{MetadataEffect, MetadataEvent};
pub use orphans::Orphans;
pub(crate) use replicas::parts;
pub use replicas::{part, target};

/// The maximum time that a command's answer waits for the other brokers to apply the command's entry.
pub const SPREAD_WAIT: Duration = Duration::from_secs(1);

/// How long the answer to a command that created partitions waits for their leaders.
pub const LEADER_WAIT: Duration = Duration::from_secs(2);
