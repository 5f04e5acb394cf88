//! Finds the records with which a restored partition begins, verifies them, and pins their manifest (rules B18, B21).
//!
//! In a takeover, the restore command acts as the leader of epoch `E = g * 2^20 - 1`, the last one before the new
//! generation `g`. Names in the store have the form (epoch, counter). For each partition:
//!
//! 1. The command puts the claim (E, 0), an empty object that stops an old leader's uploads (B5).
//! 2. It takes the point's manifest and truncates it at the point's end. In a restore without a point, it takes the
//!    manifest with the greatest name. It then *pins* that manifest, by putting a copy under the name (E, 1). The old
//!    leader may still put one more manifest, but the copy has the greater name, so all replicas begin from the copy.
//!    Later objects are recorded as *unexplained*, so only an operator deletes them (B7).
//!
//! When a takeover has pinned a topic's manifests, one metadata entry creates the topic with its old id, its folder and
//! the generation `g`. So every new leader epoch lies above the command's epoch E. The broker refuses to create the
//! topic unless it finds a pinned manifest, so only somebody who can write to the store can take over a folder. A
//! second run of the command finds `g` and the point in `restores/`. It puts no claim for a topic that already exists,
//! since that would stop the new leaders.

use std::collections::BTreeMap;

use millrace_types::{LeaderEpoch, Offset, Timestamp, is_restore_epoch};

use super::archive::{Archive, RestoreError, again_if_missing, names, pinned};
use super::slice::{Slice, first_to_be_archived};
use crate::edit;
use crate::manifest::{Entry, Manifest, Page};
use crate::name::{Name, PartitionPath};
use crate::store::{ListedObject, Request};
use crate::wire::FormatError;

/// A last object up to this size is downloaded, to verify its checksums. Of a larger one only the footer is.
const VERIFIED_BYTES: u32 = 8 << 20;

/// The records that a restore takes of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreRange {
    /// All that the lost cluster has uploaded. The epochs from this one on are those of clusters that came after it.
    Uploaded(LeaderEpoch),
    /// Those of a restore point.
    Point {
        /// The manifest that the point names.
        manifest: Name,
        /// The end of the records.
        end: Offset,
        /// The first offset of the transactions that are open at the end. `None` lets them end as they did.
        undecided: Option<Offset>,
        /// Deleted records from this offset on are restored too.
        needed: Offset,
    },
    /// None: the partition was empty at the point, or came after it.
    Nothing,
}

/// The first log of a restored partition.
#[derive(Debug, Default)]
pub struct Origin {
    /// The greatest epoch that has claimed the partition, or 0.
    pub claimed: LeaderEpoch,
    /// The offsets.
    pub offsets: std::ops::Range<Offset>,
    /// The size of the objects.
    pub bytes: u64,
    /// The greatest timestamp in the first of them, by which retention deletes it.
    pub begins_at: Option<Timestamp>,
    /// The greatest timestamp in the last of them.
    pub ends_at: Option<Timestamp>,
    /// The number of later offsets that the store has.
    pub later: Offset,
    /// Whether there are objects, but no manifest. The first upload is incomplete, or a copy of the store is.
    pub lacks_manifest: bool,
    /// The records, for a copy.
    pub slice: Slice,
}

/// The manifest of an [`Origin`]: a manifest from the store, truncated to the records that the restore takes.
struct Cut {
    manifest: Manifest,
    /// The objects that `manifest` lists.
    entries: Vec<Entry>,
    /// From this name on, objects may have records that the restore leaves behind.
    first_left: Name,
}

