//! The parts of a replica that only some topics need.

pub(crate) mod adoption;
pub(crate) mod keys;
pub(crate) mod queues;
pub(crate) mod tiering;
