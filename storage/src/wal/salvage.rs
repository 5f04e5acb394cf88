//! Replays what is left of a write-ahead log, and encodes its replacement (rule W10).

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_types::{BrokerId, DirectoryId, Incarnation, TopicPartition};

use super::log::{WalError, encode, replay};
use super::record::{ProcessStart, Record};
use super::state::{HardState, State};
use crate::journal::JournalRemains;

/// The state in the intact records of a write-ahead log.
#[derive(Debug)]
pub struct SalvagedWal {
    /// The state before the first lost record. The log had exactly this state once.
    exact: State,
    /// The state after all intact records. Only values that never fall can be taken from it.
    latest: State,
    /// Whether a process has started without noting the end of the log.
    has_unnoted_start: bool,
}

impl SalvagedWal {
    /// Replays `remains`.
    ///
    /// # Errors
    /// A later version has written a record.
    pub fn of(remains: &JournalRemains) -> Result<Self, WalError> {
        let exact = replay(&remains.file, &remains.records)?;
        let mut latest = match remains.later[..] {
            [] => exact.clone(),
            _ => replay(&remains.file, &[&remains.records[..], &remains.later[..]].concat())?,
        };
        // The remains of a snapshot repeat the starts of the previous generation, and peers refuse such a list.
        latest.starts.sort_by_key(|start| start.incarnation);
        latest.starts.dedup_by_key(|start| start.incarnation);
        let unnoted = &remains.records[remains.records.len().saturating_sub(remains.unnoted)..];
        Ok(Self { exact, latest, has_unnoted_start: !replay(&remains.file, unnoted)?.starts.is_empty() })
    }

    /// Whether the note of the log's end may lack a flush. An earlier release leaves it behind, and so does a power
    /// loss. `was_clean` and `boot_id` are those of the data directory.
    #[must_use]
    pub fn may_note_lag(&self, was_clean: bool, boot_id: &str) -> bool {
        let is_same_boot = self.latest.starts.last().is_some_and(|last| last.boot_id == boot_id);
        self.has_unnoted_start || !(was_clean || is_same_boot)
    }

    /// The partitions with a state.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.latest.partitions.keys().copied()
    }

    /// The latest known state of a partition.
    #[must_use]
    pub fn partition(&self, tp: TopicPartition) -> Option<&HardState> {
        self.latest.partitions.get(&tp)
    }

    pub(crate) fn exact(&self, tp: TopicPartition) -> Option<&HardState> {
        self.exact.partitions.get(&tp)
    }

    /// The brokers with which this directory has had a session.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<BrokerId> {
        self.latest.peers()
    }

    /// The incarnation of the last known start; 0 for none.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.latest.starts.last().map_or(0, |start| start.incarnation)
    }

    /// Encodes a log with the known starts and peers, and with `partitions`. Its next start is above `incarnation`.
    pub(crate) fn encode(
        &self,
        directory: DirectoryId,
        incarnation: Incarnation,
        partitions: Vec<Record>,
    ) -> Result<Vec<Bytes>, WalError> {
        let known = self.latest.records().filter(|record| record.partition().is_none());
        let lost = ProcessStart { directory, incarnation, boot_id: String::new(), nonce: 0 };
        let lost = (incarnation > self.incarnation()).then_some(Record::ProcessStart(lost));
        let records: Vec<Record> = known.chain(lost).chain(partitions).collect();
        Ok(encode(std::path::Path::new(super::log::NAME), &records)?.into_iter().map(Bytes::from).collect())
    }
}
