//! A compacted log together with everything that was ever appended to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, HEADER_LEN, MarkerRecord, RecordIter, marker_batch};
use millrace_types::{Instant, LeaderEpoch, Marker, Now, Offset, Producer, ProducerId, Timestamp};
use millrace_types::{TopicId, TopicPartition, TransactionFlow, TransactionOutcome};
use uuid::Uuid;

use crate::disk::{CrashKind, Disk, FaultPlan, SimDisk};
use crate::segment::Walk;
use crate::{CompactionConfig, Log, LogConfig, PassEnd, PassResult, RecoveryInput, Severity, check_log};

pub(super) const DIR: &str = "topics/t-0";
/// The tests' `delete.retention.ms`.
pub(super) const DELAY: i64 = 1000;

/// A record as a consumer sees it: offset, timestamp, key and value.
pub(super) type Seen = (Offset, Timestamp, Option<Bytes>, Option<Bytes>);

/// The writer of a batch.
#[derive(Debug, Clone, Copy)]
pub(super) enum By {
    Anonymous,
    Idempotent(ProducerId),
    Transactional(ProducerId),
}

pub(super) struct Rig {
    pub(super) disk: SimDisk,
    pub(super) log: Log,
    /// The state that the write-ahead log would hold.
    pub(super) known: RecoveryInput,
    pub(super) wall: Timestamp,
    pub(super) epoch: LeaderEpoch,
    pub(super) codec: Codec,
    pub(super) removal_limit: Offset,
    /// All batches as they were appended.
    pub(super) history: Vec<Bytes>,
}

fn partition() -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(1)), 0)
}

impl Rig {
    pub(super) fn new(seed: u64) -> Self {
        let compaction = CompactionConfig { delete_retention_ms: DELAY, ..CompactionConfig::default() };
        let config = LogConfig {
            segment_bytes: 600,
            initial_segment_bytes: 600,
            index_interval_bytes: 150,
            retention_ms: -1,
            producer_expiration_ms: 100 * DELAY,
            compaction: Some(compaction),
            ..LogConfig::default()
        };
        let disk = SimDisk::new(seed, FaultPlan::default());
        let known = RecoveryInput::default();
        let log = open(&disk, config, &known, 1_000_000);
        let history = Vec::new();
        let removal_limit = Offset::MAX;
        Self { disk, log, known, wall: 1_000_000, epoch: 1, codec: Codec::None, removal_limit, history }
    }

    pub(super) fn now(&self) -> Now {
        Now { instant: Instant::default(), wall: self.wall }
    }

    pub(super) fn configure(&mut self, change: impl FnOnce(&mut LogConfig, &mut CompactionConfig)) {
        let mut config = self.log.config().clone();
        let mut compaction = config.compaction.unwrap();
        change(&mut config, &mut compaction);
        self.log.set_config(LogConfig { compaction: Some(compaction), ..config });
    }

    /// Appends one batch. `records` is a list such as `a=1 b =2`, where `b` is a tombstone and `=2` has no key.
    pub(super) fn append(&mut self, by: By, records: &str) {
        let mut builder = BatchBuilder::new(self.wall, self.codec);
        if let By::Idempotent(id) | By::Transactional(id) = by {
            let last = self.headers().rfind(|header| header.producer_id == id && !header.is_control());
            builder = builder.producer(id, 0, last.map_or(0, |last| last.last_sequence() + 1));
        }
        if matches!(by, By::Transactional(_)) {
            builder = builder.transactional();
        }
        for record in records.split(' ') {
            let (key, value) = record.split_once('=').map_or((record, None), |(key, value)| (key, Some(value)));
            self.wall += 1;
            builder = builder.push_at(self.wall, (!key.is_empty()).then_some(key.as_bytes()), value.map(str::as_bytes));
        }
        self.append_batch(&builder.build().unwrap());
    }

    /// Appends the batches that `|` separates, commits them and seals the segment.
    pub(super) fn segment(&mut self, batches: &str) {
        for records in batches.split('|') {
            self.append(By::Anonymous, records);
        }
        self.seal();
    }

