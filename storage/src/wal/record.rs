//! The records of the write-ahead log: everything a broker must make durable before it acts on it (rule W6).

use millrace_types::{BrokerId, DirectoryId, Incarnation, LeaderEpoch, Offset, Tiered, Timestamp, TopicPartition};

/// The role of a member in its partition's configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VoterRole {
    /// Votes, and holds the log.
    Data,
    /// Votes, but stores no records: it keeps only leader epochs and offsets (rule R14).
    Witness,
    /// Holds the log, but does not vote yet. It becomes a voter once it has caught up (rule R15).
    Learner,
}

/// A member of a partition's configuration (KIP-853 voter keys).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Voter {
    /// The broker.
    pub broker: BrokerId,
    /// The data directory of the broker: after its disk is wiped, the broker counts as a different voter.
    pub directory: DirectoryId,
    /// The member's role.
    pub role: VoterRole,
}

/// The members of a partition. Configurations are ordered by (`generation`, `epoch`, `version`) (rule R15).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Configuration {
    /// Incremented only when an operator forces a new configuration, to give up lost voters.
    pub generation: u32,
    /// Epoch of the leader that installed this configuration.
    pub epoch: LeaderEpoch,
    /// Sequence number of this configuration within the leader epoch.
    pub version: u32,
    /// The members.
    pub voters: Vec<Voter>,
    /// The cut of a promoted mirror (rule E11).
    pub cut: Option<Offset>,
}

/// One start of the broker's process on one data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessStart {
    /// The data directory.
    pub directory: DirectoryId,
    /// Sequence number of this process start, from 1.
    pub incarnation: Incarnation,
    /// Identifies the boot of the operating system. If two process starts have the same boot id, the page cache
    /// survived between them.
    pub boot_id: String,
    /// Distinguishes two copies of one data directory (rule W8). The upper half is random, and the lower
    /// half is the last [`WalHeartbeat`] of the previous process.
    pub nonce: u64,
}

/// The latest process start of a peer that this broker has seen.
///
/// If the peer later reports an earlier start, or the same start number with another nonce, this broker refuses it.
/// Either case means that the peer's data directory was restored or copied (rule W8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeenStart {
    /// The other broker.
    pub broker: BrokerId,
    /// The other broker's data directory.
    pub directory: DirectoryId,
    /// Sequence number of the other broker's process start.
    pub incarnation: Incarnation,
    /// The random number that the other broker drew at that process start.
    pub nonce: u64,
}

/// The latest process start of this broker that a peer has recorded.
///
/// This broker must list that start whenever it connects to the peer, to show that its data directory was not restored
/// from an older copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReportedStart {
    /// The other broker.
    pub broker: BrokerId,
    /// Sequence number of this broker's process start.
    pub incarnation: Incarnation,
    /// The random number that this broker drew at that process start.
    pub nonce: u64,
}

/// The latest WAL heartbeat of a process, this broker's or a peer's. A process makes each WAL heartbeat durable before
/// it tells its peers, so a data directory that lacks a WAL heartbeat which a peer has heard was restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalHeartbeat {
    /// The data directory of the process.
    pub directory: DirectoryId,
    /// Sequence number of the process start.
    pub incarnation: Incarnation,
    /// The number of WAL heartbeats since that start.
    pub count: u32,
}

/// How far a replica's log is compacted. All offsets are exclusive ends, and 0 in a log that was never compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionState {
    /// The cleaned offset: this replica has compacted the records below it. The next pass collects keys from here on.
    pub cleaned: Offset,
    /// The compared offset: older records may have been removed in favour of records below it, here or in a log that
    /// this one was copied from. A truncation below it can therefore lose keys (compaction K13).
    pub compared: Offset,
    /// The purged offset: tombstones and transaction markers below it may have been removed.
    pub purged: Offset,
    /// The earliest delete horizon among the tombstones and transaction markers below `cleaned`.
    pub horizon: Option<Timestamp>,
    /// Set while the log is a partial copy of compacted logs: the lowest cleaned offset of its sources, and the epoch
    /// of the last one. The log has no value that a tombstone below that offset deletes (compaction K9).
    pub copied: Option<(Offset, LeaderEpoch)>,
}

impl CompactionState {
    /// The offset from which the log's segments still hold every transaction marker. Compaction also drops the markers
    /// below `log_start`, and does not raise the purged offset for them.
    pub(crate) fn markers_from(&self, log_start: Offset) -> Offset {
        self.purged.max(self.compared.min(log_start))
    }

    /// Updates the state for a truncation to `to`. The records that are appended there next are not compacted yet.
    pub(crate) fn truncate(&mut self, to: Offset) {
        self.cleaned = self.cleaned.min(to);
    }
}

/// Which records of a log are in the store, and which have left the disk (rule B6).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TierState {
    /// The records in the store.
    pub tiered: Tiered,
    /// The records below this offset are not on the disk. It has no meaning below the log start offset.
    pub local_start: Offset,
}

impl TierState {
    /// The folder of a rebuilt state whose topic may be tiered. The replica replaces it once it has the metadata.
    pub const UNKNOWN_FOLDER: millrace_types::FolderId = i64::MAX.cast_unsigned();

    /// The folder with the log's records, or 0 if none is known.
    #[must_use]
    pub const fn known_folder(self) -> millrace_types::FolderId {
        if self.tiered.folder == Self::UNKNOWN_FOLDER { 0 } else { self.tiered.folder }
    }

    /// The state after a truncation to `to`. The store does not have the records that are appended there next.
    pub(crate) fn truncated(self, to: Offset) -> Self {
        let tiered = Tiered { offset: self.tiered.offset.min(to), ..self.tiered };
        Self { tiered, local_start: self.local_start.min(to) }
    }
}

