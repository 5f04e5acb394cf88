//! The Kafka protocol over blocking TCP or TLS, with minimal work per request.

pub mod cluster;
pub mod connection;
mod login;
pub mod settings;
mod stream;
pub mod versions;

pub use cluster::{Cluster, Led};
pub use connection::{Connection, Receiver, Sender};
