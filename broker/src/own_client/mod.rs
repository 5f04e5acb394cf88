//! Clients for the broker's own requests: one in-process, to its own cores, and one to the other brokers of the
//! cluster.

mod codec;
pub(crate) mod local;
pub(crate) mod metadata;
pub(crate) mod remote;
