//! The start of a broker, its periodic work, and its end.

pub(crate) mod banner;
pub(crate) mod janitor;
pub(crate) mod majority;
pub(crate) mod orphans;
mod peers;
pub(crate) mod serve;
pub(crate) mod shutdown;
