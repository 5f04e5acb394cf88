//! The plans of queues.

pub(in crate::plan) mod settings;
pub mod stakes;
