//! Runs the release check in temporary repositories, in which scripts stand in for cargo, the simulator, the tests and
//! the broker.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails where an expectation fails")]

mod failures;
mod parts;
mod project;
mod version;
