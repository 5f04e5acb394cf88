//! Clients for the requests that the broker itself makes: in-process to this broker, or over the network to the other
//! brokers of the cluster.

pub mod cores;
pub mod error;
mod frames;
pub mod local;
pub mod metadata;
pub(crate) mod old_releases;
pub mod remote;
