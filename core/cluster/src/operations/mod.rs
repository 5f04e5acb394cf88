//! Executes drains, decommissions, replacements and rebalances, and moves the replicas of a lost broker elsewhere
//! (membership P1 to P11; `docs/design/membership.md#operations`).
//!
//! [`Operations`] is the core, and every broker runs it. It stores nothing: the operations are in the metadata log, and
//! the next step follows from the current metadata. The log checks each command again, so a core with an outdated view
//! does no harm.
//!
//! # The host's duties
//!
//! 1. Send [`OperationsEvent::Changed`] after the directory has published an image, or a change of reachability.
//! 2. Send [`OperationsEvent::Leader`] after the leader of a local replica has changed, or the replica was removed.
//! 3. Deliver the messages of [`Subsystem::Operations`](crate::sessions::Subsystem::Operations).

mod automatic;
mod blocker;
mod codec;
mod context;
mod copies;
mod core;
mod estimate;
mod event;
mod execution;
mod handovers;
mod lost;
mod queue;
mod rates;
mod settings;
mod stuck;
mod survey;
#[cfg(test)]
mod tests;

pub use self::core::Operations;
pub use self::event::{OperationsEffect, OperationsEvent};
