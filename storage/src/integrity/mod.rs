//! Scrubbing and repair of flushed records. The scrub rereads them continuously at a bounded rate, and a repair
//! replaces corrupt records with copies from another replica.
//!
//! A sealed segment never changes, and its metadata is stored separately: its size, offsets and index in its index
//! file, and its epochs in the epoch cache. With this metadata, a check can recognise a corrupt batch and find
//! the next good batch without parsing the bytes in between. If the active segment is corrupt, it is sealed first.

mod check;
mod handle;
mod job;
mod next_intact;
mod read_for_repair;
mod rebuild;
mod repair;
#[cfg(test)]
pub(crate) mod tests;

pub use check::CorruptRange;
pub(crate) use check::{STEP, verify};
pub use handle::{DetectedBy, IntegritySnapshot, ScrubPermit, ScrubTurn, Scrubber};
pub(crate) use job::Cursor;
pub use job::{IntegrityJob, IntegrityResult, ScrubPosition};
pub(crate) use read_for_repair::REPAIR_READ;
pub(crate) use rebuild::LossReport;
pub use rebuild::{Rebuild, RebuildStep};
pub use repair::SegmentRepair;
