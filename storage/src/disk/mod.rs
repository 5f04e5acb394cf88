//! The interface to the disk: a few operations with defined durability, with a real, an overlay and a simulated
//! implementation.
//!
//! # Durability guarantees
//!
//! | operation | is in the page cache and survives `kill -9` | survives a power loss after |
//! |---|---|---|
//! | `write_at`, `zero` | at once | `flush` of the file, or `sync_all` |
//! | `create`, `allocate`, `truncate` (the length) | at once | `flush` of the file, or `sync_all` |
//! | `create`, `rename`, `remove_file`, `create_dir`, `remove_dir_all` (the name) | at once | `sync_dir` of the parent, or `sync_all` |
//!
//! Before that, a power loss may keep any part of the changes: any subset of 4 KiB pages, torn at 512 bytes, in any
//! order.
//!
//! After a failed flush the pages are clean in the cache and in any state on the disk, and a later flush reports
//! success. That later flush only makes the lengths of files durable, which are metadata of the filesystem.

mod contract;
mod descriptors;
mod error;
mod mmap;
mod overlay;
mod read_ahead;
mod real;
mod real_file;
mod sim;

pub use contract::{DirEntry, Disk, File, FileRef, Space};
pub use error::DiskError;
pub use mmap::mapped_count;
pub use overlay::OverlayDisk;
pub(crate) use read_ahead::ReadAhead;
pub use real::RealDisk;
pub use sim::{CrashKind, Fault, FaultPlan, Operation, SimDisk};