#[allow(clippy::missing_errors_doc, reason = "each method fails as RestoreError describes")]
impl Archive<'_> {
    /// Describes the records within `reach`. The second result is the first object of them that is missing or corrupt.
    ///
    /// A listing of the store can lag, and so hide a later manifest that explains such a flaw. There are two ways to
    /// get a better listing. A takeover has a `nonce`: it puts an empty *probe* object with that number in its name,
    /// and lists until the probe shows. A copy has no `nonce` and must write nothing, so it merges several listings.
    ///
    /// The first attempt uses a plain listing. If it finds a flaw, or objects without a manifest, a second attempt with
    /// the better listing decides. A failure of the store ends the search at once.
    pub fn origin(
        self,
        partition_path: &PartitionPath,
        reach: RestoreRange,
        nonce: Option<u64>,
    ) -> Result<(Origin, Option<RestoreError>), RestoreError> {
        // One attempt, which finds the manifests with `list`.
        let attempt = |list: &dyn Fn(&str) -> Result<Vec<ListedObject>, RestoreError>| {
            let (origin, cut) =
                match again_if_missing(|| self.cut(partition_path, reach, &names(&list(&partition_path.manifests())?)))
                {
                    // A copy of a point needs no later manifest, so it tries again without the listed names.
                    Err(RestoreError::Missing(_) | RestoreError::Corrupt(..))
                        if nonce.is_none() && !matches!(reach, RestoreRange::Uploaded(_)) =>
                    {
                        self.cut(partition_path, reach, &[])?
                    }
                    found => found?,
                };
            match self.verify_all(partition_path, &cut.entries) {
                Err(error @ RestoreError::Store(_)) => Err(error),
                verified => Ok((origin, verified.err())),
            }
        };
        // A copy of all uploaded records skips the plain listing: an outdated manifest would show no flaw.
        if nonce.is_none() && matches!(reach, RestoreRange::Uploaded(_)) {
            return attempt(&|folder| self.list_probed(folder, None));
        }
        match attempt(&|folder| self.list(folder)) {
            Ok((origin, None)) if !origin.lacks_manifest => Ok((origin, None)),
            Err(error @ RestoreError::Store(_)) => Err(error),
            _ => attempt(&|folder| self.list_probed(folder, nonce)),
        }
    }

    /// Describes the records with which the restore of `epoch` has begun the partition, as far as they are still there.
    pub fn restored(
        self,
        partition_path: &PartitionPath,
        epoch: LeaderEpoch,
        nonce: Option<u64>,
    ) -> Result<Origin, RestoreError> {
        again_if_missing(|| {
            self.restored_of(partition_path, epoch, &names(&self.list_probed(&partition_path.manifests(), nonce)?))
        })
    }

    fn restored_of(
        self,
        partition_path: &PartitionPath,
        epoch: LeaderEpoch,
        names: &[Name],
    ) -> Result<Origin, RestoreError> {
        let survey = self.survey_of(partition_path, names)?;
        let end = survey.manifest.epochs.iter().find(|mark| mark.epoch >= epoch).map(|mark| mark.start);
        let entries = survey.entries.iter().filter(|entry| end.is_none_or(|end| entry.base < end));
        let end = end.unwrap_or_else(|| survey.manifest.end());
        Ok(describe(survey.manifest.log_start.min(end)..end, &entries.copied().collect::<Vec<_>>()))
    }

    /// Claims the partition for `epoch` as a leader does (rule B5), and pins the manifest of `reach` by a copy under
    /// that epoch. The objects that it leaves behind stay unexplained, whatever the listings have shown.
    ///
    /// A leader of the old cluster may still put one more manifest. The copy outranks it, so all replicas begin alike.
    pub fn pin(
        self,
        partition_path: &PartitionPath,
        epoch: LeaderEpoch,
        reach: RestoreRange,
    ) -> Result<Origin, RestoreError> {
        let claim = Name { epoch, counter: 0 };
        self.call(&Request::Put(partition_path.manifest(claim), Vec::new()))?;
        again_if_missing(|| {
            let names = names(&self.list_with(&partition_path.manifests(), &partition_path.manifest(claim))?);
            if names.iter().any(|name| *name >= pinned(epoch)) {
                return self.restored_of(partition_path, epoch, &names);
            }
            let (origin, Cut { mut manifest, first_left, .. }) = self.cut(partition_path, reach, &names)?;
            manifest.leave_unexplained(first_left, claim);
            self.call(&Request::Put(partition_path.manifest(pinned(epoch)), vec![manifest.encode()]))?;
            Ok(origin)
        })
    }

    /// Chooses the manifest that `reach` asks for, and truncates it to the offsets `start..end` that the restore takes.
    /// `names` are the partition's claims and manifests. Nothing is written.
    ///
    /// Two manifests matter, which may be the same one. The *chosen* one lists the objects to restore. The *newest* one
    /// shows which records were deleted or uploaded since.
    fn cut(
        self,
        partition_path: &PartitionPath,
        reach: RestoreRange,
        names: &[Name],
    ) -> Result<(Origin, Cut), RestoreError> {
        let newest_before_epoch = |below| names.iter().copied().rfind(|name| !name.is_claim() && name.epoch < below);
        let newest_name = newest_before_epoch(LeaderEpoch::MAX);
        let newest = newest_name.map(|name| self.manifest(partition_path, name)).transpose()?.unwrap_or_default();
        // See `RestoreRange::Point` for `undecided` and `needed`.
        let (chosen_name, wanted_end, undecided, needed) = match reach {
            RestoreRange::Uploaded(below) => {
                (newest_before_epoch(below).or(newest_name), Offset::MAX, None, Offset::MAX)
            }
            RestoreRange::Point { manifest, end, undecided, needed } => (Some(manifest), end, undecided, needed),
            RestoreRange::Nothing => (None, 0, None, 0),
        };
        let chosen = match chosen_name {
            Some(name) if Some(name) != newest_name => self.manifest(partition_path, name)?,
            Some(_) => newest.clone(),
            None => Manifest::default(),
        };
        let end = wanted_end.min(chosen.end());
        // Records that were deleted since the chosen manifest stay deleted, except those from `needed` on.
        let start = newest.log_start.min(needed).max(chosen.log_start).min(end);
        let undecided = undecided.or(chosen.undecided).map(|offset| offset.clamp(start, end));
        // The functions of `edit` only return `None` if a page cannot be read, so the cause is kept here.
        let mut read_error = None;
        let read_page = &mut |page: &Page| {
            let entries = self.decode(partition_path.data(page.name), None, |bytes| page.decode(bytes));
            entries.map_err(|cause| read_error = Some(cause)).ok()
        };
        let kept = edit::keep(&chosen, start..end, read_page);
        // The restore leaves the records from this offset on behind: those of open transactions, and those after the
        // end. If all records of the point are deleted, the page with its end may be gone too, and must not be read.
        let left_from = if start == end { end.max(newest.log_start) } else { undecided.unwrap_or(end) };
        let Some((kept, first_left)) = kept.zip(edit::first_above(&chosen, left_from, read_page)) else {
            return Err(read_error.unwrap_or_else(|| RestoreError::Missing(partition_path.objects())));
        };
        let unexplained = newest.unexplained.clone();
        let anchors = newest.anchors.clone();
        let manifest = Manifest { log_start: start, undecided, unexplained, anchors, ..kept };
        let name_after_chosen =
            chosen_name.map_or_else(Name::default, |name| Name { counter: name.counter + 1, ..name });
        let entries = self.entries(partition_path, &manifest)?;
        // A later restore adds markers and fillers. The records that count as `later` end where its epoch begins.
        let later_restore = newest.epochs.iter().find(|mark| mark.start >= end && is_restore_epoch(mark.epoch));
        let uploaded_end = later_restore.map_or_else(|| newest.end(), |mark| mark.start);
        let origin = Origin {
            claimed: names.last().map_or(0, |last| last.epoch),
            later: (uploaded_end - end.max(newest.log_start)).max(0),
            lacks_manifest: newest_name.is_none() && self.has_objects(partition_path)?,
            slice: Slice { manifest: chosen_name, offsets: start..end, undecided },
            ..describe(start..end, &entries)
        };
        Ok((origin, Cut { manifest, entries, first_left: first_left.unwrap_or(name_after_chosen) }))
    }

    /// Whether a copy finds all records of `slice`, with later objects in place of lost ones.
    pub fn is_repaired(self, partition_path: &PartitionPath, slice: &Slice) -> Result<bool, RestoreError> {
        match self.entries_of(partition_path, slice).and_then(|entries| self.verify_all(partition_path, &entries)) {
            Err(error @ RestoreError::Store(_)) => Err(error),
            verified => Ok(verified.is_ok()),
        }
    }

    /// Checks that all objects are there with their sizes, and the checksums of the last one.
    fn verify_all(self, partition_path: &PartitionPath, entries: &[Entry]) -> Result<(), RestoreError> {
        let Some(last) = entries.last() else { return Ok(()) };
        let listed = self.list(&partition_path.objects())?.into_iter().map(|object| (object.path, object.size));
        let sizes: BTreeMap<String, u64> = listed.collect();
        for entry in entries {
            let path = partition_path.data(entry.name);
            let size = entry.snapshot().end;
            // Only a get proves that an object is missing.
            if sizes.get(&path).is_none_or(|listed| *listed < size) && self.get(&path, Some(size - 1..size))?.is_empty()
            {
                return Err(RestoreError::Corrupt(path, FormatError::Checksum));
            }
        }
        first_to_be_archived(entries).into_iter().try_for_each(|name| self.touch(&partition_path.data(name)))?;
        self.verify(&partition_path.data(last.name), last, last.bytes <= VERIFIED_BYTES).map(drop)
    }
}

