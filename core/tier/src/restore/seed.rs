//! The steps by which a replica gets its first log from the store, before it votes: in a restored topic, or because it
//! is the only replica and has lost its disk (rule B22).
//!
//! ```text
//! (Witness -> Search+)? -> Manifest -> Page* -> Tail? -> (Footer -> Blocks+)* -> the log
//!                             '-> Later -> (Claims -> Folder)? -> an empty log
//! ```
//!
//! The log begins at the last producer snapshot, which is normally the manifest's end. A compacted one has all objects.
//!
//! A failed call to the store is repeated. After a crash or another error, the seeding starts over. A broker seeds
//! eight logs at a time, each with one download of 8 MiB or one larger batch.
//!
//! An empty log would hide the uploaded records, so a replica of a restored topic begins empty only in these cases:
//!
//! - The replica was not among the partition's voters at the restore. It copies from the leader before it votes (B8).
//! - The pinned manifest is gone, and a leader with an epoch above that of the restore has claimed the partition. That
//!   leader has the records, and has swept the manifest away. The empty replica counts as recovering (R11), since a
//!   witness, which knows nothing of the restored records, could otherwise elect it.
//! - The topic's partition 0 has a claim in the store and this partition has none, so it was added after the restore.
//! - The topic or its folder was deleted.
//!
//! If a tiered partition is older than the broker's process, but its only replica has no stored epoch, the disk may
//! have been lost. The replica waits until the store's id is verified (B16). It then puts a claim with the lowest
//! possible name, which stops no leader, and lists the claims and manifests. A listing that shows this claim is known
//! to be current. If an earlier leader has claimed the partition, the replica builds its log from the greatest
//! manifest, in a generation of epochs above all claims.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_storage::wal::Record;
use millrace_storage::{Disk, LogConfig, is_snapshot, remove_partition_dir, sync_removals};
use millrace_types::{FolderId, LeaderEpoch, TierSettings, TopicPartition, generation_above, restore_epoch};

use super::archive::{RestoreError, names, pinned};
use super::unregistered_log::UnregisteredLog;
use crate::manifest::{Entry, Manifest, Page};
use crate::name::{Name, PartitionPath};
use crate::object::{Block, Footer, verified};
use crate::store::{Failure, Outcome, Request, Response, StoreError};
use crate::wire::FormatError;

/// The most bytes of one get, unless a block is larger.
const CHUNK: u64 = 8 << 20;

/// The work on one replica's first log.
#[derive(Debug)]
pub struct Seed {
    disk: Arc<dyn Disk>,
    partition: TopicPartition,
    config: LogConfig,
    /// The epoch of the restore.
    epoch: LeaderEpoch,
    /// Whether the replica takes the greatest manifest, and begins above all claims.
    is_alone: bool,
    /// The manifest that it takes, and the epoch of its log.
    chosen: (Name, LeaderEpoch),
    /// `None` if the log begins empty.
    source: Option<Arc<TierSettings>>,
    /// The call under way, and its purpose. Without one, the work begins anew.
    asked: Option<(Request, Step)>,
    manifest: Manifest,
    /// The entries that are not in the log yet.
    entries: VecDeque<Entry>,
}

#[derive(Debug)]
enum Step {
    /// Puts the lowest claim, by which a listing proves that it is current.
    Witness,
    Search(Vec<Name>),
    Manifest,
    /// Lists the names above the pinned manifest.
    Later,
    Claims,
    Folder,
    Page(Page),
    Tail(Entry),
    Footer(UnregisteredLog, Entry),
    Blocks(UnregisteredLog, Entry, Footer),
}

/// A request of a [`Seed`].
#[derive(Debug)]
pub enum Next {
    /// Call the store, and pass the outcome to [`Seed::advance`].
    Call(Request),
    /// The files are durable. Write these records to the WAL, and then open the log.
    Done(Vec<Record>),
}

