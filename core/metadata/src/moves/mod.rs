//! Decides which replicas an operation such as a decommission moves, and where to (membership P4, P7;
//! `docs/design/membership.md#operations`).
//!
//! [`Planner`] turns an image and the loads of its partitions into a list of moves. [`Traffic`] counts the moves that
//! are under way. [`obstacle`] tells whether an operation has reached its aim. The broker that runs an operation (the
//! executor) uses the same functions as the code that validates its commands, so the two agree.

mod aim;
mod layout;
mod level;
mod outage;
mod planner;
mod refill;
#[cfg(test)]
mod tests;
mod traffic;

pub(crate) use self::aim::{capacity, may_lower, successor_of};
pub use self::aim::{concerns, has_safer_witness, obstacle};
pub use self::layout::{Load, REPLICA_BYTES, Shift};
pub use self::outage::{Shortage, is_remnant, shortage, sign_of_cut};
pub(crate) use self::outage::{lacks_receiver, lacks_witness_host};
pub use self::planner::{Plan, PlannedMove, Planner, Space, UnreachableBrokers};
pub use self::traffic::{MAX_MOVES_PER_BROKER, MAX_MOVES_PER_COMMAND, MAX_OPEN_MOVES_PER_BROKER, Traffic, moving};