    pub(super) fn end_transaction(&mut self, id: ProducerId, outcome: TransactionOutcome) {
        let producer = Producer { id, epoch: 0 };
        let flow = TransactionFlow::V1;
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 5, decided_at: None };
        self.append_batch(&marker_batch(&marker, self.wall).unwrap());
    }

    pub(super) fn append_batch(&mut self, batch: &[u8]) {
        let header = BatchHeader::parse(batch).unwrap();
        let header = BatchHeader { base_offset: self.log.log_end(), leader_epoch: self.epoch, ..header };
        let batch = Bytes::from([&header.to_bytes(), &batch[HEADER_LEN..]].concat());
        self.log.append_replicated(&batch, self.now()).unwrap();
        self.history.push(batch);
    }

    /// Flushes the log, and writes the files of its sealed segments.
    pub(super) fn flush(&mut self) {
        if let Some(work) = self.log.take_flush() {
            work.run().unwrap();
            self.log.flushed(work.upto);
        }
        self.known.flushed = Some(self.log.flushed_offset());
        if let Some(job) = self.log.prepare() {
            let prepared = job.run();
            self.log.prepared(prepared);
        }
    }

    /// Seals the active segment without committing its records.
    pub(super) fn roll(&mut self) {
        let config = self.log.config().clone();
        self.configure(|_, compaction| compaction.max_lag_ms = i64::MIN);
        self.log.roll_for_compaction(self.now());
        self.log.set_config(config);
        self.flush();
    }

    pub(super) fn seal(&mut self) {
        self.roll();
        self.log.view().set_high_watermark(self.log.log_end());
    }

    pub(super) fn is_due(&self) -> bool {
        self.log.is_compaction_due(self.now(), self.removal_limit)
    }

    /// Runs one pass, due or not. `between` is called before each step.
    pub(super) fn pass_with(&mut self, mut between: impl FnMut(&mut Self)) -> Option<PassEnd> {
        let mut pass = self.log.begin_pass(self.log.integrity().cleaner().enqueue(), self.now(), self.removal_limit)?;
        loop {
            between(self);
            let result = pass.step(self.wall);
            self.log.swap_ended();
            match result {
                PassResult::Paused(next, _) => pass = next,
                PassResult::Staged(next) if self.log.approve_swap(&next, self.removal_limit).is_some() => pass = next,
                PassResult::Staged(next) => break next.abandon(),
                PassResult::Ended(end) => {
                    self.log.end_pass(&end);
                    self.known.compacted = self.log.compaction_state();
                    return Some(*end);
                }
            }
            self.known.compacted = self.log.compaction_state();
        }
        None
    }

    pub(super) fn pass(&mut self) -> Option<PassEnd> {
        self.pass_with(|_| {})
    }

    /// Returns the log as the next process finds it after a crash. The offline check must find no corruption in it.
    pub(super) fn crashed(&self, kind: CrashKind) -> Self {
        let disk = self.disk.crash(kind);
        let config = self.log.config().clone();
        let known = RecoveryInput { clean: kind == CrashKind::Process, ..self.known.clone() };
        let copy: Arc<dyn Disk> = Arc::new(disk.crash(CrashKind::Process));
        let check = check_log(&copy, Path::new(DIR), partition(), &config, &known, self.now()).unwrap();
        assert!(check.findings.iter().all(|found| found.severity == Severity::Recovery), "{:#?}", check.findings);
        let log = open(&disk, config, &known, self.wall);
        log.view().set_high_watermark(self.log.view().high_watermark());
        Self { disk, log, known, history: self.history.clone(), ..*self }
    }

    /// Returns a new replica that has fetched the whole log.
    pub(super) fn copied(&self) -> Self {
        let mut copy = Self { history: self.history.clone(), wall: self.wall, ..Self::new(0) };
        let compared = self.log.compaction_state().compared;
        let _ = copy.log.set_compaction_state(crate::wal::CompactionState { compared, ..Default::default() });
        for batch in self.batches() {
            copy.log.append_replicated(&batch, self.now()).unwrap();
        }
        copy.log.view().set_high_watermark(self.log.view().high_watermark());
        copy
    }

    pub(super) fn headers(&self) -> impl DoubleEndedIterator<Item = BatchHeader> + '_ {
        self.history.iter().map(|batch| BatchHeader::parse(batch).unwrap())
    }

    /// All batches that the log holds now, including fillers.
    pub(super) fn batches(&self) -> Vec<Bytes> {
        let view = self.log.view();
        let mut batches = Vec::new();
        let mut at = view.log_start();
        while at < view.log_end() {
            let slice = view.read(at, Offset::MAX, 1 << 20, true).unwrap();
            batches.extend(Walk::new(&slice.bytes).map(|walked| slice.bytes.slice(walked.position..walked.end())));
            at = slice.next;
            if let Some(job) = slice.cold {
                job.run();
            }
        }
        batches
    }

    /// Describes the log's batches: `a=1 b` for records, `marker`, `header` for a batch that has lost its records, and
    /// `-` for a filler.
    pub(super) fn shape(&self) -> String {
        let text = |bytes: Option<Bytes>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
        let record = |(.., key, value): Seen| text(key) + if value.is_some() { "=" } else { "" } + &text(value);
        let batch = |batch: &Bytes| match BatchHeader::parse(batch).unwrap() {
            header if header.is_filler() => "-".to_owned(),
            header if header.is_control() => "marker".to_owned(),
            header if header.records == 0 => "header".to_owned(),
            _ => records(batch).into_iter().map(record).collect::<Vec<_>>().join(" "),
        };
        self.batches().iter().map(batch).collect::<Vec<_>>().join("|")
    }

    pub(super) fn files(&self) -> Vec<String> {
        self.disk.list(Path::new(DIR)).unwrap().into_iter().map(|entry| entry.name).collect()
    }

    /// Reads the log as a `read_committed` consumer does that advances only past batches with records.
    pub(super) fn consume(&self) -> Vec<Seen> {
        let view = self.log.view();
        let mut seen = Vec::new();
        let mut at = view.log_start();
        let end = view.last_stable_offset();
        while at < end {
            let (slice, mut aborted) = view.read_committed(at, end, 200, true).unwrap();
            if let Some(job) = slice.cold {
                job.run();
                continue;
            }
            let slice = view.without_empty_runs(slice, end);
            let counts: Vec<_> = Walk::new(&slice.bytes).map(|walked| walked.header.records).collect();
            assert!(!counts.windows(2).any(|pair| pair == [0, 0]), "two empty batches in a row in {}", self.shape());
            let from = at;
            let mut skipped = BTreeSet::new();
            for walked in Walk::new(&slice.bytes).filter(|walked| walked.header.records > 0) {
                let header = walked.header;
                let begun = aborted.extract_if(.., |aborted| aborted.first_offset <= header.last_offset());
                skipped.extend(begun.map(|aborted| aborted.producer_id));
                if header.is_control() {
                    skipped.remove(&header.producer_id);
                } else if !skipped.contains(&header.producer_id) {
                    seen.extend(records(&slice.bytes.slice(walked.position..)).into_iter().filter(|one| one.0 >= from));
                }
                at = header.last_offset() + 1;
            }
            assert!(at > from, "a consumer is stuck at offset {at} in {}", self.shape());
        }
        seen
    }

    /// The records below the last stable offset that a consumer would get if nothing were compacted.
    fn committed(&self) -> Vec<Seen> {
        let start = self.log.log_start();
        let end = self.log.view().last_stable_offset();
        let mut outcomes = BTreeMap::new();
        let mut all = Vec::new();
        for (batch, header) in self.history.iter().rev().zip(self.headers().rev()) {
            if header.is_control() {
                outcomes.insert(header.producer_id, MarkerRecord::parse(&batch[HEADER_LEN..]).unwrap().outcome);
            } else if !header.is_transactional()
                || outcomes.get(&header.producer_id) == Some(&TransactionOutcome::Commit)
            {
                all.extend(records(batch).into_iter().filter(|record| (start..end).contains(&record.0)));
            }
        }
        all.sort();
        all
    }

    /// Asserts that a consumer gets only committed records, and the last value of each key (invariant I30).
    pub(super) fn check(&self) {
        assert_eq!(self.log.log_end(), self.headers().next_back().map_or(0, |last| last.last_offset() + 1));
        let seen = self.consume();
        let committed = self.committed();
        assert!(seen.iter().all(|record| committed.binary_search(record).is_ok()), "{seen:?} in {}", self.shape());
        assert!(seen.is_sorted_by(|a, b| a.0 < b.0));
        let table = |records: Vec<Seen>| {
            let mut table: BTreeMap<_, _> = records.into_iter().map(|(.., key, value)| (key, value)).collect();
            table.retain(|key, value| key.is_some() && value.is_some());
            table
        };
        assert_eq!(table(seen), table(committed), "{}", self.shape());
        for header in self.batches().iter().map(|batch| BatchHeader::parse(batch).unwrap()) {
            let at = |offset| self.headers().find(|old| old.last_offset() >= offset).unwrap().leader_epoch;
            assert_eq!((at(header.base_offset), at(header.last_offset())), (header.leader_epoch, header.leader_epoch));
        }
    }
}

fn open(disk: &SimDisk, config: LogConfig, known: &RecoveryInput, wall: Timestamp) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let now = Now { instant: Instant::default(), wall };
    let (log, recovery) = Log::open(&disk, Path::new(DIR), partition(), config, known, now).unwrap();
    assert!(recovery.corruption.is_none() && recovery.corrupt_segments.is_empty(), "{recovery:?}");
    log
}

fn records(batch: &Bytes) -> Vec<Seen> {
    let records = RecordIter::new(batch).unwrap().map(Result::unwrap);
    records.map(|record| (record.offset, record.timestamp, record.key, record.value)).collect()
}
