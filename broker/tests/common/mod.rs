//! Test helpers: the kit, and those that need the broker's own crates or serve only these tests.
#![allow(dead_code, unreachable_pub, reason = "each test file uses a part of it")]

pub mod numbers;
pub mod peer_port;
pub mod proxy;
pub mod shell;
pub mod transactions;
pub mod users;

pub use millrace_kit::*;