fn describe(offsets: std::ops::Range<Offset>, entries: &[Entry]) -> Origin {
    let times = || entries.iter().map(|entry| entry.max_timestamp).filter(|time| *time >= 0);
    let begins_at = times().next();
    let ends_at = times().next_back();
    Origin {
        offsets,
        begins_at,
        ends_at,
        bytes: entries.iter().map(|entry| u64::from(entry.bytes)).sum(),
        ..Origin::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::MemoryStore;

    #[test]
    fn a_point_whose_records_are_all_deleted_needs_no_page() {
        let partition_path = PartitionPath::new("c/t/", 0);
        let name = |counter| Name { epoch: 1, counter };
        let page = Page { name: name(3), base: 0, end: 26, max_timestamp: 0, bytes: 100, objects: 2 };
        let mut store = MemoryStore::default();
        for (counter, log_start, pages) in [(4, 0, vec![page]), (9, 60, Vec::new())] {
            let manifest = Manifest { log_start, pages, ..Manifest::default() };
            store.objects.insert(partition_path.manifest(name(counter)), manifest.encode());
        }
        let store = Mutex::new(store);
        let reach = RestoreRange::Point { manifest: name(4), end: 16, undecided: Some(16), needed: Offset::MAX };
        let (origin, flaw) =
            Archive(&|request| store.lock().unwrap().call(request)).origin(&partition_path, reach, Some(7)).unwrap();
        assert!(origin.offsets == (16..16) && flaw.is_none());
    }
}
