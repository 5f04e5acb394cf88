//! The witness of a partition: a voter that stores the log's epochs and end offset, but no records (rule R14).
//!
//! A witness breaks ties: a partition with an even number of data replicas keeps a majority after losing half of them.
//! The witness votes only for a replica whose log reaches the witness's stored position. It runs the same Raft state
//! machine as a replica, with the same events and effects except those that concern a log. It never leads and serves no
//! clients.

mod core;
mod hard_state;
#[cfg(test)]
mod tests;

pub use self::core::Witness;
