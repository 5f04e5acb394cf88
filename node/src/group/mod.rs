//! The coordinator of the groups whose state is in one partition of `__consumer_offsets`.
//!
//! The state of these groups is a [`GroupShard`](millrace_coordinator::GroupShard). The coordinator is the only writer
//! of the partition's log. It loads the state from the log, appends a record for each change, and sends each reply once
//! the records that the reply depends on are committed. After a failed append the end of the log is unknown, so the
//! coordinator answers all waiting requests with an error and loads again. Requests that arrive during a load wait for
//! a limited time.
//!
//! ```text
//! Stopped --Start--> Waiting --this broker leads--> Loading --log replayed, epoch's start committed--> Serving
//!                       ^                              |                                               |   |
//!                       +---- epoch over --------------+------------------ epoch over, append failed --+  Stop
//!                                                                                                          v
//!                                                               Stopped <--append answered-- Stopping <----+
//! ```

mod checkpoint;
mod coordinator;
mod early;
mod event;
mod load;
mod serve;
mod stats;
#[cfg(test)]
mod tests;

pub use coordinator::GroupCoordinator;
pub use event::{GroupEffect, GroupEvent};
pub use stats::GroupCoordinatorStats;
