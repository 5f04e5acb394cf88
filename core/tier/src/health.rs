//! The state of this broker's work in the store, above all whether the store is that of its cluster (rule B16).
//!
//! A broker with peers may be running on a copy of a data directory, and could then overwrite the original's objects.
//! So it holds back its puts and deletions until a peer has accepted a session with it. A broker that is the only
//! acceptor (voter) of the metadata log must also work while its peers are down, so it waits only 10 s, unless a peer
//! refuses it a session. A restored broker also waits until it has registered in the metadata log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use millrace_types::{Instant, Timestamp};
use parking_lot::RwLock;

pub(crate) const UNREAD: &str = "the broker has not read the id of the store yet";

/// The cause for which each call fails on a broker without a store.
pub const NO_STORE: &str = "this broker has no remote.store.url";
/// The cause of a hold while a broker watches the store (rule B29).
pub const HELD_FOR_WATCH: &str = "the data directory may be a copy, so the broker watches the store for its original";
/// The cause of a hold after it has found another writer.
pub const HELD_BESIDE_ORIGINAL: &str =
    "another cluster with this id writes to the store, so this broker changes nothing there";
/// The cause for a partition that has lost all its records.
pub const EMPTY_LOG: &str = "the partition is empty, but the remote store has records of it";
/// The cause for such a partition once it has new records.
pub const LOST_LOG: &str = "the partition has begun again, and only the remote store has its earlier records";

/// The result of reading the store's id. All replicas of a broker share it.
#[derive(Debug)]
pub struct StoreHealth {
    id: RwLock<Result<(), String>>,
    hold: RwLock<Option<&'static str>>,
    may_pass_claims: AtomicBool,
    empty_log: RwLock<Option<String>>,
    purge_failure: RwLock<Option<String>>,
    backup_failure: RwLock<Option<String>>,
    /// The folders that a backup names as deleted; `None` for a host without backups.
    announced: RwLock<Option<BTreeSet<String>>>,
    points: RwLock<PointStatus>,
    /// The folders that no restore point needs; `None` for a host without points.
    released: RwLock<Option<BTreeSet<String>>>,
    merging: Arc<AtomicU64>,
}

/// The most bytes that a broker merges at a time.
const MAX_MERGING: u64 = 32 << 20;

/// A share of [`MAX_MERGING`], which is returned when it is dropped.
#[derive(Debug)]
pub(crate) struct MergePermit(Arc<AtomicU64>, u64);

impl Drop for MergePermit {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// The work on restore points for which commands wait, besides a new point.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PointOrders {
    /// The name of the wanted point.
    pub name: Option<String>,
    /// Until this time a command may still ask for the point that it has ordered.
    pub awaited_until: Instant,
    /// The topic to erase from all points, and the end of that order.
    pub erase: Option<(String, Option<Result<usize, String>>)>,
    /// The time of that end.
    pub erased_at: Instant,
}

/// This broker's work on restore points.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PointStatus {
    /// While this broker takes the scheduled points: a time, and the age of the newest point at that time. Without a
    /// point, the age counts from the first attempt.
    since: Option<(Instant, Duration)>,
    /// Whether that age is of a point.
    pub exists: bool,
    /// Whether the store has not told the age since this broker took the schedule over.
    is_unknown: bool,
    /// A command waits for a point from this time or later.
    pub wanted: Option<Timestamp>,
    /// The reason why the last attempt has failed, or why the present one waits.
    pub problem: Option<String>,
    /// The partitions that the newest point lacks, with the cause.
    pub incomplete: Option<String>,
    /// Further orders.
    pub orders: PointOrders,
}

impl PointStatus {
    /// Notes whether this broker takes the scheduled points.
    pub fn follow_schedule(&mut self, is_scheduled: bool, now: Instant) {
        self.since = if is_scheduled { self.since.or(Some((now, Duration::ZERO))) } else { None };
        self.exists &= is_scheduled;
        self.is_unknown &= is_scheduled;
        self.incomplete.take_if(|_| !is_scheduled);
    }

    /// Notes a point that had `age` at the time `at`.
    pub fn found(&mut self, at: Instant, age: Duration) {
        self.since = self.since.and(Some((at, age)));
        self.exists = true;
        self.problem = None;
        self.is_unknown = false;
    }

    /// Notes that the store does not list the points. After `timeout` the age counts as above its limit, so that no
    /// restart hides an old point.
    pub fn miss(&mut self, now: Instant, timeout: Duration, interval: Duration) {
        if !self.exists && !self.is_unknown && self.age(now).is_some_and(|age| age >= timeout) {
            self.since = Some((now, Self::limit(interval) + Duration::from_secs(1)));
            self.is_unknown = true;
        }
    }

    /// The age of the newest point, if this broker takes the scheduled ones.
    #[must_use]
    pub fn age(&self, now: Instant) -> Option<Duration> {
        self.since.map(|(at, age)| age + now.since(at))
    }

