//! Measures how far groups are behind, and finds the open transactions that hold them back
//! (`docs/internals/lag_and_history.md`). The lists of `groups` and the sampler of `history` both use it.

pub(crate) mod backlog;
pub(crate) mod coordinators;
pub(crate) mod jobs;
pub(crate) mod leaders;
pub(crate) mod positions;
pub(crate) mod sample;
pub(crate) mod transactions;
pub(crate) mod unread;
