//! Compares the objects of a partition with its greatest manifest, and with those of restore points. Its leader may
//! upload and delete meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use millrace_storage::{AbortedTransaction, is_snapshot};
use millrace_types::{Offset, ProducerId};

use super::archive::{Archive, RestoreError, Survey};
use super::seed::chunk;
use super::slice::Slice;
use crate::manifest::Entry;
use crate::name::{Name, PartitionPath};
use crate::object::{Footer, verified};
use crate::wire::FormatError;

/// A difference between a manifest and the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discrepancy {
    /// The manifest lists the object, but the store lacks it. Or the manifest itself is gone.
    Missing,
    /// The object has the first size, and the manifest states the second.
    Size(u64, u64),
    /// The object has other bytes than were uploaded.
    Corrupt(FormatError),
    /// The object aborts this producer's transaction from this offset, which the object before shows as committed.
    Outcome(ProducerId, Offset),
    /// The manifest does not list the object, and the next sweep deletes it.
    Orphan,
    /// The manifest does not list the object, which may have records that the log lacks. Only a command deletes it.
    Unexplained,
    /// The object is newer than the manifest.
    Pending,
    /// No broker writes such a name.
    Unknown,
}

/// The result for one partition.
#[derive(Debug, Default)]
pub struct Audit {
    /// The number of objects with records in the manifest.
    pub objects: u64,
    /// The size of their batches.
    pub bytes: u64,
    /// The flaws, by path.
    pub flaws: BTreeMap<String, Discrepancy>,
    /// The manifests of restore points that cannot be restored, each with its first missing or corrupt object.
    pub broken: BTreeMap<Name, RestoreError>,
}

impl Audit {
    /// Turns the error about an object into a flaw.
    fn note<T>(&mut self, result: Result<T, RestoreError>) -> Result<Option<T>, RestoreError> {
        match result {
            Err(RestoreError::Missing(path)) => self.flaws.insert(path, Discrepancy::Missing),
            Err(RestoreError::Corrupt(path, error)) => self.flaws.insert(path, Discrepancy::Corrupt(error)),
            other => return other.map(Some),
        };
        Ok(None)
    }
}

