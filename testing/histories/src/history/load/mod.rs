//! Client processes that use the cluster while faults are injected, and record their operations.

mod client;
mod drain;
mod group;
mod keys;
mod observer;
mod recorder;
mod shared;

pub(crate) use client::client;
pub(crate) use drain::drain_all;
pub(crate) use group::member;
pub(crate) use keys::user;
pub(crate) use observer::{committed, observer};
pub(crate) use recorder::Recorder;
pub(crate) use shared::{GROUP, INJECTOR, Load, TOPIC};