impl Seed {
    /// The seed of a replica that has never had an epoch. `epoch` is that of the topic's restore, or 0. A replica that
    /// `is_alone` has no peers, and its broker may have had the log on another disk.
    #[must_use]
    pub fn new(
        disk: Arc<dyn Disk>,
        partition: TopicPartition,
        config: LogConfig,
        epoch: LeaderEpoch,
        is_alone: bool,
    ) -> Self {
        let source = config.tier.clone().filter(|tier| tier.is_restored || is_alone);
        let manifest = Manifest::default();
        let entries = VecDeque::new();
        let chosen = (pinned(epoch), epoch);
        Self { disk, partition, config, epoch, is_alone, chosen, source, asked: None, manifest, entries }
    }

    /// The folder from which the log comes, if any.
    #[must_use]
    pub fn folder(&self) -> Option<FolderId> {
        self.source.as_ref().map(|source| source.folder)
    }

    /// Whether an empty listing lets the log begin empty. The store must then be known to be the cluster's.
    #[must_use]
    pub const fn needs_verified_store(&self) -> bool {
        self.is_alone && self.source.is_some()
    }

    /// Lets the log begin empty, without a call to the store.
    pub fn abandon(&mut self) {
        self.source = None;
        self.asked = None;
    }

    /// Takes the next step, with the outcome of the last call if one was requested. This blocks on disk I/O.
    ///
    /// # Errors
    /// The host calls again after a pause. That repeats a failed call, and after any other error all steps.
    pub fn advance(&mut self, outcome: Option<Outcome>) -> Result<Next, RestoreError> {
        let (Some((request, step)), Some(source)) = (self.asked.take(), self.source.clone()) else {
            return self.begin();
        };
        let partition_path = PartitionPath::new(&source.path, self.partition.partition);
        match outcome {
            None => Ok(self.ask(request, step)),
            Some(Err(error)) if error.failure != Failure::NotFound => {
                Err(RestoreError::of(&self.asked.insert((request, step)).0, error))
            }
            Some(Err(_)) if matches!(step, Step::Manifest) && self.chosen.0 == pinned(self.epoch) => {
                let after = Some(partition_path.manifest(pinned(self.epoch)));
                Ok(self.ask(Request::List { folder: partition_path.manifests(), after }, Step::Later))
            }
            Some(Err(error)) => Err(RestoreError::of(&request, error)),
            Some(Ok(Response::Bytes(bytes))) => self.take(step, &bytes, &partition_path),
            Some(Ok(response)) => match step {
                Step::Witness => Ok(self
                    .ask(Request::List { folder: partition_path.manifests(), after: None }, Step::Search(Vec::new()))),
                Step::Search(found) => self.search(found, &response, &source),
                step => self.judge(&step, &response, &source),
            },
        }
    }

    fn ask(&mut self, request: Request, step: Step) -> Next {
        Next::Call(self.asked.insert((request, step)).0.clone())
    }

    /// Removes the files of an earlier attempt. The replica has promised nothing yet.
    fn begin(&mut self) -> Result<Next, RestoreError> {
        remove_partition_dir(&*self.disk, self.partition)?;
        sync_removals(&*self.disk)?;
        let Some(source) = &self.source else { return Ok(Next::Done(Vec::new())) };
        let partition_path = PartitionPath::new(&source.path, self.partition.partition);
        self.chosen = (pinned(self.epoch), self.epoch);
        Ok(if self.is_alone {
            self.ask(Request::Put(partition_path.manifest(Name::default()), Vec::new()), Step::Witness)
        } else {
            self.ask(Request::Get(partition_path.manifest(self.chosen.0), None), Step::Manifest)
        })
    }

