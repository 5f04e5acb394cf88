//! Routed calls to a named broker: both ends of them, between the sessions and the tasks that ask and answer.
//!
//! `docs/internals/routed_calls.md` describes their way, and `millrace_cluster::calls::BrokerMessage` their bytes.
//! The commands of Kafka clients also reach the HTTP thread from here.

mod commands;
mod outbox;
mod switchboard;

pub use commands::{Queued, ServiceQueue};
pub(crate) use outbox::joined;
pub(crate) use switchboard::Failure;
pub use switchboard::{Incoming, Switchboard};
