//! A store as a command sees it: each call blocks until its outcome is there.

use std::ops::Range;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_storage::{AppendError, DiskError, LogError};
use millrace_types::LeaderEpoch;
use thiserror::Error;

use crate::manifest::{Entry, Manifest};
use crate::name::{Name, PartitionPath};
use crate::store::{Failure, ListedObject, Outcome, Request, Response, StoreError};
use crate::wire::FormatError;

/// How often a reader starts again because a leader has replaced the manifest, or because a listing lags.
const ATTEMPTS: usize = 8;

/// Why a partition cannot be read from the store, or be written to the disk.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// A call has failed.
    #[error(transparent)]
    Store(StoreError),
    /// An object does not exist.
    #[error("{0} is missing in the store")]
    Missing(String),
    /// An object has other bytes than were uploaded.
    #[error("{0} is corrupt: {1}")]
    Corrupt(String, FormatError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log refuses the records.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The disk fails.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl RestoreError {
    pub(super) fn of(request: &Request, error: StoreError) -> Self {
        match request {
            Request::Get(path, _) if error.failure == Failure::NotFound => Self::Missing(path.clone()),
            _ => Self::Store(error),
        }
    }
}

/// The name of the manifest that the restore with `epoch` has pinned.
#[must_use]
pub const fn pinned(epoch: LeaderEpoch) -> Name {
    Name { epoch, counter: 1 }
}

/// The latest state of a partition in the store.
#[derive(Debug, Default)]
pub struct Survey {
    /// The greatest epoch that has claimed the partition, or 0.
    pub claimed: LeaderEpoch,
    /// The name of the greatest manifest.
    pub name: Option<Name>,
    /// That manifest, or an empty one.
    pub manifest: Manifest,
    /// Whether there are objects, but no manifest. The first upload is incomplete, or a copy of the store is.
    pub lacks_manifest: bool,
    /// Its entries, with those of its pages.
    pub entries: Vec<Entry>,
}

/// A store with blocking calls.
#[derive(Clone, Copy)]
pub struct Archive<'a>(pub &'a (dyn Fn(&Request) -> Outcome + Sync));

