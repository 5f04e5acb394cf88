//! The names of the topics in which the applications keep their state.

use super::{CONSUMER_OFFSETS, TRANSACTION_STATE};

/// The topic in which the schema registry keeps its state, while it is on.
pub const SCHEMAS: &str = "_schemas";

/// The topics in which the cluster can keep its own state.
pub(crate) const STATE_TOPICS: [&str; 3] = [CONSUMER_OFFSETS, TRANSACTION_STATE, SCHEMAS];
