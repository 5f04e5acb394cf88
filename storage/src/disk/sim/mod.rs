//! An in-memory disk that simulates power loss, I/O errors, lack of space and corruption. It is deterministic for a
//! given seed.
//!
//! It tracks the page cache and the disk contents separately, in 4 KiB pages, and tracks which directory changes are
//! durable. A crash returns a new disk, so a test can crash the original repeatedly and get different outcomes.
//!
//! A power loss may do everything that POSIX and Linux allow, not just what one filesystem does:
//! - any subset of the dirty pages is written, torn at 512 bytes;
//! - any prefix of a file's unflushed length changes is applied;
//! - any subset of the unsynced directory changes is applied, but no change without the changes it depends on.

mod device;
mod fault;
mod file;
mod inode;
mod namespace;
mod random;
mod state;
#[cfg(test)]
mod tests;

pub use device::{CrashKind, SimDisk};
pub use fault::{Fault, FaultPlan, Operation};
