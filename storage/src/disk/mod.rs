//! The interface to the disk: a few operations with defined durability, with a real, an overlay and a simulated
//! implementation.
//!
//! # Durability guarantees
//!
//! | operation | is in the page cache and survives `kill -9` | survives a power loss after |
//! |---|---|---|
//! | `write_at`, `zero` | at once | `flush` of the file |
//! | `create`, `allocate`, `truncate` (the length) | at once | `flush` of the file |
//! | `create`, `rename`, `remove_file`, `create_dir`, `remove_dir_all` (the name) | at once | `sync_dir` of the parent |
//!
//! Until a change is durable, a power loss may keep any part of it. Any subset of the 4 KiB pages may reach the disk,
//! in any order, and a page may be torn at 512-byte boundaries.
//!
//! No operation flushes several files at once: `syncfs` neither empties the device's cache nor reports errors on every
//! filesystem (docs/design/storage.md).
//!
//! After a failed flush, the kernel marks the pages clean although their contents on disk are undefined. A later flush
//! reports success without rewriting them. It does make the file's length durable, since that is filesystem metadata.

mod contract;
mod descriptors;
mod error;
mod mapping_slot;
mod mmap;
mod overlay;
mod read_ahead;
mod real;
mod real_file;
pub(crate) mod reserve;
mod send;
mod sim;
mod touched;
mod usage;
mod whole;

pub use contract::{BLOCK, CacheStamp, DirEntry, Disk, File, FileRef, Space, WriteGuarantee};
pub use error::DiskError;
pub use mapping_slot::release_idle_mappings;
pub use mmap::mapped_count;
pub use overlay::OverlayDisk;
pub(crate) use read_ahead::{ReadAhead, load_short_end, read_around_errors, unreadable_pages};
pub use real::RealDisk;
pub use reserve::{RESERVE_DIR, Reserve, STAGED_RECORDS};
pub use send::send_mapped;
pub use sim::{CrashKind, Fault, FaultPlan, Operation, SimDisk};
pub use touched::mapped_bytes;
pub use usage::UsageCount;
pub(crate) use whole::write_durably;
