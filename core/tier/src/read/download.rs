//! The calls for one part. Checksums are computed and indexes decoded here, outside the cache's lock.

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{Instant, Offset};

use super::Reader;
use super::part::{CachePermit, Content, Kind, Level, Loaded, Part};
use crate::manifest::{Manifest, Page};
use crate::name::Name;
use crate::object::{Footer, first_corrupt};
use crate::store::{Call, Failure, Lane, ListedObject, Outcome, Request, Response};

struct Download {
    reader: Reader,
    part: Arc<Part>,
    room: CachePermit,
    /// The last path of the listing so far.
    after: Option<String>,
    /// The name and the size of the greatest manifest in the listing so far.
    greatest: Option<(Name, u64)>,
    /// Whether corrupt bytes have arrived once (rule B9).
    is_repeat: bool,
}

enum Fault {
    Missing,
    Corrupt,
    Other,
}

/// Returns the first call for `part`.
pub(super) fn begin(reader: Reader, part: Arc<Part>, room: CachePermit) -> Call {
    Download { reader, part, room, after: None, greatest: None, is_repeat: false }.call()
}

impl Download {
    fn call(self) -> Call {
        let path = self.part.path();
        let request = match &self.part.kind {
            Kind::Listing => Request::List { folder: path, after: self.after.clone() },
            Kind::Manifest(_) | Kind::Page(_) => Request::Get(path, None),
            Kind::Footer(entry) => Request::Get(path, Some(entry.footer())),
            Kind::Blocks(index) => {
                let ranges = index.blocks.iter().map(|block| block.range());
                Request::Get(path, ranges.reduce(|all, next| all.start..next.end))
            }
        };
        Call { lane: Lane::Read, request, done: Box::new(|now, outcome| self.done(now, outcome)) }
    }

    fn done(mut self, now: Instant, outcome: Outcome) -> Vec<Call> {
        let result = match outcome {
            Ok(Response::Page { objects, has_more }) => {
                if self.listed(objects) && has_more {
                    return vec![self.call()];
                }
                let none = || (Fault::Other, "the folder has no manifest; check remote.store.url".to_owned());
                self.greatest.map(|(name, size)| Content::Listing(name, size)).ok_or_else(none)
            }
            Ok(Response::Bytes(bytes)) => match decode(&self.part.kind, bytes) {
                Err(_) if !self.is_repeat => return vec![Self { is_repeat: true, ..self }.call()],
                decoded => decoded.map_err(|cause| (Fault::Corrupt, cause)),
            },
            Ok(Response::Done) => Err((Fault::Other, "the store has returned nothing".to_owned())),
            Err(error) if error.failure == Failure::NotFound => Err((Fault::Missing, error.cause)),
            Err(error) => Err((Fault::Other, error.cause)),
        };
        self.finish(now, result)
    }

    /// Takes a page of the listing, and returns whether the listing has advanced.
    fn listed(&mut self, mut objects: Vec<ListedObject>) -> bool {
        let named = objects.iter().filter_map(|object| Some((Name::of(&object.path)?, object.size)));
        self.greatest = self.greatest.max(named.filter(|(name, _)| !name.is_claim() && *name >= self.part.name).max());
        std::mem::replace(&mut self.after, objects.pop().map(|last| last.path)) < self.after
    }

    fn finish(self, now: Instant, result: Result<Content, (Fault, String)>) -> Vec<Call> {
        let Self { reader, part, room, .. } = self;
        let mut cache = reader.0.lock();
        if let Err((fault, cause)) = &result {
            let is_missing = matches!(fault, Fault::Missing);
            // The leader may have replaced the object. It counts as lost only if a new manifest still names it.
            if !is_missing || cache.next_attempt(&part).is_some() {
                cache.report(now, &part, cause);
            }
            if is_missing || matches!((fault, part.id.level), (Fault::Corrupt, Level::Manifest)) {
                cache.forget(part.id.log, Level::Footer);
            }
            cache.stats.corrupt_blocks += u64::from(matches!((fault, part.id.level), (Fault::Corrupt, Level::Blocks)));
            cache.pause(now, &part);
        }
        let loaded = result.ok().map(|content| Loaded { part: Arc::clone(&part), content, _room: room });
        let wakes = cache.finish(now, &part, loaded);
        drop(cache);
        wakes.into_iter().for_each(|wake| wake());
        reader.calls(now)
    }
}

fn decode(kind: &Kind, bytes: Bytes) -> Result<Content, String> {
    let (what, decoded) = match kind {
        Kind::Listing => return Err("the store has returned no listing".to_owned()),
        Kind::Manifest(_) => ("manifest", Manifest::decode(&bytes).map(decided)),
        Kind::Page(page) => ("page", page.decode(&bytes).map(|all| Content::Entries(Box::default(), all.into()))),
        Kind::Footer(_) => ("footer", Footer::decode(&bytes).map(Content::Footer)),
        Kind::Blocks(index) => {
            if let Some(block) = first_corrupt(&index.blocks, &bytes) {
                return Err(format!("the block at offset {} is corrupt: its checksum does not match", block.base));
            }
            return Ok(Content::Batches(bytes));
        }
    };
    decoded.map_err(|error| format!("the {what} is unreadable: {error}"))
}

/// The footers of a pinned manifest may show a transaction as committed that the restore has aborted (rule B21).
fn decided(Manifest { pages, entries, undecided, .. }: Manifest) -> Content {
    let end = undecided.unwrap_or(Offset::MAX);
    let pages = pages.into_iter().filter(|page| page.base < end).map(|page| Page { end: page.end.min(end), ..page });
    let entries = entries.iter().filter(|entry| entry.base < end).map(|entry| entry.cut(end));
    Content::Entries(pages.collect(), entries.collect())
}
