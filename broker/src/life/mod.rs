//! Broker startup, periodic background tasks, and shutdown.

pub(crate) mod banner;
mod duplicate;
pub(crate) mod entering;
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
mod redundancy;
mod reminder;
mod restored;
pub(crate) mod serve;
pub(crate) mod set_aside;
mod shutdown;
