//! Counts the cases of tiered storage, of keys and locks, of adoption, of corruption, or of restores, that a sweep has reached.

use std::fmt;
use std::ops::{AddAssign, Range};

/// A case of tiered storage, from [`Case::Grant`] on one of keys and locks, from [`Case::Copied`] on one of
/// adoption, from [`Case::CorruptSegment`] on one of corruption, and from [`Case::Point`] on one of restores.
/// Those of an upgrade with all features begin at [`Case::Downgraded`].
#[derive(Debug, Clone, Copy)]
pub enum Case {
    /// An object with records or a page has reached the store.
    Upload,
    /// A manifest has got a new page.
    Page,
    /// A broker has downloaded a block or a footer for a client.
    RemoteRead,
    /// The answer to a search by time was checked.
    Search,
    /// A replica has deleted local records that stay in the log.
    Eviction,
    /// A replica has begun at the tail.
    TailStart,
    /// Retention has raised a log start offset.
    Expiry,
    /// A compacted copy has replaced the objects of a manifest.
    Recopy,
    /// A recovery has given up records that are in a manifest.
    Cut,
    /// A leader has met the claim of a later one.
    Fenced,
    /// A topic has given up a folder with objects.
    Purge,
    /// A call has met a fault of the store.
    Fault,
    /// A client has got a lock.
    Grant,
    /// A holder has renewed its lease.
    Renewal,
    /// A leader has ended a lease.
    LeaseEnd,
    /// A holder has written with its token.
    FencedWrite,
    /// A former holder was refused.
    OldToken,
    /// A write has found another revision or offset.
    Conflict,
    /// A write has ended with an unknown outcome.
    Unknown,
    /// Compaction has removed a tombstone before a watch got it.
    Gone,
    /// A leader was cut off without noticing.
    Deposed,
    /// A mirror has committed a batch of the source.
    Copied,
    /// A mirror has committed a filler.
    Gap,
    /// A group's offset was imported.
    Import,
    /// A mirror has stopped for a truncation.
    Diverged,
    /// A compacted mirror has stopped at a gap.
    Stale,
    /// A mirror has stopped for another cause.
    OtherStop,
    /// A partition was promoted after a check.
    Checked,
    /// A partition was promoted without one.
    Forced,
    /// A promotion was refused, or has lost its broker.
    FailedPromotion,
    /// A replica has given up a cut that no majority held.
    AbandonedCut,
    /// A transaction was open at the cut.
    AbortAtCut,
    /// A checkpointed transaction was open at the cut, and is committed here.
    CarriedCommit,
    /// A producer has written above the cut.
    Produced,
    /// A retry was recognized by its copied batch.
    MovedRetry,
    /// A consumer has come from beyond the cut.
    ForeignTruncation,
    /// A mirror has passed records that the source had deleted.
    NotedGap,
    /// `status --wait` has succeeded.
    Waited,
    /// `verify` has succeeded.
    Verified,
    /// A promotion with a fence has succeeded.
    FencedSource,
    /// `return` has succeeded with records.
    Returned,
    /// `end` has named stray writes.
    EndedWithStrays,
    /// A batch in an active segment was corrupted.
    CorruptSegment,
    /// A batch of a coordinator's log was corrupted.
    CorruptInternal,
    /// A batch in a journal was corrupted.
    CorruptJournal,
    /// That was in a partition all of whose replicas had been corrupted.
    AllCorrupt,
    /// A broker has put a restore point.
    Point,
    /// A restore has ended.
    Restored,
    /// A cluster was lost during its restore.
    LostInRestore,
    /// A partition of a point has ended with an open transaction.
    OpenAtPoint,
    /// A restore has left later records in the store.
    LaterRecords,
    /// A restore has brought input back that the job had deleted after the point.
    DeletedInput,
    /// A restored registry has lacked an id that was given.
    LostId,
    /// A listing has lacked objects.
    WrongListing,
    /// A restore has copied the records.
    RestoredByCopy,
    /// A restore has taken the folders over.
    TakenOver,
    /// A broker has deleted a point.
    ExpiredPoint,
    /// A broker has put a point with a name.
    NamedPoint,
    /// A point has had a topic that is not tiered.
    UntieredInPoint,
    /// A point was restored into another store.
    Drill,
    /// That point has had a folder that its topic had given up.
    DrillOfDeleted,
    /// A topic has returned under its own name.
    Undo,
    /// A topic has returned under a new name.
    RenamingUndo,
    /// A group has got its offset back.
    UndoneOffset,
    /// A cluster with the id of a lost one has taken points.
    ReusedId,
    /// All brokers have returned to the last release.
    Downgraded,
    /// The upgrade was finalized after that.
    Finalized,
    /// A broker with a lasting fault was drained.
    Drained,
    /// The careless operator has made a mistake before the finalization.
    EarlyMistake,
    /// The greedy user was refused, and another one was served.
    Crowded,
}

