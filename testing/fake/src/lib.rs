//! A fake Kafka cluster of one broker, with faults that a test scripts.
//!
//! [`Kafka`] is a state machine without I/O. A test sets its fields, and hands it requests. [`Server`] puts it behind a
//! socket. The simulator's stored seeds depend on its answers.

#![forbid(unsafe_code)]
#![allow(clippy::expect_used, reason = "a test ends where an expectation fails")]

mod admin;
mod answer;
mod frame;
mod groups;
mod log;
mod records;
mod server;
mod state;

pub use answer::Unanswered;
pub use frame::Request;
pub use log::Log;
pub use server::Server;
pub use state::{Fault, Kafka, Topic, TopicAcl};
