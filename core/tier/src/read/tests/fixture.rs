//! A reader, and a log in a store with two batches in a block, four blocks in an object and four objects in a page.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_pools::{Kind, Owner, Pool};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, crc32c};
use millrace_storage::{AbortedTransaction, Slice};
use millrace_types::{Instant, LeaderEpoch, Offset, Tiered, TopicId, TopicPartition};

use crate::{Block, Entry, Footer, Manifest, MemoryStore, Name, Outcome, Page, PartitionPath, Request};
use crate::{Miss, Reader, RemoteLog, Search};

type Found = Option<(i64, Offset, LeaderEpoch)>;

pub(super) fn placed(batch: &[u8], offset: Offset, epoch: LeaderEpoch) -> Bytes {
    [&offset.to_be_bytes(), &batch[8..12], &epoch.to_be_bytes(), &batch[16..]].concat().into()
}

/// A batch of about 2 KB with one record, whose timestamp is ten times its offset.
pub(super) fn batch(offset: Offset, epoch: LeaderEpoch) -> Bytes {
    placed(&BatchBuilder::new(10 * offset, Codec::None).push(None, Some(&[7; 2_000])).build().unwrap(), offset, epoch)
}

pub(super) fn emptied(offset: Offset) -> Bytes {
    let mut header = [&batch(offset, 1)[..57], &[0; 4]].concat();
    header[8..12].copy_from_slice(&49_i32.to_be_bytes());
    let checksum = crc32c(&header[21..]);
    header[17..21].copy_from_slice(&checksum.to_be_bytes());
    header.into()
}

pub(super) struct Fixture {
    pub(super) reader: Reader,
    pub(super) store: MemoryStore,
    pub(super) now: Instant,
    /// Selects the topic that is read. All topics share one folder.
    pub(super) topic: u128,
    /// Each thousand consumers have one owner.
    pub(super) consumer: u64,
    pub(super) offsets: Range<Offset>,
    pub(super) manifest: Manifest,
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The first offset of epoch 2 in the replica's log.
    pub(super) second_epoch: Offset,
    pub(super) calls: Vec<Request>,
    /// Outcomes that take the place of the store's next ones.
    pub(super) injected: VecDeque<Outcome>,
    names: u32,
}

impl Fixture {
    pub(super) fn new(capacity: usize, records: Offset) -> Self {
        let mut fixture = Self {
            reader: Reader::new(Pool::new(Kind::RemoteCache, capacity)),
            store: MemoryStore { page_len: 1, ..MemoryStore::default() },
            now: Instant::ZERO,
            topic: 0,
            consumer: 0,
            offsets: 0..0,
            manifest: Manifest::default(),
            aborted: Vec::new(),
            second_epoch: Offset::MAX,
            calls: Vec::new(),
            injected: VecDeque::new(),
            names: 0,
        };
        // Neither a claim nor an outsider's object is a manifest.
        for name in ["0000000009-0000000000", "readme"] {
            fixture.store.objects.insert(format!("f/0/manifests/{name}"), Bytes::new());
        }
        fixture.append((0..records).map(|offset| batch(offset, 1)));
        fixture
    }

    fn put(&mut self, path: fn(&PartitionPath, Name) -> String, bytes: Bytes) -> Name {
        self.names += 1;
        let name = Name { epoch: 1, counter: self.names };
        self.store.objects.insert(path(&PartitionPath::new("f/", 0), name), bytes);
        name
    }