#[allow(clippy::missing_errors_doc, reason = "each method fails as RestoreError describes")]
impl Archive<'_> {
    /// Makes one call.
    pub fn call(self, request: &Request) -> Result<Response, RestoreError> {
        (self.0)(request).map_err(|error| RestoreError::of(request, error))
    }

    /// Reads an object, or a range of it.
    pub fn get(self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, RestoreError> {
        match self.call(&Request::Get(path.to_owned(), range))? {
            Response::Bytes(bytes) => Ok(bytes),
            _ => Err(RestoreError::Missing(path.to_owned())),
        }
    }

    /// Reads an object or a range, and decodes it. Corrupt bytes are fetched once more (rule B9).
    pub fn decode<T>(
        self,
        path: String,
        range: Option<Range<u64>>,
        decode: impl Fn(&[u8]) -> Result<T, FormatError>,
    ) -> Result<T, RestoreError> {
        match decode(&self.get(&path, range.clone())?) {
            Err(_) => decode(&self.get(&path, range)?).map_err(|error| RestoreError::Corrupt(path, error)),
            Ok(decoded) => Ok(decoded),
        }
    }

    fn page(self, folder: &str, after: Option<String>) -> Result<(Vec<ListedObject>, bool), RestoreError> {
        Ok(match self.call(&Request::List { folder: folder.to_owned(), after })? {
            Response::Page { objects, has_more } => (objects, has_more),
            _ => (Vec::new(), false),
        })
    }

    /// Lists all objects below `folder`.
    pub fn list(self, folder: &str) -> Result<Vec<ListedObject>, RestoreError> {
        let mut all: Vec<ListedObject> = Vec::new();
        loop {
            let (objects, has_more) = self.page(folder, all.last().map(|last| last.path.clone()))?;
            all.extend(objects);
            if !has_more {
                return Ok(all);
            }
        }
    }

    /// Lists `folder` until the listing has `witness`, an object that was just put there. A listing without it lags or
    /// lies, and may lack others too.
    #[mutation(TrustListing => self.list(folder))]
    pub fn list_with(self, folder: &str, witness: &str) -> Result<Vec<ListedObject>, RestoreError> {
        until_witnessed(witness, || self.list(folder), |object| object.path == witness)
    }

    /// Lists `folder` with a probe in it, which `nonce` names. Without one, nothing is written: the result is the union of
    /// several listings.
    pub fn list_probed(self, folder: &str, nonce: Option<u64>) -> Result<Vec<ListedObject>, RestoreError> {
        let Some(nonce) = nonce else { return union(|| self.list(folder), |object| &object.path) };
        self.probed(folder, nonce, |probe| self.list_with(folder, probe))
    }

    /// Lists the names in the store's root in the same way.
    pub fn root_probed(self, nonce: Option<u64>) -> Result<Vec<String>, RestoreError> {
        let Some(nonce) = nonce else { return union(|| self.children(""), |name| name) };
        self.probed("", nonce, |probe| until_witnessed(probe, || self.children(""), |name| name == probe))
    }

    fn probed<T>(
        self,
        folder: &str,
        nonce: u64,
        list: impl Fn(&str) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let probe = format!("{folder}probe-{nonce:016x}");
        self.call(&Request::Put(probe.clone(), Vec::new()))?;
        let listed = list(&probe);
        // A bucket may forbid deletions, and an empty object does no harm.
        let _left = self.call(&Request::Delete(probe));
        listed
    }

    /// Lists the names directly in `folder`. That of a folder ends with a slash, and costs one call at most.
    pub fn children(self, folder: &str) -> Result<Vec<String>, RestoreError> {
        let mut names = Vec::<String>::new();
        let mut after = None;
        loop {
            let (objects, has_more) = self.page(folder, after)?;
            let inside = objects.iter().filter_map(|object| object.path.strip_prefix(folder));
            names.extend(inside.filter_map(|rest| rest.split_inclusive('/').next()).map(str::to_owned));
            names.dedup();
            if !has_more {
                return Ok(names);
            }
            let Some(last) = objects.last() else { return Ok(names) };
            let past = names.last().filter(|name| name.ends_with('/')).map(|name| format!("{folder}{name}z"));
            after = past.max(Some(last.path.clone()));
        }
    }

    /// Reads the greatest manifest of a partition, with its pages.
    pub fn survey(self, partition_path: &PartitionPath) -> Result<Survey, RestoreError> {
        again_if_missing(|| self.survey_of(partition_path, &names(&self.list(&partition_path.manifests())?)))
    }

    /// `names` are the partition's claims and manifests.
    pub(super) fn survey_of(self, partition_path: &PartitionPath, names: &[Name]) -> Result<Survey, RestoreError> {
        let name = names.iter().copied().rfind(|name| !name.is_claim());
        let manifest = name.map(|name| self.manifest(partition_path, name)).transpose()?.unwrap_or_default();
        let entries = self.entries(partition_path, &manifest)?;
        let lacks_manifest = name.is_none() && self.has_objects(partition_path)?;
        Ok(Survey { claimed: names.last().map_or(0, |last| last.epoch), name, manifest, lacks_manifest, entries })
    }

    pub(super) fn manifest(self, partition_path: &PartitionPath, name: Name) -> Result<Manifest, RestoreError> {
        self.decode(partition_path.manifest(name), None, Manifest::decode)
    }

    pub(super) fn entries(
        self,
        partition_path: &PartitionPath,
        manifest: &Manifest,
    ) -> Result<Vec<Entry>, RestoreError> {
        let mut entries = Vec::new();
        for page in &manifest.pages {
            entries.extend(self.decode(partition_path.data(page.name), None, |bytes| page.decode(bytes))?);
        }
        Ok([&entries[..], &manifest.entries].concat())
    }

    pub(super) fn has_objects(self, partition_path: &PartitionPath) -> Result<bool, RestoreError> {
        Ok(!self.page(&partition_path.objects(), None)?.0.is_empty())
    }
}

fn union<T>(list: impl Fn() -> Result<Vec<T>, RestoreError>, path: fn(&T) -> &str) -> Result<Vec<T>, RestoreError> {
    let mut all: Vec<T> = [list()?, list()?, list()?].into_iter().flatten().collect();
    all.sort_by(|a, b| path(a).cmp(path(b)));
    all.dedup_by(|a, b| path(a) == path(b));
    Ok(all)
}

fn until_witnessed<T>(
    witness: &str,
    list: impl Fn() -> Result<Vec<T>, RestoreError>,
    is_witness: impl Fn(&T) -> bool,
) -> Result<Vec<T>, RestoreError> {
    for _ in 0..ATTEMPTS {
        let listed = list()?;
        if listed.iter().any(&is_witness) {
            return Ok(listed);
        }
    }
    let cause = format!("a listing lacks {witness}, which was just put");
    Err(RestoreError::Store(StoreError { failure: Failure::Unavailable, cause }))
}

pub(super) fn names(listed: &[ListedObject]) -> Vec<Name> {
    listed.iter().filter_map(|object| Name::of(&object.path)).collect()
}

/// Repeats `attempt` if it misses an object, which a leader may have replaced since the listing.
pub(super) fn again_if_missing<T>(attempt: impl Fn() -> Result<T, RestoreError>) -> Result<T, RestoreError> {
    let is_final = |result: &Result<T, RestoreError>| !matches!(result, Err(RestoreError::Missing(_)));
    (1..ATTEMPTS).map(|_| attempt()).find(is_final).unwrap_or_else(attempt)
}
