//! Requests to and from brokers of protocol 3 or older, during a rolling upgrade. Newer brokers use routed calls.
//!
//! This folder and `millrace_cluster::trust::Relay` can go when `OLDEST_PROTOCOL` becomes 4.

mod ask;
mod serve;

pub(super) use ask::OldBrokers;
pub(crate) use serve::serve;
