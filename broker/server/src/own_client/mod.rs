//! Clients for the requests that the broker itself makes: in-process to this broker, or over the network to the other
//! brokers of the cluster.

mod codec;
pub mod cores;
pub mod error;
pub mod local;
pub mod metadata;
pub(crate) mod old_releases;
pub mod remote;
