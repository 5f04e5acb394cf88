//! The plan, the executor and promotions, between real metadata and a source that the test edits.

mod executor;
pub(crate) mod kafka;
mod plan;
mod promotion;
mod queues;
mod readiness;
mod standby;
mod streams;
mod sweep;
mod transactions;
mod world;
