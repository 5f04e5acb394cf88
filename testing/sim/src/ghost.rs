//! Ghost state: data that only the invariant checkers keep. It records every batch that was ever in a replica's log,
//! and which batches were committed.

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_raft::{Configuration, ReplicaKey, Status};
use millrace_replica::PartitionView;
use millrace_types::{LeaderEpoch, Offset, TopicPartition};

/// The maximum number of bytes in one read of a log.
const CHUNK: usize = 1 << 20;

/// One batch of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rec {
    /// Offset of its last record.
    pub last: Offset,
    /// The leader epoch in which it was appended.
    pub epoch: LeaderEpoch,
    /// Its checksum.
    pub crc: u32,
}

/// The checkers' copy of one replica's log, as of the replica's last step.
#[derive(Debug, Clone, Default)]
pub struct Mirror {
    /// The batches by base offset.
    pub batches: BTreeMap<Offset, Rec>,
    /// The first offset on the disk. The invariant `stored` covers the records between the log start offset and it.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The replica has acknowledged all records below this offset, as durably as its topic requires. A truncation
    /// lowers the offset.
    pub acknowledged: Offset,
}

impl Mirror {
    /// Updates this copy from the replica's log in `view`. Returns the base offsets of the new batches.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn follow(&mut self, view: &PartitionView) -> Result<Vec<Offset>, String> {
        let start = view.log.local_start();
        let end = view.log.log_end();
        if end < self.end || start > self.end {
            self.batches.retain(|_, batch| batch.last < end);
            self.end = end.min(self.end).max(start);
        }
        if start > self.start {
            self.batches.retain(|_, batch| batch.last >= start);
        }
        self.start = start;
        let mut added = Vec::new();
        while self.end < end {
            let read = view.log.read_unverified(self.end.max(start), end, CHUNK);
            let slice = read.map_err(|error| error.to_string())?.trust();
            if let Some(job) = slice.cold {
                job.run();
                continue;
            }
            let mut rest = slice.bytes;
            while let Ok(header) = BatchHeader::parse(&rest) {
                let rec = Rec { last: header.last_offset(), epoch: header.leader_epoch, crc: header.crc };
                self.batches.insert(header.base_offset, rec);
                added.push(header.base_offset);
                rest = rest.split_off(header.size().min(rest.len()));
            }
            if slice.next <= self.end {
                return Err(format!("nothing can be read at {}", self.end));
            }
            self.end = slice.next;
        }
        Ok(added)
    }

    /// Empties this copy after the log was reopened, so that the whole log is read again. Returns the old copy.
    pub fn reopen(&mut self) -> Self {
        let acknowledged = self.acknowledged;
        std::mem::replace(self, Self { acknowledged, ..Self::default() })
    }

    /// Records that the replica has acknowledged the offsets below `upto`, and caps the acknowledged offset at `end`.
    /// If a truncation is in progress, `end` is the log end offset that it will leave.
    pub fn acknowledges(&mut self, upto: Offset, end: Offset) {
        self.acknowledged = self.acknowledged.max(upto).min(end);
    }

    /// The batch that holds `offset`.
    #[must_use]
    pub fn holding(&self, offset: Offset) -> Option<(Offset, Rec)> {
        let (base, batch) = self.batches.range(..=offset).next_back()?;
        (batch.last >= offset).then_some((*base, *batch))
    }
}

/// The checkers' state for one partition.
#[derive(Debug, Default)]
pub struct Ghost {
    /// The process that led each epoch.
    pub leaders: BTreeMap<LeaderEpoch, u64>,
    /// Every batch ever seen in a log, by base offset and epoch. The value includes the epoch of the preceding batch,
    /// if known.
    pub batches: BTreeMap<(Offset, LeaderEpoch), (Rec, Option<LeaderEpoch>)>,
    /// The start offset of each leader epoch.
    pub starts: BTreeMap<LeaderEpoch, Offset>,
    /// The committed batches, each with the epoch that first committed it.
    pub committed: BTreeMap<Offset, (Rec, LeaderEpoch)>,
    /// The highest offset that the leader of each epoch has committed.
    pub commits: BTreeMap<LeaderEpoch, Offset>,
    /// The batches that a leader's high watermark has ever passed, by base offset. The value includes the epoch in
    /// which the high watermark first moved past the batch.
    pub passed: BTreeMap<Offset, (Rec, LeaderEpoch)>,
    /// The maximum that the high watermark reached in each epoch.
    pub high_watermarks: BTreeMap<LeaderEpoch, Offset>,
    /// How much of the leader's log each replica has acknowledged in each epoch.
    pub acks: BTreeMap<(LeaderEpoch, ReplicaKey), Offset>,
    /// The acknowledgements of replicas that have since been removed.
    pub former_acks: BTreeMap<(LeaderEpoch, ReplicaKey), Offset>,
    /// The configuration that each replica has stored durably. A replica whose disk was replaced has no entry.
    pub held: BTreeMap<ReplicaKey, Configuration>,
    /// The newest configuration that any replica has ever stored.
    pub newest: Option<Configuration>,
    /// The first epoch after a forced recovery. The leaders of earlier epochs no longer count.
    pub forced: LeaderEpoch,
}

