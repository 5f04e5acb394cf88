//! The steps by which a replica of a restored topic gets its first log, before it votes.
//!
//! ```text
//! Manifest -> Page* -> Tail? -> (Footer -> Blocks+)* -> the log
//!    '-> Claims -> Folder? -> an empty log
//! ```
//!
//! The log begins at the last producer snapshot, which is normally the manifest's end. A compacted one has all objects.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_storage::wal::Record;
use millrace_storage::{Disk, LogConfig, is_snapshot, remove_partition_dir, sync_removals};
use millrace_types::{LeaderEpoch, TierSettings, TopicPartition};

use super::archive::{RestoreError, pinned};
use super::seedling::Seedling;
use crate::manifest::{Entry, Manifest, Page};
use crate::name::{Name, Place};
use crate::object::{Block, Footer, verified};
use crate::store::{Failure, Outcome, Request, Response};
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
    Manifest,
    Claims,
    Folder,
    Page(Page),
    Tail(Entry),
    Footer(Seedling, Entry),
    Blocks(Seedling, Entry, Footer),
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
    /// The seed of a replica that has never had an epoch. `epoch` is that of the restore.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, partition: TopicPartition, config: LogConfig, epoch: LeaderEpoch) -> Self {
        let (source, manifest) = (config.tier.clone().filter(|tier| tier.is_restored), Manifest::default());
        Self { disk, partition, config, epoch, source, asked: None, manifest, entries: VecDeque::new() }
    }

    /// Lets the log begin empty, without a call to the store.
    pub fn abandon(&mut self) {
        (self.source, self.asked) = (None, None);
    }

    /// Takes the next step, with the outcome of the last call if one was requested. This blocks on disk I/O.
    ///
    /// # Errors
    /// The host calls again after a pause. That repeats a failed call, and after any other error all steps.
    pub fn advance(&mut self, outcome: Option<Outcome>) -> Result<Next, RestoreError> {
        let (Some((request, step)), Some(source)) = (self.asked.take(), self.source.clone()) else {
            return self.begin();
        };
        let place = Place::new(&source.path, self.partition.partition);
        match outcome {
            None => Ok(self.ask(request, step)),
            Some(Err(error)) if error.failure != Failure::NotFound => {
                Err(RestoreError::of(&self.asked.insert((request, step)).0, error))
            }
            Some(Err(_)) if matches!(step, Step::Manifest) => {
                Ok(self.ask(Request::List { folder: place.manifests(), after: None }, Step::Claims))
            }
            Some(Err(error)) => Err(RestoreError::of(&request, error)),
            Some(Ok(Response::Bytes(bytes))) => self.take(step, &bytes, &place),
            Some(Ok(response)) => self.judge(&step, &response, &source),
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
        let path = Place::new(&source.path, self.partition.partition).manifest(pinned(self.epoch));
        Ok(self.ask(Request::Get(path, None), Step::Manifest))
    }

    /// Decides by a listing whether the log may begin empty, since the pinned manifest is missing.
    ///
    /// It may if a leader of this cluster has swept the manifest, or if the partition was added after the restore. In
    /// any other case, a leader with an empty log would delete the objects (rule B7).
    fn judge(&mut self, step: &Step, response: &Response, source: &TierSettings) -> Result<Next, RestoreError> {
        let place = |partition| Place::new(&source.path, partition);
        let objects = if let Response::Page { objects, .. } = response { &objects[..] } else { &[] };
        match (step, objects.iter().filter_map(|object| Name::of(&object.path)).max()) {
            (Step::Claims, Some(last)) if last.epoch > self.epoch => Ok(Next::Done(Vec::new())),
            (Step::Folder, Some(last)) if last.epoch >= self.epoch => Ok(Next::Done(Vec::new())),
            // A wrong store would lack the first partition too.
            (Step::Claims, None) if self.partition.partition > 0 => {
                Ok(self.ask(Request::List { folder: place(0).manifests(), after: None }, Step::Folder))
            }
            _ => Err(RestoreError::Missing(place(self.partition.partition).manifest(pinned(self.epoch)))),
        }
    }

    fn take(&mut self, step: Step, bytes: &Bytes, place: &Place) -> Result<Next, RestoreError> {
        let corrupt = |name| move |error| RestoreError::Corrupt(place.data(name), error);
        match step {
            Step::Manifest | Step::Claims | Step::Folder => {
                let path = place.manifest(pinned(self.epoch));
                self.manifest = Manifest::decode(bytes).map_err(|error| RestoreError::Corrupt(path, error))?;
                self.entries = self.manifest.entries.clone().into();
                self.find_start(place)
            }
            Step::Page(page) => {
                let older = page.decode(bytes).map_err(corrupt(page.name))?;
                older.into_iter().rev().for_each(|entry| self.entries.push_front(entry));
                self.find_start(place)
            }
            Step::Tail(entry) => {
                let (footer, snapshot) = bytes.split_at(bytes.len().min(entry.footer_len as usize));
                let footer = Footer::decode(footer).map_err(corrupt(entry.name))?;
                if !is_snapshot(entry.end, snapshot) {
                    return Err(corrupt(entry.name)(FormatError::Checksum));
                }
                let log = self.open(Some((entry.end, bytes.slice_ref(snapshot))))?;
                self.download(log, entry, Footer { blocks: Vec::new(), ..footer }, place)
            }
            Step::Footer(log, entry) => {
                self.download(log, entry, Footer::decode(bytes).map_err(corrupt(entry.name))?, place)
            }
            Step::Blocks(mut log, entry, mut footer) => {
                let count = chunk(&footer.blocks).map_or(0, |(blocks, _)| blocks.len());
                verified(footer.blocks.drain(..count).as_slice(), bytes).map_err(corrupt(entry.name))?;
                log.append(bytes, &entry)?;
                if footer.blocks.is_empty() && log.end() != entry.end {
                    return Err(corrupt(entry.name)(FormatError::Malformed));
                }
                self.download(log, entry, footer, place)
            }
        }
    }

    /// Goes back through the entries and pages to the place where the log begins.
    fn find_start(&mut self, place: &Place) -> Result<Next, RestoreError> {
        let may_skip = self.source.as_ref().is_some_and(|source| !source.keeps_all_local);
        let tail = self.entries.iter().rposition(|entry| may_skip && entry.snapshot_len > 0);
        if let Some(entry) = tail.and_then(|at| self.entries.drain(..=at).next_back()) {
            let range = entry.footer().start..entry.snapshot().end;
            return Ok(self.ask(Request::Get(place.data(entry.name), Some(range)), Step::Tail(entry)));
        }
        let is_unread = |page: &&Page| self.entries.front().is_none_or(|first| page.end <= first.base);
        match self.manifest.pages.iter().rfind(is_unread).copied() {
            Some(page) => Ok(self.ask(Request::Get(place.data(page.name), None), Step::Page(page))),
            None => self.download(self.open(None)?, Entry::default(), Footer::default(), place),
        }
    }

    fn open(&self, tail: Option<(i64, Bytes)>) -> Result<Seedling, RestoreError> {
        Seedling::open(&self.disk, self.partition, &self.config, self.manifest.log_start, tail)
    }

    /// Asks for the blocks of `entry` that are left in `footer`, or for the next object, or completes the log.
    fn download(&mut self, log: Seedling, entry: Entry, footer: Footer, place: &Place) -> Result<Next, RestoreError> {
        Ok(if let Some((_, range)) = chunk(&footer.blocks) {
            self.ask(Request::Get(place.data(entry.name), Some(range)), Step::Blocks(log, entry, footer))
        } else if let Some(next) = self.entries.pop_front() {
            self.ask(Request::Get(place.data(next.name), Some(next.footer())), Step::Footer(log, next))
        } else {
            Next::Done(log.complete(&self.manifest, self.epoch, &entry, &footer)?)
        })
    }
}

/// The first of `blocks` that fit into one get, and their positions.
pub(super) fn chunk(blocks: &[Block]) -> Option<(&[Block], Range<u64>)> {
    let start = blocks.first()?.range().start;
    let blocks = &blocks[..blocks.partition_point(|block| block.range().end <= start + CHUNK).max(1)];
    Some((blocks, start..blocks.last()?.range().end))
}
