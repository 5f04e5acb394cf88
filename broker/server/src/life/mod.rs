//! Broker startup, periodic background tasks, and shutdown.

pub mod banner;
mod discovery_server;
mod duplicate;
pub mod entering;
pub mod identity;
mod initial_users;
pub(crate) mod janitor;
mod journals;
mod listener_probes;
mod lost_logs;
mod majority;
mod member;
mod metadata;
pub(crate) mod orphans;
mod peer_port;
mod peers;
pub mod preflight;
mod redundancy;
mod referral;
mod reminder;
mod reserve;
mod restored;
mod returning;
pub(crate) mod set_aside;
pub mod shutdown;
pub mod start;
mod tier_watch;