impl Archive<'_> {
    /// Checks a partition. It reads one byte of each object, or with `checksums` all.
    ///
    /// # Errors
    /// The store fails.
    pub fn audit(self, partition_path: &PartitionPath, checksums: bool) -> Result<Audit, RestoreError> {
        let mut audit = Audit::default();
        let Some(survey) = audit.note(self.survey(partition_path))? else { return Ok(audit) };
        audit.objects = survey.manifest.objects();
        audit.bytes = survey.manifest.bytes();
        let sizes: BTreeMap<_, _> =
            self.list(partition_path.folder())?.into_iter().map(|one| (one.path, one.size)).collect();
        let mut last_footer: Option<Footer> = None;
        for entry in &survey.entries {
            // Compaction removes aborted transactions from the lists.
            let footer = last_footer.take();
            let before = if entry.base > survey.manifest.compared { footer } else { None };
            let path = partition_path.data(entry.name);
            let stated = entry.snapshot().end;
            match sizes.get(&path) {
                None => drop(audit.flaws.insert(path, Discrepancy::Missing)),
                // An entry that was cut no longer counts its snapshot.
                Some(&size) if size < stated || (size > stated && entry.snapshot_len > 0) => {
                    audit.flaws.insert(path, Discrepancy::Size(size, stated));
                }
                Some(_) if checksums => {
                    last_footer = audit.note(self.verify(&path, entry, true))?;
                    let flaw = before
                        .zip(last_footer.as_ref())
                        .and_then(|(before, own)| changed_outcome(&before, own, entry.base));
                    audit.flaws.extend(flaw.map(|flaw| (path, flaw)));
                }
                Some(_) => drop(audit.note(self.touch(&path))?),
            }
        }
        let Some(latest) = audit.note(self.survey(partition_path))? else { return Ok(audit) };
        let was_used = paths(partition_path, &survey);
        let is_used = paths(partition_path, &latest);
        audit.flaws.retain(|path, _| is_used.contains(path));
        // A leader puts its claim before its first object.
        if survey.lacks_manifest && latest.claimed == 0 {
            audit.flaws.insert(partition_path.manifests(), Discrepancy::Missing);
            return Ok(audit);
        }
        let of_points = self.of_points(partition_path, &latest)?;
        for path in sizes.into_keys().filter(|path| !was_used.contains(path) && !is_used.contains(path)) {
            let flaw = match Name::of(&path)
                .filter(|name| [partition_path.data(*name), partition_path.manifest(*name)].contains(&path))
            {
                None => Discrepancy::Unknown,
                name if name <= survey.manifest.spared.map(|(uncut, _)| uncut) => continue,
                _ if of_points.contains(&path) => continue,
                Some(name) if Some(name) < survey.name && latest.manifest.is_unexplained(name) => {
                    Discrepancy::Unexplained
                }
                Some(name) if latest.manifest.is_anchored(name, path == partition_path.manifest(name)) => continue,
                name if name < survey.name => Discrepancy::Orphan,
                Some(name) if name.is_claim() => continue,
                Some(_) => Discrepancy::Pending,
            };
            audit.flaws.insert(path, flaw);
        }
        Ok(audit)
    }

    /// Like [`Self::audit`], and also checks the `manifests` that restore points name. Their objects are never
    /// unexplained, even if the greatest manifest has lost their anchors.
    ///
    /// # Errors
    /// The store fails.
    pub fn audit_with_points(
        self,
        partition_path: &PartitionPath,
        manifests: &BTreeSet<Name>,
        checksums: bool,
    ) -> Result<Audit, RestoreError> {
        let mut audit = self.audit(partition_path, checksums)?;
        if manifests.is_empty() {
            return Ok(audit);
        }
        let sizes: BTreeMap<_, _> =
            self.list(&partition_path.objects())?.into_iter().map(|one| (one.path, one.size)).collect();
        let latest = audit.note(self.survey(partition_path))?.unwrap_or_default();
        let mut intact = paths(partition_path, &latest);
        intact.retain(|path| !audit.flaws.contains_key(path));
        let mut check = |entry: &Entry| -> Result<(), RestoreError> {
            let path = partition_path.data(entry.name);
            let Some(&size) = sizes.get(&path) else { return Err(RestoreError::Missing(path)) };
            if size < entry.snapshot().end {
                return Err(RestoreError::Corrupt(path, FormatError::Checksum));
            }
            if !intact.contains(&path) {
                if checksums {
                    self.verify(&path, entry, true)?;
                } else {
                    self.touch(&path)?;
                }
                intact.insert(path);
            }
            Ok(())
        };
        for &name in manifests {
            let survey = self.survey_of(partition_path, &[name]);
            let listed = survey.as_ref().ok().map(|survey| paths(partition_path, survey));
            // A manifest that cannot be read may list any earlier name.
            let is_needed =
                |path: &str| listed.as_ref().map_or_else(|| Name::of(path) <= Some(name), |all| all.contains(path));
            audit.flaws.retain(|path, flaw| *flaw != Discrepancy::Unexplained || !is_needed(path));
            // An anchor of an earlier release pins only unread records, and leaves the others to retention.
            let has_expired = |object: Name, end| {
                let newest = &latest.manifest;
                end <= newest.log_start && newest.is_anchored(name, true) && !newest.is_anchored(object, false)
            };
            let entries = survey.map(|survey| survey.entries).or_else(|_| {
                let mut manifest = self.manifest(partition_path, name)?;
                manifest.pages.retain(|page| !has_expired(page.name, page.end));
                self.entries(partition_path, &manifest)
            });
            let checked = entries.and_then(|entries| {
                entries.iter().filter(|entry| !has_expired(entry.name, entry.end)).try_for_each(&mut check)
            });
            let checked = checked.or_else(|_| {
                let manifest = self.manifest(partition_path, name)?;
                let slice =
                    Slice { manifest: Some(name), offsets: manifest.log_start..manifest.end(), undecided: None };
                self.entries_of(partition_path, &slice)?.iter().try_for_each(&mut check)
            });
            match checked {
                Err(error @ RestoreError::Store(_)) => return Err(error),
                checked => audit.broken.extend(checked.err().map(|error| (name, error))),
            }
        }
        Ok(audit)
    }

    /// The anchored manifests, and all that they list.
    fn of_points(self, partition_path: &PartitionPath, latest: &Survey) -> Result<BTreeSet<String>, RestoreError> {
        let mut all = BTreeSet::new();
        for anchor in &latest.manifest.anchors {
            match self.survey_of(partition_path, &[anchor.name]) {
                // Retention deletes the pages below the first unread offset.
                Err(RestoreError::Missing(_) | RestoreError::Corrupt(..)) => {
                    let names = self.list(partition_path.folder())?.into_iter().map(|object| object.path);
                    let is_spared = |name| {
                        name == anchor.name || anchor.first.is_some_and(|first| (first..anchor.name).contains(&name))
                    };
                    all.extend(names.filter(|path| Name::of(path).is_some_and(is_spared)));
                }
                survey => all.extend(paths(partition_path, &survey?)),
            }
        }
        Ok(all)
    }

    /// Reads one byte of an object, since a listing shows an archived one like any other.
    pub(super) fn touch(self, path: &str) -> Result<(), RestoreError> {
        self.get(path, Some(0..1)).map(drop)
    }

    /// Checks the footer and the snapshot of an object, and if `has_blocks`, its records.
    pub(super) fn verify(self, path: &str, entry: &Entry, has_blocks: bool) -> Result<Footer, RestoreError> {
        let footer = self.decode(path.to_owned(), Some(entry.footer()), Footer::decode)?;
        let mut rest = if has_blocks { &footer.blocks[..] } else { &[] };
        while let Some((blocks, range)) = chunk(rest) {
            self.decode(path.to_owned(), Some(range), |bytes| verified(blocks, bytes))?;
            rest = &rest[blocks.len()..];
        }
        let check = |bytes: &[u8]| is_snapshot(entry.end, bytes).then_some(()).ok_or(FormatError::Checksum);
        if entry.snapshot_len > 0 {
            self.decode(path.to_owned(), Some(entry.snapshot()), check)?;
        }
        Ok(footer)
    }
}

