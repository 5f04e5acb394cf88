//! The real stores of tiered storage: S3 and its compatibles, GCS, Azure, HDFS and a directory.
//!
//! A store makes each call once and blocks meanwhile. Retries belong to the cores, and threads to the server.

#![forbid(unsafe_code)]

mod buffers;
mod cloud;
pub mod contract;
mod credentials;
pub mod http_client;
mod open;
mod options;
mod store;
mod tree;
mod web;

pub use open::open;
pub use options::{Credentials, OpenError, StoreOptions};
pub use store::{Store, time_limit, timed_out};

#[cfg(test)]
mod tests;
