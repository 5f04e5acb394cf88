//! Invariant I58: each listed point restores exactly what it held when it was published (rules B19, B23 to B26).
//!
//! - The checker reads a point's contents as soon as the point arrives in the store. It compares each later deletion of
//!   an object, restore, undo and drill with those contents. Each cluster's run ends with a drill of all points.
//! - A restore that copies changes no object of the old cluster.
//! - In a consistent point, no group's offset lies beyond the point's records.
//! - A point is exempt if it arrives in the store after a newer one, or after the loss of its cluster, since its
//!   objects may already be released for deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millrace_backup::restore::Plan;
use millrace_backup::{Backup, SavedGroup};
use millrace_coordinator::Deliveries;
use millrace_metadata::SCHEMAS;
use millrace_tier::restore::pinned;
use millrace_tier::{MemoryStore, Name, PartitionPath};
use millrace_types::{Offset, TransactionOutcome, restore_epoch};

use super::stored::Stored;
use crate::ledger::{Batch, Kind, Record};

/// One partition of a point or of a restore, however its objects divide it.
#[derive(Debug)]
pub struct Log {
    /// The offsets.
    pub offsets: Range<Offset>,
    undecided: Option<Offset>,
    /// The batches, each with the outcome of its transaction. That of an open one is an abort.
    batches: Vec<(Batch, TransactionOutcome)>,
}

static EMPTY: Log = Log { offsets: 0..0, undecided: None, batches: Vec::new() };

impl Log {
    fn of(stored: &Stored, offsets: Range<Offset>, undecided: Option<Offset>) -> Result<Self, String> {
        let inside = |batch: &Batch| batch.offsets.start.max(offsets.start) < batch.offsets.end.min(offsets.end);
        let all: Vec<_> = stored.batches().filter(|(batch, _)| inside(batch)).collect();
        let mut markers = BTreeMap::new();
        let mut batches = Vec::new();
        for (batch, aborted) in all.into_iter().rev() {
            let base = batch.offsets.start;
            let producer = batch.producer.id;
            let mut outcome = TransactionOutcome::Commit;
            if let Kind::Marker(marked) = batch.kind {
                markers.insert(producer, marked);
            } else if batch.kind == Kind::Transactional && !batch.records.is_empty() {
                let marked = markers.get(&producer).copied();
                let is_open = marked.is_none() && undecided.is_some_and(|first| first < batch.offsets.end);
                let mut own = aborted.iter().filter(|one| one.producer_id == producer);
                if is_open || own.any(|one| (one.first_offset..=one.marker_offset).contains(&base)) {
                    outcome = TransactionOutcome::Abort;
                }
                if base >= stored.manifest.compared && marked.is_some_and(|marked| marked != outcome) {
                    return Err(format!("the batch at {base} has the marker {marked:?}, but reads as {outcome:?}"));
                }
            }
            batches.push((batch.clone(), outcome));
        }
        batches.reverse();
        Ok(Self { undecided: undecided.map(|first| first.clamp(offsets.start, offsets.end)), offsets, batches })
    }

    /// The records that a consumer with `read_committed` gets.
    pub fn committed(&self) -> impl Iterator<Item = &Record> {
        let batches = self.batches.iter().filter(|(_, outcome)| *outcome == TransactionOutcome::Commit);
        batches.flat_map(|(batch, _)| &batch.records).filter(|record| self.offsets.contains(&record.offset))
    }

    fn check_copy(&self, store: &MemoryStore, place: &PartitionPath, manifest: Name) -> Result<(), String> {
        let mut stored = Stored::default();
        stored.load(store, place, manifest)?;
        let copy = Self::of(&stored, stored.manifest.log_start..stored.manifest.end(), stored.manifest.undecided)?;
        let [found, held] = [&copy, self].map(|log| (log.offsets.clone(), log.undecided, log.batches.len()));
        if found != held {
            return Err(format!("the offsets, the first undecided and the batches are {found:?} instead of {held:?}"));
        }
        let other = copy.batches.iter().zip(&self.batches).find(|(found, held)| found != held);
        other.map_or(Ok(()), |(found, held)| Err(format!("it has {found:?} instead of {held:?}")))
    }

    /// Checks all records that a restored partition has `served`.
    ///
    /// # Errors
    /// One below the end is not the point's, or one is missing that compaction may not remove.
    pub fn check_served(&self, served: &[Record], is_compacted: bool) -> Result<(), String> {
        let mut old = served.iter().filter(|one| one.offset < self.offsets.end);
        if let Some(other) = old.find(|one| self.committed().all(|held| held != *one)) {
            return Err(format!("it serves {other:?}, which the point lacks"));
        }
        let is_replaced = |held: &Record| served.iter().any(|one| one.key == held.key && one.offset > held.offset);
        let lost = self.committed().find(|held| !(served.contains(held) || (is_compacted && is_replaced(held))));
        lost.map_or(Ok(()), |lost| Err(format!("it lacks {lost:?}")))
    }
}

/// A point as it was when its put landed. No code of the restore has read it.
#[derive(Debug)]
pub struct Content {
    /// The topics, the settings and the groups.
    pub point: Backup,
    /// The paths of its manifests and their objects.
    pub paths: BTreeSet<String>,
    logs: BTreeMap<(String, i32), Log>,
}