/// The names of the cases, in their order.
const NAMES: [&str; 70] = [
    "uploads",
    "pages",
    "remote reads",
    "searches by time",
    "local deletions",
    "tail starts",
    "deletions by retention",
    "compacted copies",
    "cuts",
    "fenced leaders",
    "purges",
    "faults of the store",
    "grants",
    "renewals",
    "expired leases",
    "fenced writes",
    "old tokens",
    "conflicts",
    "unknown outcomes",
    "tombstones gone before a watch",
    "deposed leaders",
    "copied batches",
    "gaps",
    "imports",
    "diverged mirrors",
    "stale mirrors",
    "other stops",
    "checked cuts",
    "forced cuts",
    "failed promotions",
    "abandoned cuts",
    "aborts at a cut",
    "carried commits",
    "batches above a cut",
    "retries that moved",
    "consumers beyond a cut",
    "noted gaps",
    "waits",
    "verified copies",
    "fences",
    "returns",
    "ends with stray writes",
    "corrupt batches in active segments",
    "corrupt batches of coordinators",
    "corrupt batches in journals",
    "of both with all replicas hit",
    "restore points",
    "restores",
    "losses during a restore",
    "transactions open at a point",
    "partitions with later records",
    "inputs deleted after a point",
    "lost schema ids",
    "wrong listings",
    "restores by copy",
    "takeovers",
    "expired points",
    "named points",
    "points with untiered topics",
    "drills",
    "drills with deleted folders",
    "undos",
    "undos with a new name",
    "offsets of undos",
    "reused cluster ids",
    "returns to the last release",
    "finalizations",
    "drained brokers",
    "mistakes during an upgrade",
    "full shares of a pool",
];

/// How often each [`Case`] has happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Coverage([u64; NAMES.len()]);

impl Default for Coverage {
    fn default() -> Self {
        Self([0; NAMES.len()])
    }
}

impl Coverage {
    /// A sweep of this many seeds must reach every case.
    pub const COMPLETE_WITHIN: u64 = 300;

    /// Counts `case` if it `has_happened`.
    pub fn count(&mut self, case: Case, has_happened: bool) {
        self.0[case as usize] += u64::from(has_happened);
    }

    /// How often `case` has happened.
    #[must_use]
    pub fn of(&self, case: Case) -> u64 {
        self.0[case as usize]
    }

    /// The indexes of the cases of the sweep's kind.
    fn own(&self) -> Range<usize> {
        let [keys, adoption, corruption, restore, upgrade] =
            [Case::Grant, Case::Copied, Case::CorruptSegment, Case::Point, Case::Downgraded].map(|case| case as usize);
        let own = [keys..adoption, adoption..corruption, corruption..restore, restore..upgrade]
            .into_iter()
            .find(|own| self.0[own.start] > 0);
        own.unwrap_or(0..keys)
    }

    /// The name of a case that has never happened.
    #[must_use]
    pub fn missing(&self) -> Option<&'static str> {
        self.own().find(|case| self.0[*case] == 0).map(|case| NAMES[case])
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = (0..NAMES.len()).filter(|case| self.own().contains(case) || self.0[*case] > 0);
        let counts: Vec<String> = shown.map(|case| format!("{} {}", self.0[case], NAMES[case])).collect();
        f.write_str(&counts.join(", "))
    }
}