    /// The age above which the newest point is out of date.
    #[must_use]
    pub fn limit(interval: Duration) -> Duration {
        interval.saturating_mul(3).saturating_add(Duration::from_mins(1))
    }

    /// Describes a newest point that is out of date or incomplete.
    #[must_use]
    pub fn overdue(&self, now: Instant, interval: Duration) -> Option<String> {
        let Some(minutes) = self.age(now).filter(|age| *age > Self::limit(interval)).map(|age| age.as_secs() / 60)
        else {
            return self.incomplete.as_ref().map(|lack| format!("the newest restore point is incomplete: {lack}"));
        };
        let cause = self.problem.as_deref().unwrap_or("the store is slow");
        Some(if self.is_unknown {
            format!("the age of the newest restore point is unknown: {cause}")
        } else {
            format!("no restore point has succeeded for {minutes} min: {cause}")
        })
    }
}

impl Default for StoreHealth {
    fn default() -> Self {
        Self {
            id: RwLock::new(Err(UNREAD.to_owned())),
            hold: RwLock::default(),
            may_pass_claims: AtomicBool::new(false),
            empty_log: RwLock::default(),
            purge_failure: RwLock::default(),
            backup_failure: RwLock::default(),
            announced: RwLock::new(Some(BTreeSet::new())),
            points: RwLock::default(),
            released: RwLock::new(Some(BTreeSet::new())),
            merging: Arc::default(),
        }
    }
}

impl StoreHealth {
    /// Whether the broker has found its cluster's id in the store. Until then it uploads nothing and deletes no local
    /// segment.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.id.read().is_ok()
    }

    /// The reason why the store is not verified, or why the broker holds its changes.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        let hold = *self.hold.read();
        self.id.read().clone().err().or_else(|| hold.map(str::to_owned))
    }

    /// Publishes or withdraws the reason for a hold.
    pub fn set_hold(&self, cause: Option<&'static str>) {
        *self.hold.write() = cause;
    }

    /// Notes that the data directory is restored, and that no other cluster writes (rule B29).
    pub fn allow_passing_claims(&self) {
        self.may_pass_claims.store(true, Relaxed);
    }

    /// Whether a later claim in the store can only be of this cluster, which may have forgotten it.
    #[must_use]
    pub fn may_pass_claims(&self) -> bool {
        self.may_pass_claims.load(Relaxed)
    }

    /// Publishes or withdraws a partition with [`EMPTY_LOG`] or [`LOST_LOG`].
    pub fn set_empty_log(&self, cause: Option<String>) {
        *self.empty_log.write() = cause;
    }

    /// Publishes the result of reading the id.
    pub fn set(&self, result: Result<(), String>) {
        *self.id.write() = result;
    }

    /// The reason why this broker's last attempt to empty a folder has failed.
    #[must_use]
    pub fn purge_failure(&self) -> Option<String> {
        self.purge_failure.read().clone()
    }

    /// The reason why this broker's backups keep failing, or else a partition whose records only the store has.
    #[must_use]
    pub fn backup_failure(&self) -> Option<String> {
        let failure = self.backup_failure.read().clone();
        failure.or_else(|| self.empty_log.read().clone())
    }

    /// Publishes or withdraws that reason.
    pub fn set_backup_failure(&self, cause: Option<String>) {
        *self.backup_failure.write() = cause;
    }

    /// Lets the keeper empty these folders, which a backup names as deleted, or with `None` all. A restore would
    /// otherwise take a deleted topic for damage.
    pub fn allow_purges(&self, folders: Option<BTreeSet<String>>) {
        self.released.write().take_if(|_| folders.is_none());
        *self.announced.write() = folders;
    }

    /// Lets the keeper empty only these folders, which no restore point needs (rule B23).
    pub fn release_purges(&self, folders: BTreeSet<String>) {
        *self.released.write() = Some(folders);
    }

    pub(crate) fn permit_merge(&self, bytes: u64) -> Option<MergePermit> {
        let before = self.merging.fetch_add(bytes, Relaxed);
        let permit = MergePermit(Arc::clone(&self.merging), bytes);
        (before + bytes <= MAX_MERGING).then_some(permit)
    }

    pub(crate) fn may_purge(&self, folder: &str) -> bool {
        [&self.announced, &self.released]
            .iter()
            .all(|it| it.read().as_ref().is_none_or(|folders| folders.contains(folder)))
    }

    /// The state of the restore points.
    #[must_use]
    pub fn points(&self) -> PointStatus {
        self.points.read().clone()
    }

    /// Changes that state.
    pub fn note_points(&self, change: impl FnOnce(&mut PointStatus)) {
        change(&mut self.points.write());
    }

    pub(crate) fn set_purge_failure(&self, cause: Option<String>) {
        *self.purge_failure.write() = cause;
    }
}
