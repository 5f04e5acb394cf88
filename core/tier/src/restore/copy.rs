//! Copies a partition's records into a new folder, and only reads the old one (rule B25).

use std::ops::Range;

use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset};

use super::archive::{RestoreError, pinned};
use super::seed::chunk;
use super::slice::{AsyncStore, Slice, SliceObjects, read};
use crate::join::{self, Joined};
use crate::manifest::{Entry, Manifest, Page};
use crate::name::{Name, PartitionPath};
use crate::object::verified;
use crate::store::Request;
use crate::wire::FormatError;

/// An object up to this size is read in one get.
const SMALL_BYTES: u32 = 8 << 20;
const BLOCK_BYTES: u32 = 1 << 20;
const PAGE_ENTRIES: usize = 1_024;

/// The copy of one partition. The same values give the same objects, so it can be repeated at any time.
pub struct PartitionCopy<'a> {
    /// The store to read, and the place in it.
    pub from: (AsyncStore<'a>, PartitionPath),
    /// The store to write, and the place in it.
    pub to: (AsyncStore<'a>, PartitionPath),
    /// The epoch of the restore.
    pub epoch: LeaderEpoch,
    /// The size of the new objects, in MiB.
    pub mebibytes: u8,
    /// Whether the log begins after an object that is missing or corrupt. Otherwise the copy fails.
    pub skips_lost: bool,
}

/// The objects that are written so far.
#[derive(Default)]
struct Written {
    manifest: Manifest,
    joined: Joined,
    count: u32,
}

impl PartitionCopy<'_> {
    /// Copies `slice`, and puts the pinned manifest last. Returns its offsets.
    ///
    /// # Errors
    /// A store fails, or an object is missing or corrupt.
    pub async fn run(&self, slice: &Slice) -> Result<Range<Offset>, RestoreError> {
        let Range { start, end } = slice.offsets.clone();
        let place = &self.from.1;
        let SliceObjects { manifest: source, entries, .. } = slice.objects(self.from.0, place).await?;
        // The replicas begin with this snapshot.
        let tail =
            entries.iter().rposition(|entry| entry.snapshot_len > 0 && entry.end <= slice.undecided.unwrap_or(end));
        let mut written = Written::default();
        let mut log_start = start;
        for (at, entry) in entries.iter().enumerate() {
            match self.add(entry, &mut written).await {
                Ok(snapshot) if Some(at) == tail => self.finish_object(snapshot, &mut written).await?,
                Ok(_) => {}
                Err(RestoreError::Missing(_) | RestoreError::Corrupt(..)) if self.skips_lost => {
                    written = Written { count: written.count, ..Written::default() };
                    log_start = entry.end;
                }
                Err(error) => return Err(error),
            }
        }
        self.finish_object(Bytes::new(), &mut written).await?;
        let Manifest { mut epochs, copied_at, compared, purged, .. } = source;
        epochs.retain(|mark| mark.start < end);
        let undecided = slice.undecided.map(|offset| offset.clamp(log_start, end));
        let manifest = Manifest { log_start, epochs, copied_at, compared, purged, undecided, ..written.manifest };
        if manifest.end() != end {
            return Err(RestoreError::Corrupt(
                place.manifest(slice.manifest.unwrap_or_default()),
                FormatError::Malformed,
            ));
        }
        self.put(self.to.1.manifest(Name { epoch: self.epoch, counter: 0 }), Vec::new()).await?;
        self.put(self.to.1.manifest(pinned(self.epoch)), vec![manifest.encode()]).await?;
        Ok(log_start..end)
    }

    /// Adds the records of `entry`, and returns its producer snapshot.
    async fn add(&self, entry: &Entry, written: &mut Written) -> Result<Bytes, RestoreError> {
        let path = self.from.1.data(entry.name);
        let (mut whole, (footer, snapshot)) = if entry.bytes <= SMALL_BYTES {
            read(self.from.0, path.clone(), None, |bytes| Ok((Some(bytes.clone()), join::open(entry, bytes)?))).await?
        } else {
            let range = entry.footer().start..entry.snapshot().end;
            (None, read(self.from.0, path.clone(), Some(range), |bytes| join::open_tail(entry, bytes)).await?)
        };
        let mut rest = &footer.blocks[..footer.blocks.partition_point(|block| block.base < entry.end)];
        while let Some((blocks, range)) = chunk(rest) {
            let mut bytes = match whole.take() {
                Some(bytes) => bytes,
                None => {
                    read(self.from.0, path.clone(), Some(range), |bytes| {
                        verified(blocks, bytes).map(|()| bytes.clone())
                    })
                    .await?
                }
            };
            for block in blocks {
                if written.joined.len().saturating_add(block.len) > u32::from(self.mebibytes) << 20 {
                    self.finish_object(Bytes::new(), written).await?;
                }
                written.joined.push((entry, &footer), block, &bytes.split_to(block.len as usize), BLOCK_BYTES);
            }
            rest = &rest[blocks.len()..];
        }
        Ok(snapshot)
    }

    async fn finish_object(&self, snapshot: Bytes, written: &mut Written) -> Result<(), RestoreError> {
        let Some((entry, parts)) = written.joined.finish(snapshot) else { return Ok(()) };
        // A name always has the same bytes (rule B2), so each size of objects has its own names.
        let name = |counter| Name { epoch: self.epoch - LeaderEpoch::from(self.mebibytes), counter };
        let object = name(written.count + 1);
        let page = name(written.count + 2);
        let manifest = &mut written.manifest;
        written.count += 2;
        self.put(self.to.1.data(object), parts).await?;
        manifest.entries.push(Entry { name: object, ..entry });
        if manifest.entries.len() >= PAGE_ENTRIES {
            self.put(self.to.1.data(page), vec![Page::encode(&manifest.entries)]).await?;
            manifest.pages.extend(Page::of(page, &std::mem::take(&mut manifest.entries)));
        }
        Ok(())
    }

    async fn put(&self, path: String, parts: Vec<Bytes>) -> Result<(), RestoreError> {
        (self.to.0)(Request::Put(path, parts)).await.map(drop).map_err(RestoreError::Store)
    }
}
