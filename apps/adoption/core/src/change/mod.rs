//! Brings the source's topics, ACLs, quotas and offsets here. The executor and the readiness check share these steps.

pub(crate) mod goals;
mod group_settings;
pub(crate) mod offsets;
pub(crate) mod pending;
mod propose;
pub(crate) mod queues;
pub(crate) mod scope;
pub(crate) mod security;
pub(crate) mod streams;
pub(crate) mod sweep;
pub(crate) mod topics;
pub(crate) mod transactions;

pub(crate) use self::propose::{fresh_image, propose, propose_if_supported, raise_epoch};
