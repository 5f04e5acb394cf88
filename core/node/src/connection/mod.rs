//! One client connection. It receives requests, calls other cores to serve them, and sends the responses in request
//! order.
//!
//! Reading pauses while `connection.max.in.flight.requests` requests or 32 MiB are unanswered, or 4 MiB of responses
//! are unsent.

mod core;
mod dispatch;
mod event;
mod gate;
mod in_flight;
mod load;
mod request;
#[cfg(test)]
mod tests;

pub use self::core::Connection;
pub use event::{ConnectionEffect, ConnectionEvent};
pub use load::ConnectionLoad;

pub use crate::connection_state::{ConnectionState, Origin};
