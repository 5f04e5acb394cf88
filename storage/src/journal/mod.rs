//! An append-only file of records with checksums and snapshots, which keeps working on a full disk.
//!
//! The journal `name` is stored in `name-<generation>.journal`: a header, a snapshot, and the records appended since.
//! Each snapshot starts a new file with the next generation. Once the new file and its name are durable, the old file
//! is renamed to `name.spare` and reused for the next snapshot. Records and snapshots thus go into space that is
//! already allocated.
//!
//! Each record stores the position up to which the file was durable when the record was written. If a later record
//! shows that a bad record was durable, recovery reports corruption and truncates nothing. Otherwise the bad record is
//! a torn tail, which was never acknowledged. Checksums cover the generation and the position, so stale bytes are never
//! mistaken for records.

mod append;
mod ends;
mod error;
mod file;
mod frame;
mod names;
mod recover;
mod remains;
mod reused;
#[cfg(test)]
mod tests;

pub use append::{Journal, JournalFlush};
pub use ends::JOURNAL_ENDS;
pub(crate) use ends::{NotePlace, flush_ends};
pub use error::{JournalError, JournalOptions, JournalReport};
pub use remains::JournalRemains;
pub(crate) use remains::{copy_aside, search_copy};
pub(crate) use reused::{ReusedFile, Soundness, read_reused};
