//! Scrubbing and repair of flushed records. The scrub reads them again and again at a bounded rate, and corrupt ones
//! are replaced by those of another replica.
//!
//! A sealed segment never changes, and its contents are known apart from its bytes: extent and index from the sidecar,
//! epochs of the records from the epoch cache. So a corrupt batch can be distinguished from a good one, and the next
//! good batch after it is found although nothing in between can be read. The active segment is sealed when corruption
//! is found in it.

mod check;
mod handle;
mod job;
mod repair;
#[cfg(test)]
mod tests;

pub(crate) use check::STEP;
pub use check::{CorruptRange, intact_prefix};
pub use handle::{DetectedBy, ScrubTurn, Upkeep, UpkeepSnapshot};
pub(crate) use job::Cursor;
pub use job::{ScrubPosition, UpkeepJob, UpkeepResult};
pub use repair::SegmentRepair;
