//! The Kafka protocol layer of a broker: connections, one file per Kafka API key, fetch sessions, groups and the
//! metadata core.
//!
//! This crate uses no actix, sockets or clocks. Its parts are state machines, called cores. The broker runs them in
//! actors, and the simulator runs them in its scheduler.

#![forbid(unsafe_code)]

mod aborted;
pub mod api;
pub mod apps;
pub mod audit;
mod call;
pub mod command;
pub mod connection;
mod connection_state;
pub mod coordinator;
mod deadline;
pub mod fault;
mod fetch_session;
mod fidelity;
mod front_state;
pub mod group;
mod group_configs;
mod hanging;
pub mod host;
pub mod journals;
pub mod log_pools;
pub mod loggers;
pub mod login;
pub mod metadata_core;
pub mod mutation;
mod partition_counts;
mod policy;
mod producer_ids;
pub mod quota;
pub mod remote;
mod responses;
mod settings;
#[cfg(test)]
mod testing;
pub mod tiers;
pub mod transaction;
pub mod wire;

pub use api::BuildJob;
pub use call::{Answer, Call};
pub use fetch_session::FetchSessions;
pub use fidelity::warn_of_default_replicas;
pub use front_state::FrontState;
pub use partition_counts::PartitionCounts;
pub use producer_ids::ProducerIds;
pub use settings::{GroupSettings, Limits, OffsetsSettings, Settings};
