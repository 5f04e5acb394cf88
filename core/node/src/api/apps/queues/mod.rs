//! The handlers of queues.

pub(in crate::api) mod carried;
pub(in crate::api) mod guard;
