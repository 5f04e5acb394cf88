//! The parts of a log in the store, which form a tree: listing, manifest, pages, footers, blocks.
//!
//! Each part covers a range of offsets, and carries all that a reader needs from its ancestors. So a reader advances
//! even if the cache keeps only one of its parts at a time.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use millrace_pools::Charge;
use millrace_storage::AbortedTransaction;
use millrace_types::{FolderId, LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::RemoteLog;
use crate::manifest::{Entry, Page};
use crate::name::{Name, PartitionPath};
use crate::object::{Block, Footer};

/// The bytes that are charged for the bookkeeping of each part.
const OVERHEAD: usize = 768;

/// Identifies one history of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogId {
    partition: TopicPartition,
    folder: FolderId,
    /// The epoch of the last remote record. It changes if records that a recovery gave up are replaced (rule B7).
    epoch: Option<LeaderEpoch>,
}

impl LogId {
    pub(super) fn of(log: &RemoteLog<'_>) -> Self {
        Self { partition: log.partition, folder: log.tiered.folder, epoch: (log.epoch_at)(log.offsets.end - 1) }
    }
}

/// The height of a part in the tree. The parts above the blocks are called indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Blocks,
    Footer,
    Page,
    Manifest,
    Listing,
}

/// Identifies a part of a log in the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartId {
    pub(super) log: LogId,
    pub(super) level: Level,
    /// The offset after the part's last valid record. It is never above that of its parent.
    pub(super) end: Offset,
}

/// The description of a part, by which it is downloaded.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) id: PartId,
    pub(super) base: Offset,
    /// No record of the part has a greater timestamp.
    pub(super) max_timestamp: Timestamp,
    pub(super) partition_path: Arc<PartitionPath>,
    /// For a listing, the lowest name that counts.
    pub(super) name: Name,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Listing,
    /// A manifest of this size.
    Manifest(u64),
    Page(Page),
    Footer(Entry),
    /// Consecutive blocks, and the aborted transactions that overlap them.
    Blocks(Footer),
}

impl Part {
    /// The root of the tree. It ends at the tiered offset, so a reader of later offsets lists again.
    pub(super) fn listing(id: LogId, log: &RemoteLog<'_>) -> Self {
        Self {
            id: PartId { log: id, level: Level::Listing, end: log.tiered.offset.max(log.offsets.end) },
            base: 0,
            max_timestamp: Timestamp::MAX,
            partition_path: Arc::new(PartitionPath::new(log.folder, log.partition.partition)),
            name: Name { epoch: log.restored_in, counter: 0 },
            kind: Kind::Listing,
        }
    }

    pub(super) fn path(&self) -> String {
        match self.kind {
            Kind::Listing => self.partition_path.manifests(),
            Kind::Manifest(_) => self.partition_path.manifest(self.name),
            _ => self.partition_path.data(self.name),
        }
    }

    /// The size of the batches of an object or of blocks; 0 for other parts.
    pub(super) fn batch_bytes(&self) -> usize {
        match &self.kind {
            Kind::Footer(entry) => entry.bytes as usize,
            Kind::Blocks(index) => index.blocks.iter().map(|block| block.len as usize).sum(),
            _ => 0,
        }
    }

    /// The bytes that the part takes of the cache. An index counts twice: as it arrives, and decoded.
    pub(super) fn size(&self) -> usize {
        OVERHEAD.saturating_add(match &self.kind {
            Kind::Listing => 0,
            Kind::Manifest(size) => usize::try_from(*size).unwrap_or(usize::MAX).saturating_mul(2),
            Kind::Page(page) => 2 * size_of::<Entry>() * page.objects as usize,
            Kind::Footer(entry) => 2 * entry.footer_len as usize,
            Kind::Blocks(index) => self.batch_bytes() + size_of::<AbortedTransaction>() * index.aborted.capacity(),
        })
    }

    fn child(&self, name: Name, offsets: Range<Offset>, max_timestamp: Timestamp, kind: Kind) -> Self {
        let level = match kind {
            Kind::Listing => Level::Listing,
            Kind::Manifest(_) => Level::Manifest,
            Kind::Page(_) => Level::Page,
            Kind::Footer(_) => Level::Footer,
            Kind::Blocks(_) => Level::Blocks,
        };
        let id = PartId { log: self.id.log, level, end: offsets.end.min(self.id.end) };
        Self {
            id,
            base: offsets.start.max(self.base),
            max_timestamp,
            partition_path: Arc::clone(&self.partition_path),
            name,
            kind,
        }
    }
}