    /// Takes a page of the claims and manifests. After the last, chooses the greatest manifest.
    fn search(
        &mut self,
        mut found: Vec<Name>,
        response: &Response,
        source: &TierSettings,
    ) -> Result<Next, RestoreError> {
        let partition_path = PartitionPath::new(&source.path, self.partition.partition);
        if let Response::Page { objects, has_more } = response {
            found.extend(names(objects));
            if *has_more && let Some(last) = objects.last() {
                let request = Request::List { folder: partition_path.manifests(), after: Some(last.path.clone()) };
                return Ok(self.ask(request, Step::Search(found)));
            }
        }
        let Some((_, claimed)) = found.split_first().filter(|(witness, _)| **witness == Name::default()) else {
            let cause = format!("the listing of {} lacks an object that was just put", partition_path.manifests());
            return Err(RestoreError::Store(StoreError { failure: Failure::Unavailable, cause }));
        };
        if let Some(last) = claimed.last().filter(|last| last.epoch > self.epoch) {
            let manifest = claimed.iter().copied().rfind(|name| !name.is_claim());
            self.chosen = (manifest.unwrap_or_default(), restore_epoch(generation_above(last.epoch)));
            tracing::error!(partition = %self.partition, "the only replica has lost its log, and begins with the records in the store; those that were not uploaded are lost");
            if manifest.is_none() {
                self.manifest = Manifest::default();
                self.entries.clear();
                return self.find_start(&partition_path);
            }
        } else if !source.is_restored {
            return Ok(Next::Done(Vec::new()));
        }
        Ok(self.ask(Request::Get(partition_path.manifest(self.chosen.0), None), Step::Manifest))
    }

    /// Decides by a listing whether the log may begin empty, since the pinned manifest is missing.
    ///
    /// It may if a leader of this cluster has swept the manifest, or if the partition was added after the restore. In
    /// any other case, a leader with an empty log would hide the uploaded records.
    fn judge(&mut self, step: &Step, response: &Response, source: &TierSettings) -> Result<Next, RestoreError> {
        let partition_path = |partition| PartitionPath::new(&source.path, partition);
        let objects = if let Response::Page { objects, .. } = response { &objects[..] } else { &[] };
        match (step, names(objects).into_iter().rfind(|name| *name != Name::default())) {
            // The leader's majority may have a witness, which knows nothing of the restored records. It would elect an
            // empty log, unless that one is recovering (R11).
            (Step::Later, Some(_)) => Ok(Next::Done(vec![Record::Recovering { tp: self.partition, recovering: true }])),
            (Step::Folder, Some(_)) => Ok(Next::Done(Vec::new())),
            (Step::Later, None) => {
                let folder = partition_path(self.partition.partition).manifests();
                Ok(self.ask(Request::List { folder, after: None }, Step::Claims))
            }
            // A wrong store would lack the first partition too.
            (Step::Claims, None) if self.partition.partition > 0 => {
                let after = Some(partition_path(0).manifest(Name { epoch: self.epoch - 1, counter: u32::MAX }));
                Ok(self.ask(Request::List { folder: partition_path(0).manifests(), after }, Step::Folder))
            }
            _ => Err(RestoreError::Missing(partition_path(self.partition.partition).manifest(pinned(self.epoch)))),
        }
    }