    /// Uploads batches and a new manifest, and raises the local start.
    pub(super) fn append(&mut self, batches: impl Iterator<Item = Bytes>) {
        let header = |batch: &Bytes| BatchHeader::parse(batch).unwrap();
        let newest = |batches: &[Bytes]| batches.iter().map(|batch| header(batch).max_timestamp).max().unwrap();
        for object in batches.collect::<Vec<_>>().chunks(8) {
            let mut blocks = Vec::new();
            let mut position = 0;
            for block in object.chunks(2) {
                let base = header(&block[0]).base_offset;
                let bytes = block.concat();
                let len = bytes.len() as u32;
                blocks.push(Block { base, position, len, max_timestamp: newest(block), checksum: crc32c(&bytes) });
                position += len;
            }
            let footer = Footer { blocks, aborted: self.aborted.clone() }.encode();
            let entry = Entry {
                name: self.put(PartitionPath::data, [&object.concat(), &*footer].concat().into()),
                base: header(&object[0]).base_offset,
                end: header(object.last().unwrap()).last_offset() + 1,
                max_timestamp: newest(object),
                bytes: position,
                footer_len: footer.len() as u32,
                ..Entry::default()
            };
            self.manifest.entries.push(entry);
            if self.manifest.entries.len() == 4 {
                let entries = std::mem::take(&mut self.manifest.entries);
                let name = self.put(PartitionPath::data, Page::encode(&entries));
                self.manifest.pages.extend(Page::of(name, &entries));
            }
        }
        self.put(PartitionPath::manifest, self.manifest.encode());
        self.offsets.end = self.manifest.end();
    }

    /// Gives up the records of the only object from `from` on, and uploads others of epoch 2.
    pub(super) fn recover(&mut self, from: Offset, end: Offset) {
        self.manifest.entries[0] = self.manifest.entries[0].cut(from);
        self.second_epoch = from;
        self.append((from..end).map(|offset| batch(offset, 2)));
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.now = self.now.after(Duration::from_millis(ms));
    }

    /// Makes calls until there is none. Returns whether there was any.
    pub(super) fn download(&mut self) -> bool {
        let mut calls = VecDeque::from(self.reader.calls(self.now));
        let before = self.calls.len();
        while let Some(call) = calls.pop_front() {
            let outcome = self.injected.pop_front().unwrap_or_else(|| self.store.call(&call.request));
            calls.extend((call.done)(self.now, outcome));
            self.calls.push(call.request);
        }
        assert!(self.reader.stats().peak <= self.reader.stats().capacity);
        self.calls.len() > before
    }

    fn ask<T>(&self, ask: impl FnOnce(&Reader, Instant, &RemoteLog<'_>) -> T) -> T {
        let log = RemoteLog {
            consumer: self.consumer,
            owner: &|| Owner::User((self.consumer / 1_000).to_string().into()),
            partition: TopicPartition::new(TopicId(uuid::Uuid::from_u128(self.topic)), 0),
            folder: "f/",
            restored_in: 0,
            offsets: self.offsets.clone(),
            tiered: Tiered { folder: 1, offset: self.manifest.end() },
            epoch_at: &|offset| Some(1 + i32::from(offset >= self.second_epoch)),
        };
        ask(&self.reader, self.now, &log)
    }

    /// Repeats `ask` for as long as it causes downloads. No time passes.
    pub(super) fn settle<T>(
        &mut self,
        mut ask: impl FnMut(&Reader, Instant, &RemoteLog<'_>) -> Result<T, Miss>,
    ) -> Result<T, Miss> {
        for _ in 0..200 {
            let result = self.ask(&mut ask);
            if result.is_ok() || !self.download() {
                return result;
            }
        }
        panic!("the reader calls the store in a busy loop");
    }

    pub(super) fn read_cached(&self, from: Offset) -> Result<Slice, Miss> {
        Ok(self.ask(|reader, now, log| reader.read(now, log, from, Offset::MAX, usize::MAX, true))?.0)
    }

    pub(super) fn read(&mut self, from: Offset, max_bytes: usize) -> Result<(Slice, Vec<AbortedTransaction>), Miss> {
        self.settle(|reader, now, log| reader.read(now, log, from, Offset::MAX, max_bytes, true))
    }

    pub(super) fn search(&mut self, since: Option<i64>, local: Found) -> Found {
        let mut search = Search::new(since);
        self.settle(|reader, now, log| reader.search(now, log, &mut search, Offset::MAX, local)).unwrap()
    }

    /// Expects that a read fails, and returns the message for the operator.
    pub(super) fn failure(&mut self, from: Offset) -> String {
        let miss = self.read(from, 1).unwrap_err();
        assert!(miss.has_failed && miss.retry > self.now, "{miss:?}");
        self.reader.stats().last_failure.unwrap().1
    }
}