/// A share of the cache's bound, which is returned when it is dropped (rule B12).
#[derive(Debug)]
pub(super) struct CachePermit(Arc<AtomicUsize>, usize);

impl CachePermit {
    pub(super) fn take(used: &Arc<AtomicUsize>, size: usize) -> Self {
        used.fetch_add(size, Relaxed);
        Self(Arc::clone(used), size)
    }
}

impl Drop for CachePermit {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// The cost of blocks that a response holds.
pub(super) struct ResponseShare {
    pub(super) _consumer: CachePermit,
    /// All responses with the same blocks share one charge, to the owner of the first.
    pub(super) _owner: Arc<Charge>,
}

/// A downloaded and verified part.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) part: Arc<Part>,
    pub(super) content: Content,
    pub(super) _room: CachePermit,
}

#[derive(Debug)]
pub(super) enum Content {
    /// The name and the size of the greatest manifest.
    Listing(Name, u64),
    /// A manifest or a page.
    Entries(Box<[Page]>, Box<[Entry]>),
    Footer(Footer),
    Batches(Bytes),
}

impl Loaded {
    /// Returns the child that covers `offset`. Later blocks that end by `upto` join a block, up to `run` bytes in all.
    pub(super) fn child(&self, offset: Offset, run: usize, upto: Offset) -> Option<Part> {
        let own = &self.part;
        let child = match &self.content {
            Content::Listing(name, size) => own.child(*name, 0..Offset::MAX, Timestamp::MAX, Kind::Manifest(*size)),
            Content::Entries(pages, entries) => match pages.get(pages.partition_point(|page| page.end <= offset)) {
                Some(page) => own.child(page.name, page.base..page.end, page.max_timestamp, Kind::Page(*page)),
                None => {
                    let entry = entries.get(entries.partition_point(|entry| entry.end <= offset))?;
                    own.child(entry.name, entry.base..entry.end, entry.max_timestamp, Kind::Footer(*entry))
                }
            },
            Content::Footer(footer) => {
                let rest = footer.blocks.get(block_at(&footer.blocks, offset)?..)?;
                let first = rest.first()?;
                let end_of = |count| rest.get(count).map_or(own.id.end, |b: &Block| b.base);
                let joins = |(block, count): &(&Block, usize)| {
                    block.range().end - first.range().start <= run as u64 && end_of(*count) <= upto.min(own.id.end)
                };
                let blocks = rest.get(..rest.iter().zip(1..).take_while(joins).count().max(1))?.to_vec();
                let offsets = first.base..end_of(blocks.len());
                let max_timestamp = blocks.iter().map(|block| block.max_timestamp).max()?;
                let aborted = overlapping(&footer.aborted, &offsets);
                own.child(own.name, offsets, max_timestamp, Kind::Blocks(Footer { blocks, aborted }))
            }
            Content::Batches(_) => return None,
        };
        (child.base..child.id.end).contains(&offset).then_some(child)
    }

    /// Returns the batches from the block with `offset` on. They keep the room taken for as long as they live, and also
    /// that in their consumer's `share`.
    pub(super) fn batches(self: &Arc<Self>, offset: Offset, share: Option<ResponseShare>) -> Bytes {
        let Kind::Blocks(Footer { blocks, .. }) = &self.part.kind else { return Bytes::new() };
        let earlier = blocks.iter().take(block_at(blocks, offset).unwrap_or(0));
        let held = Held { loaded: Arc::clone(self), _share: share };
        Bytes::from_owner(held).slice(earlier.map(|block| block.len as usize).sum::<usize>()..)
    }

    /// Returns the aborted transactions that overlap `offsets`, which lie in these blocks.
    pub(super) fn aborted(&self, offsets: &Range<Offset>) -> Vec<AbortedTransaction> {
        match &self.part.kind {
            Kind::Blocks(index) => overlapping(&index.aborted, offsets),
            _ => Vec::new(),
        }
    }
}

struct Held {
    loaded: Arc<Loaded>,
    _share: Option<ResponseShare>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        if let Content::Batches(bytes) = &self.loaded.content { bytes } else { &[] }
    }
}

fn block_at(blocks: &[Block], offset: Offset) -> Option<usize> {
    blocks.partition_point(|block| block.base <= offset).checked_sub(1)
}

fn overlapping(aborted: &[AbortedTransaction], offsets: &Range<Offset>) -> Vec<AbortedTransaction> {
    aborted.iter().filter(|one| one.first_offset < offsets.end && one.marker_offset >= offsets.start).copied().collect()
}
