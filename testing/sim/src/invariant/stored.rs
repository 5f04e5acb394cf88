//! Invariant I41: each offset from the log start to any replica's tiered offset is in an existing object of the
//! greatest manifest, as it was committed (tiered storage B3 to B7, B14, B17).
//!
//! The checker reads the *greatest* manifest, the one whose name has the highest epoch and counter. It also checks the
//! following. A replica's disk lacks only tiered records, or those of a purged folder. A leader writes objects only
//! after its claim, an object's name always stands for the same bytes, and no folder is used twice.
//!
//! After a forced recovery, the checkers make these exceptions:
//!
//! - They do not check the records that the recovery gives up.
//! - A transaction may read as either committed or aborted, but only if it was aborted after the loss of its commit
//!   marker, or if the recovery committed its batches.
//! - An object may hold batches beyond the recovered log end. I45 counts these lost batches towards `retention.bytes`,
//!   since they are still part of the object.
//! - For a compacted topic, I41 ignores tiered offsets up to the recovered log end. The compacted copy in the store may
//!   lack values that the lost records had replaced, so the leader may drop all of it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use millrace_storage::AbortedTransaction;
use millrace_tier::{Entry, Footer, Manifest, MemoryStore, Name, PartitionPath};
use millrace_types::{LeaderEpoch, Offset, TransactionOutcome};

use super::compacted;
use crate::ledger::{self, Batch, Kind, Ledger};
use crate::queue::Micros;

/// The decoded contents of an object with records.
#[derive(Debug)]
struct Object {
    batches: Vec<Batch>,
    aborted: Vec<AbortedTransaction>,
}

/// One partition in one folder of the store.
#[derive(Debug, Default)]
pub struct Stored {
    /// The name of the greatest manifest.
    pub name: Name,
    /// The greatest manifest.
    pub manifest: Manifest,
    /// Its entries, including those of its pages.
    pub entries: Vec<Entry>,
    /// The paths of the greatest manifest and of everything that it names.
    pub listed: BTreeSet<String>,
    /// For each epoch, the highest end of a manifest that has arrived before all claims of later epochs.
    confirmable: BTreeMap<LeaderEpoch, Offset>,
    /// The highest tiered offset of any replica. Only a loss of committed records lowers it.
    pub tiered: Offset,
    /// A tiered offset up to this one may stem from a compacted copy that a recovery has made useless.
    pub outdated: Offset,
    objects: BTreeMap<Name, Object>,
}

/// The paths of the objects below `folder`.
pub fn paths<'a>(store: &'a MemoryStore, folder: &'a str) -> impl Iterator<Item = &'a String> {
    store.objects.range(folder.to_owned()..).map(|(path, _)| path).take_while(move |path| path.starts_with(folder))
}

impl Stored {
    /// Reads the manifest `name`, which has just become the greatest, and its objects.
    ///
    /// # Errors
    /// An object is missing or malformed.
    pub fn load(&mut self, store: &MemoryStore, place: &PartitionPath, name: Name) -> Result<(), String> {
        self.name = name;
        self.listed.clear();
        let mut get = |path: String| {
            let bytes = store.objects.get(&path).ok_or_else(|| format!("manifest {name} names the missing {path}"));
            self.listed.insert(path);
            bytes
        };
        self.manifest = Manifest::decode(get(place.manifest(name))?).map_err(|why| format!("{name}: {why}"))?;
        self.entries.clear();
        for page in &self.manifest.pages {
            self.entries.extend(page.decode(get(place.data(page.name))?).map_err(|why| format!("{page:?}: {why}"))?);
        }
        self.entries.extend(&self.manifest.entries);
        for entry in &self.entries {
            let bytes = get(place.data(entry.name))?;
            if let std::collections::btree_map::Entry::Vacant(unread) = self.objects.entry(entry.name) {
                unread.insert(decode(entry, bytes).map_err(|why| format!("{entry:?}: {why}"))?);
            }
        }
        if paths(store, &place.manifests()).filter_map(|path| Name::of(path)).all(|other| other.epoch <= name.epoch) {
            let end = self.confirmable.entry(name.epoch).or_default();
            *end = self.manifest.end().max(*end);
        }
        Ok(())
    }

    /// The batches of the greatest manifest, each with the aborted transactions of its footer.
    pub fn batches(&self) -> impl Iterator<Item = (&Batch, &[AbortedTransaction])> {
        let objects = self.entries.iter().filter_map(|entry| Some((entry.end, self.objects.get(&entry.name)?)));
        objects.flat_map(|(end, object)| {
            let valid = object.batches.iter().take_while(move |batch| batch.offsets.start < end);
            valid.map(|batch| (batch, &object.aborted[..]))
        })
    }

    /// The size of the lost batches in the cut objects that end above `offset`.
    #[must_use]
    pub fn cut_bytes(&self, offset: Offset) -> u64 {
        let kept = self.entries.iter().filter(|entry| entry.end > offset);
        let objects = kept.filter_map(|entry| Some((entry.end, &self.objects.get(&entry.name)?.batches)));
        let lost = objects.flat_map(|(end, batches)| batches.iter().filter(move |batch| batch.offsets.start >= end));
        lost.map(|batch| batch.size).sum()
    }

