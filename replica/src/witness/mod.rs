//! The witness of a partition: a voter that stores the end of the log, and no record of it (rule R14).
//!
//! With a witness, a partition with an even number of replicas can lose half of them. The witness votes for a replica
//! that holds all records up to the end that the witness knows. It hosts the same consensus as a replica, and has the
//! same events and effects, apart from those about a log. It never leads, so no client turns to it.

mod core;
mod hard_state;
#[cfg(test)]
mod tests;

pub use self::core::Witness;
