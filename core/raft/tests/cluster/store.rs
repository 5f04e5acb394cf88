//! The durable state of a simulated replica: its write-ahead log and its disk. Flushed data always survives a power
//! loss, and unflushed data may survive.

use std::collections::BTreeMap;

use millrace_raft::{Configuration, EpochStart, Record, ReplicaKey, Restored};
use millrace_types::{LeaderEpoch, Offset};

/// A record of the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogRecord {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) value: u64,
}

/// The records of a log from `start` on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Records {
    pub(crate) start: Offset,
    records: Vec<LogRecord>,
}

impl Records {
    pub(crate) fn end(&self) -> Offset {
        self.start + self.records.len() as Offset
    }

    pub(crate) fn get(&self, offset: Offset) -> Option<LogRecord> {
        self.records.get(usize::try_from(offset - self.start).ok()?).copied()
    }

    pub(crate) fn push(&mut self, record: LogRecord) {
        self.records.push(record);
    }

    pub(crate) fn truncate(&mut self, to: Offset) {
        self.records.truncate(usize::try_from(to - self.start).unwrap_or(0));
    }

    pub(crate) fn reset(&mut self, start: Offset) {
        self.records.clear();
        self.start = start;
    }

    pub(crate) fn raise_start(&mut self, start: Offset) {
        if start > self.end() {
            return self.reset(start);
        }
        if start > self.start {
            self.records.drain(..(start - self.start) as usize);
            self.start = start;
        }
    }

    pub(crate) fn range(&self, from: Offset, upto: Offset) -> Vec<LogRecord> {
        (from..upto).filter_map(|offset| self.get(offset)).collect()
    }

    /// Overwrites these records with those of `other` below `upto`, as a flush does. Later records are kept.
    fn write_over(&mut self, other: &Self, upto: Offset) {
        self.raise_start(other.start);
        for offset in self.start..upto.min(other.end()) {
            let record = other.get(offset).expect("within the log");
            match self.records.get_mut((offset - self.start) as usize) {
                Some(old) => *old = record,
                None => self.records.push(record),
            }
        }
    }
}

/// The state that results from replaying the write-ahead log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Store {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) voted_for: Option<ReplicaKey>,
    pub(crate) configuration: Configuration,
    pub(crate) epochs: BTreeMap<LeaderEpoch, Offset>,
    pub(crate) volatile: bool,
    pub(crate) recovering: bool,
    pub(crate) flushed: Offset,
    pub(crate) witness_end: Offset,
    pub(crate) log_start: Offset,
    /// A truncation or reset that is in the write-ahead log but has not been carried out yet.
    pub(crate) undone: Option<Offset>,
}

impl Store {
    /// Applies a WAL record. `at_start` is set for records written at startup. A truncation record written at startup
    /// leaves nothing to do, since log recovery has already truncated the log.
    pub(crate) fn apply(&mut self, record: &Record, at_start: bool) {
        match record {
            Record::Vote { epoch, voted_for } => {
                self.epoch = *epoch;
                self.voted_for = *voted_for;
            }
            Record::Epoch(epoch_marker) => {
                self.epochs.retain(|epoch, start| *epoch < epoch_marker.epoch && *start <= epoch_marker.start);
                self.epochs.insert(epoch_marker.epoch, epoch_marker.start);
            }
            Record::Truncated { to, epoch } => {
                self.epochs.retain(|known, start| known <= epoch && *start <= *to);
                self.flushed = self.flushed.min(*to);
                self.witness_end = self.witness_end.min(*to);
                self.undone = (!at_start).then_some(*to);
            }
            Record::Reset { start, below } => {
                self.epochs = below.iter().map(|known| (known.epoch, known.start)).collect();
                self.flushed = *start;
                self.witness_end = *start;
                self.log_start = *start;
                self.undone = Some(*start);
            }
            Record::Configuration(configuration) => self.configuration = configuration.clone(),
            Record::Volatile(volatile) => self.volatile = *volatile,
            Record::Recovering(recovering) => self.recovering = *recovering,
            Record::WitnessEnd(end) => self.witness_end = *end,
        }
    }
}

/// The log's file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk {
    /// The records that survive a power loss. Stale records from before a truncation may follow the flushed part.
    pub(crate) durable: Records,
    /// This process has flushed all records below this offset.
    pub(crate) flushed: Offset,
}

impl Disk {
    pub(crate) fn flush(&mut self, log: &Records, upto: Offset) {
        self.durable.write_over(log, upto);
        self.flushed = upto;
    }

    /// Durably removes the old records from `to` on. Records flushed since the truncation began are kept.
    pub(crate) fn truncate(&mut self, to: Offset) {
        self.durable.truncate(to.max(self.flushed));
    }

    /// Returns the records left after a power loss, assuming that unflushed writes below `kept` had reached the disk.
    pub(crate) fn after_power_loss(&self, log: &Records, kept: Offset) -> Records {
        let mut left = self.durable.clone();
        left.write_over(log, kept);
        left
    }
}

/// Simulates log recovery at startup. The epochs are rebuilt from both the records and the write-ahead log.
pub(crate) fn recover(store: &Store, log: &mut Records, witness: bool) -> Restored {
    let mut truncated = false;
    if let Some(to) = store.undone {
        if store.log_start > log.start {
            log.raise_start(store.log_start);
        }
        log.truncate(to);
    }
    log.raise_start(store.log_start);
    let mut end = log.start;
    let mut last = 0;
    let mut epochs: BTreeMap<LeaderEpoch, Offset> = BTreeMap::new();
    while let Some(record) = log.get(end).filter(|record| record.epoch >= last) {
        last = record.epoch;
        epochs.entry(record.epoch).or_insert(end);
        end += 1;
    }
    truncated |= end < log.end();
    log.truncate(end);
    let log_end = if witness { store.witness_end } else { end };
    for (epoch, start) in &store.epochs {
        let below = epochs.range(..epoch).all(|(_, known)| known <= start);
        let above = epochs.range(epoch + 1..).all(|(_, known)| known >= start);
        let free = log.get(*start).is_none_or(|record| record.epoch >= *epoch);
        if *start <= log_end && below && above && free {
            epochs.insert(*epoch, *start);
        } else {
            truncated = true;
        }
    }
    Restored {
        epoch: store.epoch,
        voted_for: store.voted_for,
        configuration: store.configuration.clone(),
        witness,
        log_start: if witness { store.log_start.min(log_end) } else { log.start },
        log_end,
        flushed: if witness { log_end } else { log.start },
        epochs: epochs.into_iter().map(|(epoch, start)| EpochStart { epoch, start, nonce: 0 }).collect(),
        high_watermark: 0,
        volatile: store.volatile,
        recovering: store.recovering || log_end < store.flushed,
        truncated,
    }
}
