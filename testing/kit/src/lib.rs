//! Starts Millrace brokers as processes and talks to them. It knows only the binary's command line and the wire.
//!
//! [`Broker`], [`cluster::Cluster`], [`joined::Joined`], [`Client`] and [`pki`] serve tests: they panic when a step
//! fails, or takes longer than [`DEADLINE`]. They run the binary that [`program`] finds. [`Process`], [`launch`],
//! [`Launcher`], [`wire`] and [`http`] return errors instead, so tools use them too.

#![forbid(unsafe_code)]
#![allow(clippy::expect_used, reason = "a test ends where an expectation fails")]

mod binary;
mod broker;
mod client;
pub mod cluster;
pub mod http;
pub mod joined;
pub mod launch;
mod launcher;
pub mod openapi;
pub mod pki;
mod process;
mod requests;
mod waiting;
pub mod wire;

pub use binary::{binary, command, command_at, lasting_address, program, with_signals};
pub use broker::{Broker, Starting};
pub use client::{Client, commit};
pub use launcher::{Launcher, Place};
pub use process::Process;
pub use requests::{api_versions, fetch_request, frame, produce_request, text};
pub use rustix::process::Signal;
pub use waiting::{DEADLINE, poll, signal, until, wait};
