//! The services of a broker beside the Kafka protocol: health, history, lag, and the search in records. An application
//! adds its own through [`app::Service`].
//!
//! They reach clocks, threads, files and other brokers only through [`host::ServiceHost`]. Each acts in the name of a
//! [`caller::Caller`], whose ACLs apply.
//!
//! Public functions return boxed futures. The body of an `async fn` would be compiled in the crate that polls it, and
//! the crates above this one are optimized for size, not for speed.
//!
//! Services read the metadata and the replicas from `FrontState`, the state that the broker's request handlers share.
//! The real broker implements their host in `broker/http/src/host.rs`, and the simulator in
//! `testing/sim/src/world/services/host.rs`. Unit tests use a fake.
//!
//! - A service reaches the state that it keeps between requests through `Caller::state`.
//! - Fetches, produces and offset lookups go through `core/host/`, which also decides when each retry happens.
//! - A `ServiceError` has an HTTP status, because errors travel in that form between brokers and to the command line.

#![forbid(unsafe_code)]

pub mod app;
pub mod background;
pub mod broker_details;
pub mod bundle;
pub mod caller;
pub mod caller_client;
pub mod capacity;
pub mod codec;
pub mod command;
pub mod configs;
pub mod console_sessions;
mod degraded;
pub mod error;
pub mod explain;
mod fault_causes;
mod full_topics;
pub mod groups;
pub mod history;
pub mod host;
pub mod input;
pub mod lag;
pub mod mirrors;
pub mod missing;
pub mod moves;
pub mod moving;
pub mod offsets;
pub mod operation;
pub mod paging;
pub mod partitions;
mod position;
pub mod questions;
mod record_result;
pub mod records;
pub mod schemas;
pub mod sizes;
pub mod status;
pub mod streams;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod tiers;
pub mod time;
pub mod topic_list;
pub mod trim;
pub mod turns;
pub mod undo;
pub mod undrain;
mod unmovable;
pub mod verdict;

pub use lag::sample::QueueSample;
