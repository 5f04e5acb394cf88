//! The four calls on a tree of files.
//!
//! A put writes a file in [`STAGING`] and renames it, so that it is whole or absent. A folder exists only while it has
//! files. No lock protects either cleanup: at worst it makes another broker's put fail, and that put is repeated.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use millrace_storage::{DirEntry, STAGED_RECORDS};
use millrace_tier::{Failure, ListedObject, Outcome, Request, Response, StoreError};
use uuid::Uuid;

use crate::store::{or_missing, refused, unavailable};

/// The folder of unfinished puts. Their names begin with the time in seconds.
pub(super) const STAGING: &str = ".tmp";
/// The seconds after which an unfinished put counts as broken, and between two searches for such puts.
const ABANDONED_SECONDS: u64 = 3_600;
/// The most objects in a page. Each page reads its folders whole, so small pages would be slow.
const PAGE_OBJECTS: usize = 10_000;
/// The number of folders after which a page ends, so that it meets its deadline.
const PAGE_FOLDERS: usize = 100;
/// The deepest folder that is listed.
const MAX_DEPTH: usize = 32;
/// How often a put creates its folder, which deletions may remove in between.
const RENAME_ATTEMPTS: usize = 16;

/// The operations of a filesystem. Paths are relative to the store's root, and have no slash at their end.
pub(super) trait Files {
    /// Creates a file in [`STAGING`] with durable contents.
    fn write(&self, path: &str, parts: &[Bytes]) -> Result<(), StoreError>;
    /// Renames a file durably, and replaces `to`.
    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError>;
    /// Reads the part of `range` that the file has.
    fn read(&self, path: &str, range: Range<u64>) -> Result<Bytes, StoreError>;
    /// Removes a file durably.
    fn remove(&self, path: &str) -> Result<(), StoreError>;
    fn entries(&self, folder: &str) -> Result<Vec<DirEntry>, StoreError>;
    /// Creates a folder and its parents.
    fn create_folder(&self, folder: &str) -> Result<(), StoreError>;
    /// Removes a folder if it is empty, and returns whether it did.
    fn remove_folder(&self, folder: &str) -> bool;
}

/// The state that the calls on one tree share.
#[derive(Default)]
pub(super) struct Objects {
    /// The period of [`ABANDONED_SECONDS`] seconds in which broken puts were last removed.
    cleaned: AtomicU64,
}

impl Objects {
    pub(super) fn call(&self, files: &dyn Files, request: &Request) -> Outcome {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        match request {
            Request::Get(path, range) => {
                return files.read(path, range.clone().unwrap_or(0..u64::MAX)).map(Response::Bytes);
            }
            Request::List { folder, after } => {
                let mut walk = Walk { files, after: after.as_deref().unwrap_or(""), objects: Vec::new(), folders: 0 };
                let has_more = walk.visit(folder)?;
                return Ok(Response::Page { objects: walk.objects, has_more });
            }
            Request::Put(path, parts) => {
                let has_records = parents(path).next().is_some_and(|folder| folder.ends_with("/data"));
                let kind = if has_records { STAGED_RECORDS } else { "" };
                let staged = format!("{STAGING}/{now}-{}{kind}", Uuid::new_v4().simple());
                let put = files.write(&staged, parts).and_then(|()| publish(files, &staged, path));
                put.map_err(|error| {
                    // If this fails too, a later search finds the file.
                    let _ = files.remove(&staged);
                    match error.failure {
                        Failure::NotFound => unavailable("a file or folder was removed during the put"),
                        _ => error,
                    }
                })?;
            }
            Request::Delete(path) => {
                or_missing(files.remove(path))?;
                prune(files, path);
            }
        }
        if self.cleaned.swap(now / ABANDONED_SECONDS, Ordering::Relaxed) != now / ABANDONED_SECONDS {
            remove_broken_puts(files, now);
        }
        Ok(Response::Done)
    }
}

/// The folders above `path`, from the innermost on, without the root.
pub(super) fn parents(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices('/').map(|(at, _)| &path[..at])
}

fn publish(files: &dyn Files, staged: &str, path: &str) -> Result<(), StoreError> {
    let mut renamed = files.rename(staged, path);
    for _ in 0..RENAME_ATTEMPTS {
        if !renamed.as_ref().is_err_and(|error| error.failure == Failure::NotFound) {
            break;
        }
        renamed = files.create_folder(parents(path).next().unwrap_or("")).and_then(|()| files.rename(staged, path));
    }
    renamed
}

fn prune(files: &dyn Files, path: &str) {
    parents(path).take_while(|folder| *folder != STAGING).all(|folder| files.remove_folder(folder));
}

/// Errors are ignored, since the caller's own work has succeeded and the next search finds the same files.
fn remove_broken_puts(files: &dyn Files, now: u64) {
    for entry in files.entries(STAGING).unwrap_or_default() {
        let begun = entry.name.split_once('-').and_then(|(seconds, _)| seconds.parse::<u64>().ok());
        if begun.is_some_and(|begun| now.abs_diff(begun) > ABANDONED_SECONDS) {
            let _ = files.remove(&format!("{STAGING}/{}", entry.name));
        }
    }
}

/// Collects one page of a listing.
struct Walk<'a> {
    files: &'a dyn Files,
    after: &'a str,
    objects: Vec<ListedObject>,
    folders: usize,
}

impl Walk<'_> {
    /// Adds the objects below `folder`. Returns whether the page was full before their end.
    fn visit(&mut self, folder: &str) -> Result<bool, StoreError> {
        if parents(folder).count() > MAX_DEPTH {
            return Err(refused(format!("{folder} is nested too deeply")));
        }
        self.folders += 1;
        let Some(entries) = or_missing(self.files.entries(folder.trim_end_matches('/')).map(Some))? else {
            return Ok(false);
        };
        // A crash may leave an empty folder. One directly in the root may be the operator's, so it stays.
        if entries.is_empty() && parents(folder).count() > 1 {
            prune(self.files, folder);
        }
        // Hidden names are unfinished puts, or belong to the filesystem, as `.snapshot` and `.nfs0001` do.
        let visible = entries.iter().filter(|entry| !entry.name.starts_with('.') && entry.name != "lost+found");
        // A folder sorts with its slash: "a-b" < "a/b".
        let path = |entry: &DirEntry| format!("{folder}{}{}", entry.name, if entry.is_dir { "/" } else { "" });
        let mut paths: Vec<_> = visible.map(|entry| (path(entry), entry.len)).collect();
        paths.sort_unstable();
        for (path, size) in paths {
            let is_later = path.as_str() > self.after;
            if self.objects.len() >= PAGE_OBJECTS {
                return Ok(true);
            } else if !path.ends_with('/') {
                self.objects.extend(is_later.then_some(ListedObject { path, size }));
            } else if is_later || self.after.starts_with(&path) {
                let is_full = self.folders >= PAGE_FOLDERS && !self.objects.is_empty();
                if is_full || self.visit(&path)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
