//! Counts the Raft events of a replica, for the host's metrics and log messages.

use millrace_types::Offset;

use crate::identity::ReplicaKey;

/// Why a replica asks for votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionReason {
    /// The partition never had a leader, as far as the replica knows.
    First,
    /// The previous leader has named this replica as its successor.
    HandedOver,
    /// No leader is reachable.
    NoLeader,
}

impl ElectionReason {
    /// The reason as text for logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::First => "the partition is new",
            Self::HandedOver => "the leader has handed over",
            Self::NoLeader => "no leader is reachable",
        }
    }
}

/// Why a leadership has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResignReason {
    /// Too few voters are reachable.
    NoMajority,
    /// Too many voters may have lost records. The voters with intact logs are too few for a majority, so nothing
    /// commits (rule R13).
    TooManyRecover,
    /// The disk hangs or has failed.
    Disk,
    /// The broker is degraded, and its records stay uncommitted (rule V6).
    NoCommit,
    /// Leadership was handed over.
    HandedOver,
    /// The host is about to stop the replica.
    Stopped,
    /// There is a later epoch, or an operator has forced a configuration.
    Superseded,
}

impl ResignReason {
    /// The reason as text for logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoMajority => "too few voters are reachable",
            Self::TooManyRecover => "too many voters may have lost records",
            Self::Disk => "the disk hangs or has failed",
            Self::NoCommit => "the broker is degraded and cannot commit",
            Self::HandedOver => "handed over",
            Self::Stopped => "the replica stops",
            Self::Superseded => "there is a later epoch",
        }
    }
}

/// Monotonic counters of Raft events, and the reasons for the latest election and the latest loss of leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// The number of elections that this replica has started.
    pub elections_begun: u64,
    /// The number of elections that this replica has won.
    pub elections_won: u64,
    /// The number of unanimous elections won. When too many voters may have lost records, a candidate needs the votes
    /// of all data voters instead of a majority (rule R13).
    pub unclean_recoveries: u64,
    /// How often the in-sync set shrank while this replica was the leader.
    pub in_sync_shrinks: u64,
    /// How often the in-sync set grew while this replica was the leader.
    pub in_sync_expansions: u64,
    /// The number of times that this replica has stopped being the leader.
    pub leaderships_ended: u64,
    /// How often this replica has dropped all its records in order to fetch the log again.
    pub log_resets: u64,
    /// Why this replica started its latest election.
    pub began: Option<ElectionReason>,
    /// Why this replica last stopped being the leader.
    pub ended: Option<ResignReason>,
    /// This replica's `(high watermark, log end offset)` when it last won a unanimous election (rule R13). The records
    /// between the two offsets were kept; acknowledged records beyond the log end offset may be lost.
    pub recovered: Option<(Offset, Offset)>,
}

impl Counters {
    pub(crate) const fn asked_for_votes(&mut self, why: ElectionReason) {
        self.began = Some(why);
    }

    pub(crate) const fn epoch_begun(&mut self) {
        self.elections_begun += 1;
    }

    /// Counts a won election. `recovered` is the winner's `(high watermark, log end offset)` if the election was
    /// unanimous, and `None` otherwise.
    pub(crate) fn elected(&mut self, recovered: Option<(Offset, Offset)>) {
        self.elections_won += 1;
        self.unclean_recoveries += u64::from(recovered.is_some());
        self.recovered = recovered.or(self.recovered);
    }

    pub(crate) const fn leadership_ended(&mut self, why: ResignReason) {
        self.leaderships_ended += 1;
        self.ended = Some(why);
    }

    pub(crate) fn log_reset(&mut self, had_records: bool) {
        self.log_resets += u64::from(had_records);
    }

    /// Counts shrinks and expansions of the in-sync set. An empty set means that this replica does not lead, so a
    /// change from or to an empty set is not counted.
    pub(crate) fn in_sync_changed(&mut self, before: &[ReplicaKey], next: &[ReplicaKey]) {
        if !before.is_empty() && !next.is_empty() {
            self.in_sync_shrinks += u64::from(before.iter().any(|key| !next.contains(key)));
            self.in_sync_expansions += u64::from(next.iter().any(|key| !before.contains(key)));
        }
    }
}
