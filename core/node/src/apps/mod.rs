//! The state that the connections of a broker share for the applications.

pub(crate) mod adoption;
pub mod queues;
pub mod registered;
