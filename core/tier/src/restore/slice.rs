//! Finds the objects with the records of a restore point. Those of a later manifest replace lost ones (rule B28).
//!
//! Earlier restore points still refer to an object that the store has lost. A restore that copies such a point replaces
//! the lost object, and all after it, by the objects of a later manifest. It does so only if both manifests have the
//! same leader epochs for these records, and agree on their compaction. The earlier point does not protect these
//! replacements from deletion.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use millrace_types::Offset;

use super::archive::{Archive, RestoreError};
use crate::edit;
use crate::manifest::{Entry, Manifest};
use crate::name::{Name, PartitionPath};
use crate::store::{Outcome, Request, Response, StoreError};
use crate::wire::FormatError;

/// Calls a store.
pub type AsyncStore<'a> = &'a dyn Fn(Request) -> Pin<Box<dyn Future<Output = Outcome> + 'a>>;

/// Some records of a manifest.
#[derive(Debug, Clone, Default)]
pub struct Slice {
    /// The manifest; `None` for an empty partition.
    pub manifest: Option<Name>,
    /// The offsets.
    pub offsets: Range<Offset>,
    /// See [`Manifest::undecided`].
    pub undecided: Option<Offset>,
}

/// The objects of a [`Slice`].
#[derive(Debug, Default)]
pub struct SliceObjects {
    pub(super) manifest: Manifest,
    /// Their entries.
    pub entries: Vec<Entry>,
    /// The first of them that the store lacks.
    pub lost: Option<Name>,
}

impl Slice {
    /// Returns the objects in `place`.
    ///
    /// # Errors
    /// The store fails, or the manifest or a page is missing or corrupt.
    pub async fn objects(&self, store: AsyncStore<'_>, place: &PartitionPath) -> Result<SliceObjects, RestoreError> {
        let Some(own) = self.manifest else { return Ok(SliceObjects::default()) };
        let (manifest, mut entries) = self.listed_in(own, store, place).await?;
        let sizes = list(store, place.folder()).await.map_err(RestoreError::Store)?;
        let mut lost = first_lost(store, place, &entries, &sizes).await?;
        let names = sizes.keys().filter_map(|path| Name::of(path).filter(|name| *path == place.manifest(*name)));
        for name in names.filter(|name| *name > own && !name.is_claim()) {
            let Some(at) = lost else { break };
            let (later, others) = match self.listed_in(name, store, place).await {
                Err(RestoreError::Missing(_) | RestoreError::Corrupt(..)) => continue,
                listed => listed?,
            };
            let base = |entry: &Entry| entry.base.max(self.offsets.start);
            let seam =
                (0..=at).rev().find_map(|at| Some((at, others.binary_search_by_key(&base(&entries[at]), base).ok()?)));
            if let Some((kept, from)) = seam
                && self.is_same_in(&manifest, &later)
                && first_lost(store, place, &others[from..], &sizes).await?.is_none()
            {
                entries = [&entries[..kept], &others[from..]].concat();
                lost = None;
            }
        }
        Ok(SliceObjects { lost: lost.map(|at| entries[at].name), manifest, entries })
    }

    /// Whether neither compaction nor a recovery has changed these records between the two manifests.
    fn is_same_in(&self, own: &Manifest, later: &Manifest) -> bool {
        let Range { start, end } = self.offsets;
        (later.compared, later.purged) == (own.compared, own.purged)
            && later.log_start < end
            && end <= later.end()
            && edit::divergence(own, &later.epochs, start.max(later.log_start)).is_none_or(|at| end <= at)
    }

    async fn listed_in(
        &self,
        name: Name,
        store: AsyncStore<'_>,
        place: &PartitionPath,
    ) -> Result<(Manifest, Vec<Entry>), RestoreError> {
        let Range { start, end } = self.offsets.clone();
        let mut entries = Vec::new();
        let manifest = read(store, place.manifest(name), None, |bytes| Manifest::decode(bytes)).await?;
        for page in manifest.pages.iter().filter(|page| page.base.max(start) < page.end.min(end)) {
            entries.extend(read(store, place.data(page.name), None, |bytes| page.decode(bytes)).await?);
        }
        let inside = entries.iter().chain(&manifest.entries).filter(|entry| entry.base.max(start) < entry.end.min(end));
        let entries = inside.map(|entry| entry.cut(end)).collect();
        Ok((manifest, entries))
    }
}

impl Archive<'_> {
    /// The entries of [`Slice::objects`].
    pub(super) fn entries_of(self, place: &PartitionPath, slice: &Slice) -> Result<Vec<Entry>, RestoreError> {
        let store: AsyncStore<'_> = &|request| Box::pin(std::future::ready((self.0)(&request)));
        // These calls block, so the future never waits.
        match pin!(slice.objects(store, place)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(objects) => Ok(objects?.entries),
            Poll::Pending => Err(RestoreError::Missing(place.objects())),
        }
    }
}

/// The objects that are larger than all older ones. A rule that archives by age and least size takes one of them first.
///
/// A listing does not show that an object is archived, and reading each would delay the restore of a long log.
#[must_use]
pub fn first_to_be_archived(entries: &[Entry]) -> Vec<Name> {
    let mut names = Vec::new();
    let mut largest = 0;
    for entry in entries {
        if entry.snapshot().end > largest {
            largest = entry.snapshot().end;
            names.push(entry.name);
        }
    }
    names
}

async fn first_lost(
    store: AsyncStore<'_>,
    place: &PartitionPath,
    entries: &[Entry],
    sizes: &BTreeMap<String, u64>,
) -> Result<Option<usize>, RestoreError> {
    for (at, entry) in entries.iter().enumerate() {
        let path = place.data(entry.name);
        let size = entry.snapshot().end;
        // Only a get proves that an object is missing.
        if sizes.get(&path) < Some(&size) {
            match read(store, path, Some(size - 1..size), |last| last.first().map(|_| ()).ok_or(FormatError::Malformed))
                .await
            {
                Err(RestoreError::Missing(_) | RestoreError::Corrupt(..)) => return Ok(Some(at)),
                found => found?,
            }
        }
    }
    Ok(None)
}

/// Returns the size of each object in `folder`.
///
/// # Errors
/// The store fails.
pub async fn list(store: AsyncStore<'_>, folder: &str) -> Result<BTreeMap<String, u64>, StoreError> {
    let mut sizes = BTreeMap::<String, u64>::new();
    loop {
        let request = Request::List { folder: folder.to_owned(), after: sizes.keys().next_back().cloned() };
        let Response::Page { objects, has_more } = store(request).await? else {
            return Ok(sizes);
        };
        sizes.extend(objects.into_iter().map(|object| (object.path, object.size)));
        if !has_more {
            return Ok(sizes);
        }
    }
}

/// Corrupt bytes are fetched twice more (rule B9).
pub(super) async fn read<T>(
    store: AsyncStore<'_>,
    path: String,
    range: Option<Range<u64>>,
    decode: impl Fn(&Bytes) -> Result<T, FormatError>,
) -> Result<T, RestoreError> {
    let request = Request::Get(path.clone(), range);
    let mut decoded = Err(FormatError::Malformed);
    for _ in 0..3 {
        if decoded.is_err()
            && let Response::Bytes(bytes) =
                store(request.clone()).await.map_err(|error| RestoreError::of(&request, error))?
        {
            decoded = decode(&bytes);
        }
    }
    decoded.map_err(|error| RestoreError::Corrupt(path, error))
}
