//! Broker startup, periodic background tasks, and shutdown.

pub(crate) mod banner;
pub(crate) mod janitor;
pub(crate) mod majority;
pub(crate) mod orphans;
mod peers;
pub(crate) mod serve;
pub(crate) mod shutdown;
