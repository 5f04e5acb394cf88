//! Test helpers: the kit, and those that need the broker's own crates or serve only these tests.
#![allow(unreachable_pub, reason = "the module continues the kit's interface")]

pub mod numbers;
pub mod peer_port;
pub mod proxy;
pub mod shell;
pub mod site;
pub mod streams_app;
pub mod transactions;
pub mod users;

pub use millrace_kit::*;
