//! The real stores of tiered storage: S3 and its compatibles, GCS, Azure, HDFS and a directory.
//!
//! A call blocks. Brokers and commands share one policy for it (`policy.rs`); the threads belong to the server.

#![forbid(unsafe_code)]

mod buffers;
mod cloud;
pub mod contract;
mod credentials;
pub mod http_client;
mod open;
mod options;
mod policy;
mod progress;
mod proxy;
mod socket;
mod store;
mod tree;
mod web;

pub use open::{open, open_beside};
pub use options::{Credentials, OpenError, S3Options, StoreOptions};
pub use progress::Progress;
pub use store::{RemoteStore, timed_out};
pub use tree::DataDisk;

#[cfg(test)]
mod tests;
