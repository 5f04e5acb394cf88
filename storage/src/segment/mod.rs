//! One segment of a log: a file of record batches and its index. Also the shared limit on open segment files.

mod aborted;
mod content;
mod durable;
mod file;
mod home;
pub(crate) mod names;
pub(crate) mod offset_notes;
mod open;
mod read;
mod retire;
mod seal;
mod search;
mod swap;
mod verified_ranges;
mod verify;
mod walk;
mod whole_file;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use millrace_types::{Offset, Timestamp};
use parking_lot::{Mutex, RwLock};

use self::verified_ranges::VerifiedRanges;
use crate::disk::{Disk, DiskError};
use crate::poison::Poison;
use crate::write_behind::BufferedFile;

pub(crate) use content::Content;
pub(crate) use durable::DurableName;
pub(crate) use home::SegmentDirectory;
pub(crate) use names::{COMMITTED, FileKind, SPARE, START_SNAPSHOT, STARTS, file_name, parse_file_name};
pub use open::OpenSegments;
pub(crate) use open::{Account, IDLE_MAX};
pub(crate) use read::{Range as ReadRange, ReadResult};
pub use search::search_batches;
pub(crate) use search::{Pages, SearchResult, SearchTarget, TimestampedOffset};
pub(crate) use verify::{verified_prefix, verify_batch};
pub(crate) use walk::FileWalk;
pub use walk::{Walk, WalkedBatch, intact_prefix};
pub(crate) use whole_file::{index_file_head, read_whole, write_whole};

/// A segment. Its owner appends to it, and many read it. [`OpenSegments`] closes its file when it is not used.
#[derive(Debug)]
pub(crate) struct Segment {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    base: Offset,
    /// The length in bytes up to which the file may grow, which is also the length of its mapping. Not persisted.
    limit: AtomicU64,
    content: RwLock<Content>,
    sealed: AtomicBool,
    /// Whether the file exists. It is created by the first append.
    created: AtomicBool,
    pool: OpenSegments,
    /// The poison of the log.
    poison: Poison,
    slot: Mutex<Option<Arc<BufferedFile>>>,
    /// Whether the file was used since the last eviction pass over the open segments.
    touched: AtomicBool,
    /// Whether the segment has unflushed bytes. If so, its file stays open: closing it could lose a write-back error.
    pinned: AtomicBool,
    /// The error of the latest attempt to load pages into memory. The next read of cold pages reports it.
    warm_failure: Mutex<Option<DiskError>>,
    /// The bytes below this position may come from the disk: they are older than this process, or have been evicted.
    reread_below: AtomicU64,
    /// The offsets below `reread_below` that a reader has verified.
    verified: Mutex<VerifiedRanges>,
    /// Whether the last read was long or old.
    is_replayed: AtomicBool,
    /// Locked while the index is read from a file or written to one.
    indexing: Mutex<()>,
    /// Counts truncations and removals of the file. A repair of corrupt records is abandoned if the count has changed
    /// since it began. The repair holds this lock while it swaps in the repaired file.
    life: Mutex<u64>,
    /// The file must keep this length, since readers may hold mapped bytes of truncated records below it.
    kept_len: AtomicU64,
    /// Keeps the mapping of a segment whose file is about to lose its name, and so cannot be mapped again.
    whole: Mutex<Bytes>,
    /// Counts the swaps that have rewritten this segment's offsets since the log was opened.
    revision: AtomicU64,
    /// The wall-clock time of its creation or opening. It determines the segment's age if no record has a timestamp.
    opened_at: AtomicI64,
}

impl Segment {
    /// A segment with `content`; `created` is whether its file exists.
    pub(crate) fn new(
        home: &SegmentDirectory,
        content: Content,
        limit: u64,
        created: bool,
        now: Timestamp,
    ) -> Arc<Self> {
        let base = content.base();
        Arc::new(Self {
            disk: home.disk.clone(),
            dir: home.dir.clone(),
            path: home.dir.join(file_name(base, FileKind::Log)),
            base,
            limit: AtomicU64::new(limit),
            is_replayed: AtomicBool::new(false),
            verified: Mutex::default(),
            reread_below: AtomicU64::new(if created { u64::MAX } else { 0 }),
            content: RwLock::new(content),
            sealed: AtomicBool::new(false),
            created: AtomicBool::new(created),
            pool: home.pool.clone(),
            poison: home.poison.clone(),
            slot: Mutex::new(None),
            touched: AtomicBool::new(false),
            pinned: AtomicBool::new(false),
            warm_failure: Mutex::new(None),
            indexing: Mutex::new(()),
            life: Mutex::new(0),
            kept_len: AtomicU64::new(0),
            whole: Mutex::default(),
            revision: AtomicU64::new(0),
            opened_at: AtomicI64::new(now),
        })
    }

    pub(crate) const fn base(&self) -> Offset {
        self.base
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The offset after the last record.
    pub(crate) fn next(&self) -> Offset {
        self.content.read().next()
    }

    /// Total size of the segment's batches, in bytes.
    pub(crate) fn used(&self) -> u64 {
        self.content.read().used()
    }

    /// The segment's summary and index.
    pub(crate) const fn content(&self) -> &RwLock<Content> {
        &self.content
    }

    pub(crate) fn opened_at(&self) -> Timestamp {
        self.opened_at.load(Ordering::Relaxed)
    }
}
