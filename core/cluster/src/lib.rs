//! Communication between the brokers of a cluster: their sessions, and the table of partition leaders.
//!
//! [`sessions::Sessions`] carries the messages of replicas and metadata cores between brokers, and reports which
//! brokers are reachable. [`leaders::Leaders`] exchanges leader hints. It publishes leaders and reachability in the
//! [`Directory`], which any thread may read.

#![forbid(unsafe_code)]

pub mod calls;
pub mod concern;
mod directory;
mod frame;
pub mod join;
pub mod keys;
pub mod leaders;
pub mod mutation;
pub mod operations;
pub mod sessions;
pub mod trust;
pub mod vitals;

pub use directory::{
    Campaigns, Contact, Contacts, Directory, GossipState, GossipedLoad, Granted, Leader, Liveness, ObservedState,
    Presence, Progress, size,
};
pub use frame::Frame;
