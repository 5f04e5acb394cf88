//! One client connection: requests in, calls to other cores, responses out in the order of the requests.

mod core;
mod event;
mod load;
mod request;
#[cfg(test)]
mod tests;

pub use self::core::Connection;
pub use event::{ConnectionEffect, ConnectionEvent};
pub use load::ConnectionLoad;

pub use crate::connection_state::{ConnectionState, Origin};
