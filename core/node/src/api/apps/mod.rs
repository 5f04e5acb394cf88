//! The handlers of the applications.

pub(super) mod keys;
mod queues;

pub(super) use self::queues::{carried, guard};
