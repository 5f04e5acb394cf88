//! Broker startup, periodic background tasks, and shutdown.

pub(crate) mod banner;
mod duplicate;
mod entering;
mod initial_users;
pub(crate) mod janitor;
mod knocking;
pub(crate) mod majority;
mod member;
mod metadata;
pub(crate) mod orphans;
mod peer_port;
mod peers;
pub(crate) mod preflight;
mod reminder;
pub(crate) mod serve;
pub(crate) mod shutdown;
