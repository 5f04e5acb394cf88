//! A host for tests. It runs connections and replicas on a simulated disk, step by step and in a fixed order.
//!
//! The replicas and their storage are those of `core/replica/src/testing/`.

mod acls;
pub(crate) mod admin;
mod adopted;
mod neighbours;
mod requests;
mod routed;
mod world;

pub(crate) use millrace_replica::testing::{BROKER, Cluster, DIRECTORY, START_WALL, at_ms, batch, sequenced};
pub(crate) use requests::{fetch, produce, topic_name};
pub(crate) use world::World;

/// The listener of every connection.
pub(crate) const LISTENER: &str = "PLAINTEXT";
