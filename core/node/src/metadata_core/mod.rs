//! The metadata core: one broker's copy of the replicated metadata, and the commands that change it.
//!
//! The metadata log (`millrace_metadata::log`) reaches consensus on entries and makes them durable. The core drives
//! that log, and starts, reconfigures and stops this broker's replicas as entries are applied.
//!
//! A metadata change can fail in these ways:
//!
//! - If the queue of commands is full, or no majority decides within 10 s, the answer is REQUEST_TIMED_OUT. In the
//!   second case, the change may still take effect.
//! - If the entry is too large, the answer is INVALID_REQUEST. Nothing was written, and the client must split the
//!   request.
//! - If the disk is full, or no descriptor is free, the answer is KAFKA_STORAGE_ERROR, and nothing was written.
//! - After a failed write or flush, changes get KAFKA_STORAGE_ERROR until a restart. Partitions still work.
//!
//! DeleteTopics is answered after all coordinators have deleted the topic's committed offsets.
//!
//! If the journal is empty and this broker founds the cluster, it writes the first entry, `Genesis`, with the cluster
//! id from `directory.json`. If the disk is full, the broker retries its registration every second, and meanwhile
//! serves the partitions that it knows.

mod apps;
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
