//! Finds the objects of the confirmed manifest that the store has lost (rule B28).
//!
//! A leader lists the store before it anchors a manifest for a restore point. It does so for the first point of its
//! epoch, then once an hour, and for each point that an operator orders.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use millrace_types::{Instant, Offset};

use super::line::CallSequence;
use crate::manifest::{Entry, Manifest, Page};
use crate::name::Name;
use crate::store::{Backoff, Failure};

/// The pause before a leader looks whether the operator has put a lost object back.
const RECHECK: Duration = Duration::from_secs(5);

/// One leader's knowledge about the objects in the store.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The greatest number for which a check has ended.
    done: u64,
    backoff: Backoff,
    running: Option<Box<Check>>,
    /// The first lost object, and the offsets from its start to the end of the last. These are empty for a manifest.
    pub(super) lost: Option<(String, Range<Offset>)>,
    /// The reason why the last check has not ended. Uploads go on meanwhile.
    pub(super) failure: Option<String>,
    recheck_at: Instant,
}

#[derive(Debug, Default)]
struct Check {
    number: u64,
    after: Option<String>,
    is_listed: bool,
    is_repeating: bool,
    sizes: BTreeMap<String, u64>,
    wanted: VecDeque<Wanted>,
    lost: Option<(String, Range<Offset>)>,
}

#[derive(Debug, Clone, Copy)]
enum Wanted {
    Page(Page),
    Object(Entry),
    Manifest(Name),
}

impl Checks {
    /// Whether a point that asks with `number` may rely on the manifest.
    pub(super) const fn has_passed(&self, number: u64) -> bool {
        self.done >= number && self.lost.is_none()
    }

    /// Checks the objects of `manifest`, and the manifests `names`, if that is due. Returns `None` while it waits.
    pub(super) fn run(
        &mut self,
        now: Instant,
        number: u64,
        manifest: &Manifest,
        names: [Option<Name>; 2],
        line: &mut CallSequence,
    ) -> Option<()> {
        if self.running.is_none() && (self.done < number || self.lost.is_some()) && self.recheck_at <= now {
            let wanted = manifest
                .pages
                .iter()
                .copied()
                .map(Wanted::Page)
                .chain(manifest.entries.iter().copied().map(Wanted::Object));
            let wanted = wanted.chain(names.into_iter().flatten().map(Wanted::Manifest)).collect();
            self.running = Some(Box::new(Check { number, wanted, ..Check::default() }));
        }
        let Some(check) = &mut self.running else { return Some(()) };
        self.failure = check.advance(line)?.err();
        line.succeed();
        if self.failure.is_some() {
            self.running = None;
            self.recheck_at = now.after(self.backoff.pause());
            return Some(());
        }
        if self.lost.is_none()
            && let Some((path, _)) = &check.lost
        {
            tracing::error!(
                path,
                "the store has lost an object, which earlier restore points need; its records are uploaded again if the disk has them"
            );
        }
        *self = Self {
            done: self.done.max(check.number),
            recheck_at: if check.lost.is_some() { now.after(RECHECK) } else { now },
            lost: check.lost.take(),
            ..Self::default()
        };
        Some(())
    }
}

impl Check {
    fn advance(&mut self, line: &mut CallSequence) -> Option<Result<(), String>> {
        while !self.is_listed {
            let objects = line.list(line.partition_path.folder().to_owned(), &mut self.after)?;
            self.sizes.extend(objects.into_iter().map(|object| (object.path, object.size)));
            self.is_listed = self.after.is_none();
        }
        while let Some(&wanted) = self.wanted.front() {
            let (path, size, offsets) = match wanted {
                Wanted::Page(page) => (line.partition_path.data(page.name), None, page.base..page.end),
                Wanted::Object(entry) => {
                    (line.partition_path.data(entry.name), Some(entry.snapshot().end), entry.base..entry.end)
                }
                Wanted::Manifest(name) => (line.partition_path.manifest(name), Some(1), 0..0),
            };
            // Only a get proves that an object is missing. A page is always read.
            let is_listed = size.is_some() && self.sizes.get(&path).copied() >= size;
            let found = if is_listed { None } else { Some(line.try_get(&path, size.map(|size| size - 1..size))?) };
            let entries = match (found, wanted) {
                (Some(Err(error)), _) if error.failure != Failure::NotFound => return Some(Err(error.cause)),
                (Some(Ok(bytes)), Wanted::Page(page)) => page.decode(&bytes).ok(),
                (found, _) => found.is_none_or(|found| found.is_ok_and(|bytes| !bytes.is_empty())).then(Vec::new),
            };
            // One bad download proves nothing (rule B9).
            self.is_repeating = entries.is_none() && !self.is_repeating;
            if self.is_repeating {
                continue;
            }
            self.wanted.pop_front();
            if entries.is_none() {
                let (_, lost) = self.lost.get_or_insert_with(|| (path, offsets.clone()));
                lost.end = lost.end.max(offsets.end);
            }
            entries.into_iter().flatten().rev().for_each(|entry| self.wanted.push_front(Wanted::Object(entry)));
        }
        Some(Ok(()))
    }
}