/// Finds a transaction across `base` that lost its commit marker after its upload, and was then aborted (rule B7).
fn changed_outcome(before: &Footer, own: &Footer, base: Offset) -> Option<Discrepancy> {
    let is_listed = |one: &AbortedTransaction| {
        let mut of_producer = before.aborted.iter().filter(|other| other.producer_id == one.producer_id);
        of_producer.any(|other| other.first_offset == one.first_offset || other.marker_offset >= base)
    };
    let changed =
        own.aborted.iter().find(|one| one.first_offset < base && base <= one.marker_offset && !is_listed(one))?;
    Some(Discrepancy::Outcome(changed.producer_id, changed.first_offset))
}

fn paths(partition_path: &PartitionPath, survey: &Survey) -> BTreeSet<String> {
    let names = survey.entries.iter().map(|entry| entry.name).chain(survey.manifest.pages.iter().map(|page| page.name));
    names.map(|name| partition_path.data(name)).chain(survey.name.map(|name| partition_path.manifest(name))).collect()
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::{Failure, Manifest, MemoryStore, Request, StoreError};

    #[test]
    fn a_point_without_an_anchor_keeps_its_objects_and_misses_a_lost_one() {
        let partition_path = PartitionPath::new("c/t/", 0);
        let name = |counter| Name { epoch: 1, counter };
        let entry = Entry { name: name(1), end: 5, bytes: 1, footer_len: 1, ..Entry::default() };
        let of_point = Manifest { entries: vec![entry], ..Manifest::default() };
        let greatest = Manifest { unexplained: vec![(name(1), name(3))], ..Manifest::default() };
        let store = Mutex::new(MemoryStore::default());
        store.lock().objects.extend([
            (partition_path.data(name(1)), "xx".into()),
            (partition_path.manifest(name(2)), of_point.encode()),
            (partition_path.data(name(3)), "xx".into()),
            (partition_path.manifest(name(4)), greatest.encode()),
        ]);
        let archive = Archive(&|request| store.lock().call(request));
        let audit = || archive.audit_with_points(&partition_path, &BTreeSet::from([name(2)]), false).unwrap();
        assert_eq!(audit().flaws, BTreeMap::from([(partition_path.data(name(3)), Discrepancy::Unexplained)]));
        assert!(audit().broken.is_empty());
        let cold = Archive(&|request| match request {
            Request::Get(path, _) if *path == partition_path.data(name(1)) => {
                Err(StoreError { failure: Failure::Refused, cause: "archived".into() })
            }
            _ => store.lock().call(request),
        });
        assert!(cold.audit_with_points(&partition_path, &BTreeSet::from([name(2)]), false).is_err());
        for lost in [partition_path.data(name(1)), partition_path.manifest(name(2))] {
            store.lock().objects.remove(&lost);
            assert!(matches!(&audit().broken[&name(2)], RestoreError::Missing(path) if *path == lost));
        }
    }
}
