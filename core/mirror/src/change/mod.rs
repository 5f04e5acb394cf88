//! Brings the source's topics, ACLs, quotas and offsets here. The executor and a promotion share these steps.

pub(crate) mod offsets;
mod propose;
pub(crate) mod scope;
pub(crate) mod security;
pub(crate) mod sweep;
pub(crate) mod topics;

pub(crate) use self::propose::{propose, raise_epoch};