impl Content {
    /// Reads all records of `point`. The `cache` keeps the decoded objects.
    ///
    /// # Errors
    /// An object is missing or malformed, or a manifest lacks offsets.
    pub fn read(
        point: Backup,
        store: &MemoryStore,
        cache: &mut BTreeMap<PartitionPath, Stored>,
    ) -> Result<Self, String> {
        let mut paths = BTreeSet::new();
        let mut logs = BTreeMap::new();
        for (topic, folder) in point.topics.iter().filter_map(|topic| Some((topic, topic.folder.as_ref()?))) {
            for (number, saved) in point.ends.get(folder).into_iter().flatten() {
                let place = PartitionPath::new(folder, *number);
                let stored = cache.entry(place.clone()).or_default();
                let explain = |why: String| format!("partition {number} of {}: {why}", topic.name);
                stored
                    .load(store, &place, Name { epoch: saved.manifest.0, counter: saved.manifest.1 })
                    .map_err(explain)?;
                if stored.manifest.log_start != saved.start || stored.manifest.end() < saved.end {
                    return Err(explain(format!("{:?} does not have {saved:?}", stored.manifest)));
                }
                let log = Log::of(stored, saved.start.min(saved.end)..saved.end, saved.undecided).map_err(explain)?;
                logs.insert((topic.name.clone(), *number), log);
                paths.append(&mut stored.listed);
            }
        }
        Ok(Self { point, paths, logs })
    }

    /// A partition. It is empty if the point lacks it.
    #[must_use]
    pub fn log(&self, topic: &str, number: i32) -> &Log {
        self.logs.get(&(topic.to_owned(), number)).unwrap_or(&EMPTY)
    }

    /// The groups as they return: with the offsets in the point's topics, and none above an end.
    #[must_use]
    pub fn groups(&self) -> BTreeMap<String, SavedGroup> {
        let mut groups = self.point.groups.clone();
        groups.retain(|_, group| {
            group.offsets.retain_mut(|(name, number, offset, text)| {
                let end = self.log(name, *number).offsets.end;
                *offset = end.min(*offset);
                if group.is_share {
                    *text = Deliveries::cut(text, end);
                }
                self.point.topics.iter().any(|topic| topic.name == *name)
            });
            !group.offsets.is_empty()
        });
        groups
    }

    /// Checks the topics, the settings and the groups of a `plan` for which the operator has named this point.
    ///
    /// # Errors
    /// They are not the point's.
    pub fn check_metadata(&self, plan: &Plan) -> Result<(), String> {
        let topics = self.point.topics.iter().filter(|topic| topic.name != SCHEMAS || topic.folder.is_some());
        let held: BTreeMap<_, _> = topics.map(|topic| (&topic.name, topic)).collect();
        let found: BTreeMap<_, _> = plan.topics.iter().map(|topic| (&topic.saved.name, &topic.saved)).collect();
        let held = (held, &self.point.settings, self.groups());
        // The invariant `carried` checks the settings that return with a queue.
        let mut groups = plan.offsets().0;
        groups.retain(|_, group| !group.offsets.is_empty());
        groups.values_mut().for_each(|group| group.settings.clear());
        let found = (found, &plan.metadata().1.settings, groups);
        if found == held { Ok(()) } else { Err(format!("it restores {found:?} instead of {held:?}")) }
    }

    /// Checks the manifests that `plan` has pinned in `store`. The leaders of a topic that `exists` replace them.
    ///
    /// # Errors
    /// A partition differs from the point's.
    pub fn check_records(&self, plan: &Plan, store: &MemoryStore, exists: impl Fn(&str) -> bool) -> Result<(), String> {
        for topic in plan.topics.iter().filter(|topic| !topic.checked.exists && !exists(&topic.saved.name)) {
            let Some(old) = &topic.saved.folder else { continue };
            let name = &topic.saved.name;
            let folder = if plan.is_copy() { &topic.checked.folder } else { old };
            for number in 0..topic.saved.partitions {
                self.log(name, number)
                    .check_copy(store, &PartitionPath::new(folder, number), pinned(restore_epoch(plan.generation)))
                    .map_err(|why| format!("partition {number} of {name}: {why}"))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::batches;

    #[test]
    fn a_restored_partition_serves_the_records_of_its_point_at_their_offsets() {
        let held = batches("a=1 b=1").into_iter().map(|batch| (batch, TransactionOutcome::Commit)).collect();
        let log = Log { offsets: 0..2, undecided: None, batches: held };
        let passes = |text: &str| {
            let served: Vec<_> = batches(text).into_iter().flat_map(|batch| batch.records).collect();
            [false, true].map(|is_compacted| log.check_served(&served, is_compacted).is_ok())
        };
        assert_eq!(["a=1 b=1 c=1", "_ b=1 a=2"].map(passes), [[true, true], [false, true]]);
        assert_eq!(["a=1", "_ a=1 b=1", "a=2 b=1"].map(passes), [[false, false]; 3]);
    }
}