    /// Checks that the store has the offsets from the highest log start offset `start` to the tiered offset.
    ///
    /// # Errors
    /// It lacks one.
    pub fn check_covers(&self, start: Offset) -> Result<(), String> {
        let Self { name, manifest, tiered, .. } = self;
        let held = self.entries.first().map_or(0, |first| first.base).max(manifest.log_start)..manifest.end();
        if start < *tiered && (held.start > start || held.end < *tiered) {
            return Err(format!("{start}..{tiered} are tiered, but manifest {name} has {held:?}"));
        }
        Ok(())
    }

    /// Checks the `tiered` offset of a replica in `epoch`.
    ///
    /// # Errors
    /// It comes from a manifest that a later leader may have missed.
    pub fn check_confirmed(&self, epoch: LeaderEpoch, tiered: Offset) -> Result<(), String> {
        let most = self.confirmable.range(..=epoch).map(|(_, end)| *end).max().unwrap_or(0);
        if tiered <= most {
            Ok(())
        } else {
            Err(format!("{tiered} is tiered, but epoch {epoch} can confirm only {most}"))
        }
    }

    /// Checks that the tiered offset does not cover records that the partition has given up.
    ///
    /// # Errors
    /// The greatest manifest is from before the loss, and has such a record below that offset.
    pub fn check_tiered(&self, ledger: &Ledger) -> Result<(), String> {
        let old = self.batches().take_while(|_| self.name.epoch < ledger.valid_from).map(|(batch, _)| batch);
        let epoch_at = |base| ledger.entries.range(..=base).next_back().map(|(_, entry)| entry.batch.epoch);
        let is_lost =
            |batch: &&Batch| batch.offsets.end > ledger.end || epoch_at(batch.offsets.start) != Some(batch.epoch);
        match old.filter(|batch| (ledger.start..self.tiered).contains(&batch.offsets.start)).find(is_lost) {
            Some(batch) => Err(format!("{} is tiered, but the store has the lost {:?}", self.tiered, batch.offsets)),
            None => Ok(()),
        }
    }

    /// Compares the objects and the epochs of the greatest manifest with the ledger.
    ///
    /// # Errors
    /// They differ, or compaction has removed a record before its upload.
    pub fn check_contents(&self, ledger: &Ledger, is_compacted: bool) -> Result<(), String> {
        let kept = || self.batches().filter(|(batch, _)| batch.offsets.end > ledger.start);
        for (batch, aborted) in kept() {
            let base = batch.offsets.start.max(ledger.start);
            if !is_compacted || base >= self.manifest.compared {
                check_batch(ledger, batch)?;
            }
            check_outcome(ledger, batch, |producer, offset| {
                let covers = |one: &&AbortedTransaction| (one.first_offset..one.marker_offset).contains(&offset);
                aborted.iter().filter(covers).any(|one| one.producer_id == producer)
            })?;
            let mark = self.manifest.epochs.iter().rfind(|mark| mark.start <= base);
            if mark.is_none_or(|mark| mark.epoch != batch.epoch) {
                return Err(format!("offset {base} has epoch {}, but the manifest has {mark:?}", batch.epoch));
            }
        }
        if is_compacted {
            let held: Vec<Batch> = kept().map(|(batch, _)| batch.clone()).collect();
            compacted::check(ledger, ledger.start, &held, Micros::MAX)?;
        }
        Ok(())
    }
}

/// Checks that `batch` is the one that was committed at its offsets.
pub(super) fn check_batch(ledger: &Ledger, batch: &Batch) -> Result<(), String> {
    let known = ledger.entries.get(&batch.offsets.start).map(|entry| &entry.batch);
    if known == Some(batch) { Ok(()) } else { Err(format!("it has {batch:?} instead of {known:?}")) }
}

/// Checks that the transaction of `batch` has ended, and that `is_aborted` tells its outcome by producer and offset.
pub(super) fn check_outcome(
    ledger: &Ledger,
    batch: &Batch,
    is_aborted: impl Fn(i64, Offset) -> bool,
) -> Result<(), String> {
    let base = batch.offsets.start;
    let has_data = batch.kind == Kind::Transactional && !batch.records.is_empty();
    let Some(entry) =
        ledger.entries.get(&base).filter(|entry| has_data && (entry.excuse.is_none() || entry.is_restored()))
    else {
        return Ok(());
    };
    let told = if is_aborted(batch.producer.id, base) { TransactionOutcome::Abort } else { TransactionOutcome::Commit };
    if entry.outcome == Some(told) {
        return Ok(());
    }
    Err(format!("the batch at {base} has the outcome {:?}, but reads as {told:?}", entry.outcome))
}

fn decode(entry: &Entry, bytes: &Bytes) -> Result<Object, String> {
    let part = |range: Range<u64>| {
        let [start, end] = [range.start, range.end].map(|at| usize::try_from(at).unwrap_or(usize::MAX));
        bytes.get(start..end).ok_or("the object is too short")
    };
    let Footer { blocks, aborted } = Footer::decode(part(entry.footer())?).map_err(|why| why.to_string())?;
    let mut batches = Vec::new();
    let mut next = entry.base;
    for block in blocks {
        let bytes = part(block.range())?;
        let first = batches.len();
        next = ledger::parse(bytes, next, &mut batches).map_err(|why| why.to_string())?;
        let newest = batches[first..].iter().flat_map(|batch| &batch.timestamps).max();
        if !block.matches(bytes) || newest > Some(&block.max_timestamp.min(entry.max_timestamp)) {
            return Err(format!("{block:?} does not describe its batches"));
        }
    }
    if next < entry.end { Err(format!("the object ends at {next}")) } else { Ok(Object { batches, aborted }) }
}
