//! Compaction keeps the last record of each key and removes the older ones (`docs/internals/compaction.md`).
//!
//! A pass has two phases. It first collects the last offset of each key among the records that are not compacted yet
//! (the dirty records). It then rewrites the log from its start, one group of segments at a time.
//!
//! | file | holds |
//! | --- | --- |
//! | `plan.rs` | when a pass is due, which segments it takes, and which it merges |
//! | `pass.rs` | the steps of a pass, and their results |
//! | `mapping.rs`, `key_map.rs` | the first phase |
//! | `group.rs` | the second phase for one group of segments |
//! | `filter.rs`, `transactions.rs` | the decision about each batch and record |
//! | `reader.rs` | reads and verifies batches |
//! | `shrink.rs` | writes a segment of any log again without its deleted front |

mod filter;
mod group;
mod key_map;
mod mapping;
mod pass;
mod plan;
mod reader;
mod shrink;
#[cfg(test)]
mod tests;
mod transactions;

pub use pass::{Pass, PassEnd, PassResult};
pub(crate) use plan::{Backlog, Plan};
pub(crate) use shrink::{Shrink, is_worth};