    fn take(&mut self, step: Step, bytes: &Bytes, partition_path: &PartitionPath) -> Result<Next, RestoreError> {
        let corrupt = |name| move |error| RestoreError::Corrupt(partition_path.data(name), error);
        match step {
            Step::Witness | Step::Search(_) | Step::Manifest | Step::Later | Step::Claims | Step::Folder => {
                let path = partition_path.manifest(self.chosen.0);
                self.manifest = Manifest::decode(bytes).map_err(|error| RestoreError::Corrupt(path, error))?;
                self.entries = self.manifest.entries.clone().into();
                self.find_start(partition_path)
            }
            Step::Page(page) => {
                let older = page.decode(bytes).map_err(corrupt(page.name))?;
                older.into_iter().rev().for_each(|entry| self.entries.push_front(entry));
                self.find_start(partition_path)
            }
            Step::Tail(entry) => {
                let (footer, snapshot) = bytes.split_at(bytes.len().min(entry.footer_len as usize));
                let footer = Footer::decode(footer).map_err(corrupt(entry.name))?;
                if !is_snapshot(entry.end, snapshot) {
                    return Err(corrupt(entry.name)(FormatError::Checksum));
                }
                let log = self.open(Some((entry.end, bytes.slice_ref(snapshot))))?;
                self.download(log, entry, Footer { blocks: Vec::new(), ..footer }, partition_path)
            }
            Step::Footer(log, entry) => {
                self.download(log, entry, Footer::decode(bytes).map_err(corrupt(entry.name))?, partition_path)
            }
            Step::Blocks(mut log, entry, mut footer) => {
                let count = chunk(&footer.blocks).map_or(0, |(blocks, _)| blocks.len());
                verified(footer.blocks.drain(..count).as_slice(), bytes).map_err(corrupt(entry.name))?;
                log.append(bytes, &entry)?;
                if footer.blocks.is_empty() && log.end() != entry.end {
                    return Err(corrupt(entry.name)(FormatError::Malformed));
                }
                self.download(log, entry, footer, partition_path)
            }
        }
    }

    /// Goes back through the entries and pages to the place where the log begins.
    fn find_start(&mut self, partition_path: &PartitionPath) -> Result<Next, RestoreError> {
        let may_skip = self.source.as_ref().is_some_and(|source| !source.keeps_all_local);
        let is_decided = |entry: &Entry| self.manifest.undecided.is_none_or(|undecided| entry.end <= undecided);
        let tail = self.entries.iter().rposition(|entry| may_skip && entry.snapshot_len > 0 && is_decided(entry));
        if let Some(entry) = tail.and_then(|at| self.entries.drain(..=at).next_back()) {
            let range = entry.footer().start..entry.snapshot().end;
            return Ok(self.ask(Request::Get(partition_path.data(entry.name), Some(range)), Step::Tail(entry)));
        }
        let is_unread = |page: &&Page| self.entries.front().is_none_or(|first| page.end <= first.base);
        match self.manifest.pages.iter().rfind(is_unread).copied() {
            Some(page) => Ok(self.ask(Request::Get(partition_path.data(page.name), None), Step::Page(page))),
            None => self.download(self.open(None)?, Entry::default(), Footer::default(), partition_path),
        }
    }

    fn open(&self, tail: Option<(i64, Bytes)>) -> Result<UnregisteredLog, RestoreError> {
        UnregisteredLog::open(&self.disk, self.partition, &self.config, &self.manifest, tail)
    }

    /// Asks for the blocks of `entry` that are left in `footer`, or for the next object, or completes the log.
    fn download(
        &mut self,
        log: UnregisteredLog,
        entry: Entry,
        footer: Footer,
        partition_path: &PartitionPath,
    ) -> Result<Next, RestoreError> {
        Ok(if let Some((_, range)) = chunk(&footer.blocks) {
            self.ask(Request::Get(partition_path.data(entry.name), Some(range)), Step::Blocks(log, entry, footer))
        } else if let Some(next) = self.entries.pop_front() {
            self.ask(Request::Get(partition_path.data(next.name), Some(next.footer())), Step::Footer(log, next))
        } else {
            Next::Done(log.complete(&self.manifest, self.chosen.1, self.chosen.1 > self.epoch, &entry, &footer)?)
        })
    }
}

/// The first of `blocks` that fit into one get, and their positions.
pub(super) fn chunk(blocks: &[Block]) -> Option<(&[Block], Range<u64>)> {
    let start = blocks.first()?.range().start;
    let blocks = &blocks[..blocks.partition_point(|block| block.range().end <= start + CHUNK).max(1)];
    Some((blocks, start..blocks.last()?.range().end))
}
