//! The code that the coordinators of groups and of transactions share.
//!
//! A coordinator keeps its state, a [`Shard`], in one partition of an internal topic, and is the only writer of that
//! partition's log. It loads the state from the log, appends a record for each change, and sends each reply once the
//! records that the reply depends on are committed. After a failed append the end of the log is unknown, so the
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

mod batch;
mod checkpoint;
mod core;
mod early;
mod event;
mod id;
mod load;
mod serve;
mod shard;
mod transactional;

pub use self::core::{Backlog, Coordinator};
pub use event::{CoordinatorEffect, CoordinatorEvent};
pub use id::{CoordinatorId, CoordinatorRequest};
pub use shard::Shard;
