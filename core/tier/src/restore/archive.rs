//! A store as a command sees it: each call blocks until its outcome is there.

use std::ops::Range;

use bytes::Bytes;
use millrace_storage::{AppendError, DiskError, LogError};
use millrace_types::{LeaderEpoch, Offset, Timestamp};
use thiserror::Error;

use crate::manifest::{Entry, Manifest, Page};
use crate::name::{Name, Place};
use crate::store::{Failure, Listed, Outcome, Request, Response, StoreError};
use crate::wire::FormatError;

/// How often a reader starts again because a leader has replaced the manifest.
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
    /// Its entries, with those of the pages that were read.
    pub entries: Vec<Entry>,
}

impl Survey {
    /// The offset after the records from before `epoch`, and the greatest timestamp in the last of their objects.
    #[must_use]
    pub fn end_before(&self, epoch: LeaderEpoch) -> (Offset, Option<Timestamp>) {
        let end = end_before(&self.manifest, epoch);
        let last = self.entries.iter().rfind(|entry| entry.end <= end && entry.max_timestamp >= 0);
        (end, last.map(|entry| entry.max_timestamp))
    }

    /// The size of the batches in the objects that begin below `end`, an offset from [`Survey::end_before`].
    #[must_use]
    pub fn bytes_below(&self, end: Offset) -> u64 {
        let pages = self.manifest.pages.iter().filter(|page| page.end <= end);
        let (paged, bytes) = pages.fold((0, 0), |(_, bytes), page| (page.end, bytes + page.bytes));
        let rest = self.entries.iter().filter(|entry| (paged..end).contains(&entry.base));
        bytes + rest.map(|entry| u64::from(entry.bytes)).sum::<u64>()
    }
}

fn end_before(manifest: &Manifest, epoch: LeaderEpoch) -> Offset {
    manifest.epochs.iter().find(|mark| mark.epoch >= epoch).map_or_else(|| manifest.end(), |mark| mark.start)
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

    pub(super) fn decode<T>(
        self,
        path: String,
        range: Option<Range<u64>>,
        decode: impl FnOnce(&[u8]) -> Result<T, FormatError>,
    ) -> Result<T, RestoreError> {
        decode(&self.get(&path, range)?).map_err(|error| RestoreError::Corrupt(path, error))
    }

    fn page(self, folder: &str, after: Option<String>) -> Result<(Vec<Listed>, bool), RestoreError> {
        Ok(match self.call(&Request::List { folder: folder.to_owned(), after })? {
            Response::Page { objects, has_more } => (objects, has_more),
            _ => (Vec::new(), false),
        })
    }

    /// Lists all objects below `folder`.
    pub fn list(self, folder: &str) -> Result<Vec<Listed>, RestoreError> {
        let mut all: Vec<Listed> = Vec::new();
        loop {
            let (objects, has_more) = self.page(folder, all.last().map(|last| last.path.clone()))?;
            all.extend(objects);
            if !has_more {
                return Ok(all);
            }
        }
    }

    /// Lists the names directly in `folder`. That of a folder ends with a slash, and costs one call at most.
    pub fn children(self, folder: &str) -> Result<Vec<String>, RestoreError> {
        let (mut names, mut after) = (Vec::<String>::new(), None);
        loop {
            let (objects, has_more) = self.page(folder, after)?;
            let inside = objects.iter().filter_map(|object| object.path.strip_prefix(folder));
            names.extend(inside.filter_map(|rest| rest.split_inclusive('/').next()).map(str::to_owned));
            names.dedup();
            let Some(last) = objects.last().filter(|_| has_more) else { return Ok(names) };
            let past = names.last().filter(|name| name.ends_with('/')).map(|name| format!("{folder}{name}z"));
            after = past.max(Some(last.path.clone()));
        }
    }

    /// Reads the greatest manifest of a partition, with its pages.
    pub fn survey(self, place: &Place) -> Result<Survey, RestoreError> {
        self.survey_with(place, &|_, _| true)
    }

    /// As [`Archive::survey`], but reads only the page that [`Survey::end_before`] needs for `epoch`, if any.
    pub fn survey_end(self, place: &Place, epoch: LeaderEpoch) -> Result<Survey, RestoreError> {
        self.survey_with(place, &|manifest, page| (page.base..page.end).contains(&(end_before(manifest, epoch) - 1)))
    }

    fn survey_with(self, place: &Place, needs: &dyn Fn(&Manifest, &Page) -> bool) -> Result<Survey, RestoreError> {
        let attempt = || self.try_survey(place, needs);
        let is_final = |result: &Result<Survey, RestoreError>| !matches!(result, Err(RestoreError::Missing(_)));
        (1..ATTEMPTS).map(|_| attempt()).find(is_final).unwrap_or_else(attempt)
    }

    fn try_survey(self, place: &Place, needs: &dyn Fn(&Manifest, &Page) -> bool) -> Result<Survey, RestoreError> {
        let names: Vec<Name> = self.list(&place.manifests())?.iter().filter_map(|one| Name::of(&one.path)).collect();
        let name = names.iter().copied().rfind(|name| !name.is_claim());
        let read = |name| self.decode(place.manifest(name), None, Manifest::decode);
        let (manifest, mut entries) = (name.map(read).transpose()?.unwrap_or_default(), Vec::new());
        for page in manifest.pages.iter().filter(|page| needs(&manifest, page)) {
            entries.extend(self.decode(place.data(page.name), None, |bytes| page.decode(bytes))?);
        }
        entries.extend(&manifest.entries);
        let lacks_manifest = name.is_none() && !self.page(&format!("{}data/", place.folder()), None)?.0.is_empty();
        Ok(Survey { claimed: names.last().map_or(0, |last| last.epoch), name, manifest, lacks_manifest, entries })
    }

    /// Claims the partition for `epoch` as a leader does (rule B5), and pins its manifest by a copy under that epoch.
    ///
    /// A leader of the old cluster may still put one more manifest. The copy outranks it, so all replicas begin alike.
    pub fn pin(self, place: &Place, epoch: LeaderEpoch) -> Result<Survey, RestoreError> {
        self.call(&Request::Put(place.manifest(Name { epoch, counter: 0 }), Vec::new()))?;
        let survey = self.survey_end(place, epoch)?;
        if survey.name < Some(pinned(epoch)) {
            self.call(&Request::Put(place.manifest(pinned(epoch)), vec![survey.manifest.encode()]))?;
        }
        Ok(survey)
    }
}