impl Ghost {
    /// Records the log position that replica `key` acknowledges.
    ///
    /// The position is added to `acks` only under two conditions. Its epoch must be the replica's current epoch (rule
    /// R4), and the replica must not be recovering lost records.
    pub fn record_acknowledged(&mut self, key: ReplicaKey, mirror: &mut Mirror, status: &Status) {
        let Status { epoch, acknowledged: held, .. } = status;
        // A follower that is behind the leader's log start empties its log, and then acknowledges its new log start. It
        // may never have had the records below that offset, so such an acknowledgement counts for no records.
        let held_records = if held.offset > status.log_start { held.offset } else { 0 };
        mirror.acknowledges(held_records, status.position.offset);
        if held.epoch == *epoch && !status.recovering {
            let upto = self.acks.entry((*epoch, key)).or_default();
            *upto = held.offset.max(*upto);
        }
    }

    /// Puts the original batches into `mirror` for those at the base offsets `added` that compaction has changed.
    /// Returns the base offsets of the new batches after that.
    ///
    /// Compaction changes the checksum of a batch, and replaces whole batches by one filler. It keeps offsets and
    /// epochs (compaction K3), so the checkers of the consensus can work on the originals. The `compacted` invariant
    /// checks the records.
    ///
    /// Compaction has changed nothing at or above the replica's `compared` offset.
    pub fn restore_originals(&self, mirror: &mut Mirror, added: Vec<Offset>, compared: Offset) -> Vec<Offset> {
        let mut restored = Vec::with_capacity(added.len());
        for base in added {
            let Some(batch) = mirror.batches.remove(&base) else { continue };
            // The first filler of a log can begin inside an original batch, because a log start offset can lie there.
            let holding = [&self.passed, &self.committed].map(|known| known.range(..=base).next_back());
            let holding = holding.into_iter().flatten().find(|(_, (original, _))| original.last >= base);
            let first = holding.filter(|_| base <= mirror.start).map_or(base, |(first, _)| *first);
            let originals = self.originals(first, batch, compared).unwrap_or_else(|| vec![(base, batch)]);
            restored.extend(originals.iter().map(|(base, _)| *base));
            mirror.batches.extend(originals);
        }
        restored
    }

    /// Returns the batches that were appended from `base` to the end of `batch` in its epoch, if all are committed.
    ///
    /// The commits of a corrupted leader are not recorded. So any batch below `compared` counts as committed too.
    /// That also covers the batches that a forced recovery has replaced.
    fn originals(&self, base: Offset, batch: Rec, compared: Offset) -> Option<Vec<(Offset, Rec)>> {
        let mut originals = Vec::new();
        let mut next = base;
        while next <= batch.last {
            let committed = self.passed.get(&next).or_else(|| self.committed.get(&next)).map(|(known, _)| known);
            let seen = || self.batches.get(&(next, batch.epoch)).filter(|_| next < compared).map(|(known, _)| known);
            let original = committed.filter(|known| self.forced == 0 || known.epoch == batch.epoch).or_else(seen)?;
            originals.push((next, *original));
            next = original.last + 1;
        }
        let has_epoch = originals.iter().all(|(_, original)| original.epoch == batch.epoch);
        (has_epoch && next == batch.last + 1).then_some(originals)
    }

    /// Records that replica `key` has stored `configuration`. Returns whether this is a change.
    pub fn holds(&mut self, key: ReplicaKey, configuration: &Configuration) -> bool {
        if self.held.get(&key).is_some_and(|held| held.id == configuration.id) {
            return false;
        }
        self.held.insert(key, configuration.clone());
        if self.newest.as_ref().is_none_or(|newest| newest.id < configuration.id) {
            self.newest = Some(configuration.clone());
        }
        true
    }

    /// Accepts the reported loss of the records at `end` and above, so that the checkers no longer require them.
    pub fn lose(&mut self, end: Offset) {
        self.committed.retain(|_, (batch, _)| batch.last < end);
        self.passed.retain(|_, (batch, _)| batch.last < end);
        self.high_watermarks.values_mut().for_each(|offset| *offset = (*offset).min(end));
        self.commits.values_mut().for_each(|known| *known = (*known).min(end));
    }
}

/// The checkers' state for all partitions.
pub type Ghosts = BTreeMap<TopicPartition, Ghost>;
