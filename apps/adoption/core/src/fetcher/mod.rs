//! Copies the source's batches into the mirrors that this broker leads (rules E2, E3, E8).
//!
//! | file | content |
//! | --- | --- |
//! | `core.rs` | finds the mirrors, sends requests within the limits, and hands out the responses |
//! | `partition.rs` | one mirror's position, and the reasons to stop |
//! | `routes.rs` | the leaders at the source |
//! | `session.rs` | the requests to one broker of the source |
//! | `batches.rs` | the checks of fetched bytes |
//! | `deletions.rs` | the delay of the source's log start |
//! | `space.rs` | the pause at the reserve of a disk |
//! | `progress.rs` | the lag and the rates |

pub(crate) mod batches;
mod core;
mod deletions;
mod event;
mod partition;
mod progress;
mod routes;
mod session;
mod space;
#[cfg(test)]
pub(crate) mod tests;

pub use self::core::MirrorFetcher;
pub use self::event::{Effect, Event, TICK, outcome};

/// A partition, by the topic's name, which is the same on both sides.
type Key = (std::sync::Arc<str>, i32);
