//! The keys and locks of a key-value store.

pub(super) mod gaps;
mod page;
pub(super) mod partition;

pub use page::{KeyPage, document, page};
pub use partition::KvPartition;