/// A record of the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The replica's epoch and its vote in that epoch; durable before the vote is sent.
    Vote {
        /// The partition.
        tp: TopicPartition,
        /// The epoch.
        epoch: LeaderEpoch,
        /// The candidate that got the vote.
        voted_for: Option<(BrokerId, DirectoryId)>,
    },
    /// A leader epoch begins at an offset. This is stored here because a new leader writes no control record to the
    /// partition's log (rule W1).
    Epoch {
        /// The partition.
        tp: TopicPartition,
        /// The epoch.
        epoch: LeaderEpoch,
        /// The epoch's first offset.
        start: Offset,
    },
    /// The random number that the leader of an epoch has drawn (rule R24). It follows the `Epoch` record.
    EpochNonce {
        /// The partition.
        tp: TopicPartition,
        /// The epoch.
        epoch: LeaderEpoch,
        /// The number.
        nonce: u32,
    },
    /// The log was truncated. This cancels the earlier `Epoch` records that are newer than `epoch` or start above `to`
    /// (rule W3).
    Truncated {
        /// The partition.
        tp: TopicPartition,
        /// The log end offset after the truncation.
        to: Offset,
        /// The last epoch after the truncation; 0 if none.
        epoch: LeaderEpoch,
    },
    /// The log is about to be truncated; `Truncated` follows when that is done. If recovery finds no later `Truncated`,
    /// it finishes the truncation.
    ///
    /// Without this record, a crash could leave some of the truncated records behind, and they would be read as part of
    /// the log (rule W3).
    Truncating {
        /// The partition.
        tp: TopicPartition,
        /// The log end offset after the truncation. If it equals the log start offset, no record stays.
        to: Offset,
        /// The last epoch after the truncation; 0 if none.
        epoch: LeaderEpoch,
    },
    /// The configuration in force.
    Configuration {
        /// The partition.
        tp: TopicPartition,
        /// The configuration.
        configuration: Configuration,
    },
    /// Whether the replica may have acknowledged records before flushing them. If so, a power loss can lose
    /// acknowledged records (rule R11).
    Volatile {
        /// The partition.
        tp: TopicPartition,
        /// Whether acknowledged records may be unflushed.
        volatile: bool,
    },
    /// Every record below `upto` was flushed. This WAL record is written afterwards and is not flushed at once, so it
    /// may lag the true flushed offset.
    Flushed {
        /// The partition.
        tp: TopicPartition,
        /// The flushed offset (exclusive).
        upto: Offset,
    },
    /// A flush of the log failed.
    ///
    /// Records above the flushed offset may read back from the page cache and still be missing on the disk, and a later
    /// flush would report success (rule W7). Recovery within the same boot of the operating system
    /// truncates the log to the flushed offset. A later `Truncated` record or a reboot cancels this record.
    Suspect {
        /// The partition.
        tp: TopicPartition,
    },
    /// Whether the replica may have lost acknowledged records (rule R11). Its votes and acknowledgements do
    /// not count until it has fetched the records again. The flag is persisted because a later startup could not detect
    /// the loss.
    Recovering {
        /// The partition.
        tp: TopicPartition,
        /// Whether records may be lost.
        recovering: bool,
    },
    /// The log start offset, raised by DeleteRecords or retention.
    LogStart {
        /// The partition.
        tp: TopicPartition,
        /// The new log start offset.
        offset: Offset,
    },
    /// The log end offset of a witness, which is a voter that stores no records. In an election, the witness compares
    /// this offset with the candidate's log end offset (rule R14).
    WitnessEnd {
        /// The partition.
        tp: TopicPartition,
        /// The log end offset, as the leader has sent it.
        end: Offset,
    },
    /// How far the log is compacted. It replaces the previous such record.
    Compacted {
        /// The partition.
        tp: TopicPartition,
        /// The state.
        state: CompactionState,
    },
    /// The tiered offset and the local start. It replaces the previous such record.
    Tiered {
        /// The partition.
        tp: TopicPartition,
        /// The state.
        state: TierState,
    },
    /// The replica was deleted.
    Forget {
        /// The partition.
        tp: TopicPartition,
    },
    /// The broker's process started.
    ProcessStart(ProcessStart),
    /// A peer's process has started. This record must be durable before any message from that process is accepted.
    Seen(SeenStart),
    /// A peer has recorded a process start of this broker. Nothing waits for this record to be durable.
    ///
    /// To be accepted by the peer, this broker must list that start when it connects. The broker always lists its last
    /// 32 starts, and this record preserves an older one. So losing this record matters only if the broker restarts 32
    /// times without connecting to the peer.
    Reported(ReportedStart),
    /// A WAL heartbeat. It replaces the one of the same data directory.
    WalHeartbeat(WalHeartbeat),
}

impl Record {
    /// The partition that the record is about; `None` for a record about a broker.
    #[must_use]
    pub fn partition(&self) -> Option<TopicPartition> {
        match self {
            Self::Vote { tp, .. }
            | Self::Epoch { tp, .. }
            | Self::EpochNonce { tp, .. }
            | Self::Truncated { tp, .. }
            | Self::Truncating { tp, .. }
            | Self::Configuration { tp, .. }
            | Self::Volatile { tp, .. }
            | Self::Recovering { tp, .. }
            | Self::Flushed { tp, .. }
            | Self::LogStart { tp, .. }
            | Self::WitnessEnd { tp, .. }
            | Self::Compacted { tp, .. }
            | Self::Tiered { tp, .. }
            | Self::Suspect { tp }
            | Self::Forget { tp } => Some(*tp),
            Self::ProcessStart(_) | Self::Seen(_) | Self::Reported(_) | Self::WalHeartbeat(_) => None,
        }
    }
}
