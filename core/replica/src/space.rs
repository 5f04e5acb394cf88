//! The free space of a broker's disk, and its division among the copies on it (membership P10).
//!
//! A *copy* is a replica without a vote that fetches the log of its partition. Every move makes one, whoever has asked
//! for the move, so this is the one place that keeps moves from filling a disk. A copy claims all bytes that it lacks:
//!
//! ```text
//! claims of all copies + reserve <= free space
//! ```
//!
//! A copy that does not fit claims nothing, so it does not hold up smaller ones.
//!
//! - To know how many bytes a copy lacks, the broker asks the leader for the partition's size every second. If room is
//!   short, a new copy waits up to half a second for the answer. Without an answer, as during an upgrade from 0.1.0, a
//!   copy claims space only for the records that it has just fetched.
//! - Free space is read four times a second. A copy begins only if a further margin stays free for the space that its
//!   log preallocates: a sixteenth of the free space, at most 1 GiB.
//! - A copy that does not fit drops the fetched records and its claim, and checks for room twice a second. Meanwhile
//!   smaller copies can go ahead, and the partition still takes writes.
//!
//! A new replica of a tiered partition copies only the end of the log, and leaves earlier records in the remote store
//! (rule B8). So only that end counts for the claimed space, the pacing of moves and the progress. Placement counts all
//! that the leader has on its disk, because the new replica will grow to that size as records arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use millrace_mutation::mutation;
use millrace_types::{TopicId, TopicPartition};

const GIB: u64 = 1 << 30;

/// Room counts as ample if it holds this many responses to a fetch.
const AMPLE: u64 = 1_024;

/// The most waiting copies that a report names.
const MAX_NAMED: usize = 256;

/// The space on the disk that holds the data directory. Cores must not block on the disk, so the host refreshes the
/// figures at an interval.
#[derive(Debug, Default)]
pub struct DiskSpace(Mutex<SpaceUsage>);

#[derive(Debug, Default)]
struct SpaceUsage {
    /// The size of the disk; 0 before the first refresh.
    total: u64,
    /// The free bytes at the last refresh, less those that copies have appended since.
    free: u64,
    /// `replica.move.reserve.bytes`; `None` selects a reserve by the size of the disk.
    reserve: Option<u64>,
    /// `max.log.bytes`.
    limit: Option<u64>,
    copies: BTreeMap<TopicPartition, Demand>,
    /// The sum of the claims in `copies`.
    claimed: u64,
    /// The copies that do not fit, with the bytes that each lacks.
    waiting: BTreeMap<TopicPartition, u64>,
    /// The bytes that the emergency reserve lacks.
    emergency_missing: u64,
    /// The bytes of all files in the data directory; `None` before their first count.
    used: Option<u64>,
    used_up: BTreeSet<TopicId>,
    /// The number of times that a topic has entered `used_up`.
    times_used_up: usize,
}

#[derive(Debug, Default, Clone, Copy)]
struct Demand {
    /// The bytes in the leader's log; `None` until the leader has reported them.
    size: Option<u64>,
    /// The bytes that are set aside for the copy; `None` until it begins, and while it waits.
    claim: Option<u64>,
}

/// The space that one broker has for copies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpaceReport {
    /// The size of the largest copy that could begin now.
    pub room: u64,
    /// The bytes that copies leave free.
    pub reserve: u64,
    /// The number of copies that wait for space.
    pub waiting: u64,
    /// The first of these copies, with the bytes that each lacks.
    pub named: Vec<(TopicPartition, u64)>,
    /// The size of the disk, or `max.log.bytes` if that is less; 0 from a release that does not report it.
    pub capacity: u64,
}

impl SpaceUsage {
    /// By default a tenth of a small disk, 1 GiB of a medium one, and a hundredth of a large one.
    fn reserve(&self) -> u64 {
        self.reserve.unwrap_or_else(|| (self.total / 10).min(GIB).max(self.total / 100))
    }

    fn unclaimed(&self) -> u64 {
        self.free.saturating_sub(self.reserve()).saturating_sub(self.claimed)
    }

    /// A copy begins only with a margin for the space that its log preallocates. Without the margin, a copy that just
    /// fits would stop shortly before its end.
    fn room(&self) -> u64 {
        self.unclaimed().saturating_sub((self.free / 16).min(GIB))
    }

    #[mutation(CopyIntoReserve => true)]
    fn fits(&self, bytes: u64, has_begun: bool) -> bool {
        self.total == 0 || bytes <= if has_begun { self.unclaimed() } else { self.room() }
    }

    /// Replaces the claim of a copy, and returns the copy as it was.
    fn set_claim(&mut self, partition: TopicPartition, claim: Option<u64>) -> Demand {
        let demand = self.copies.entry(partition).or_default();
        let before = std::mem::replace(demand, Demand { claim, ..*demand });
        self.claimed = self.claimed.saturating_sub(before.claim.unwrap_or(0)).saturating_add(claim.unwrap_or(0));
        before
    }
}

impl DiskSpace {
    fn lock(&self) -> MutexGuard<'_, SpaceUsage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes the disk's total and free space, in bytes.
    pub fn refresh(&self, total: u64, free: u64) {
        let mut stats = self.lock();
        stats.total = total;
        stats.free = free;
    }

    /// Publishes the bytes that the emergency reserve lacks.
    pub fn set_emergency_missing(&self, bytes: u64) {
        self.lock().emergency_missing = bytes;
    }

    /// The bytes that the emergency reserve lacks.
    #[must_use]
    pub fn emergency_missing(&self) -> u64 {
        self.lock().emergency_missing
    }

    /// Publishes the bytes of all files in the data directory.
    pub fn set_used(&self, bytes: u64) {
        self.lock().used = Some(bytes);
    }

    /// The bytes of all files in the data directory; `None` before their first count.
    #[must_use]
    pub fn used(&self) -> Option<u64> {
        self.lock().used
    }

    /// Sets the topics, without a user or of the only one, that have used up their part of the disk.
    pub fn set_used_up(&self, topics: BTreeSet<TopicId>) {
        let usage = &mut *self.lock();
        usage.times_used_up += topics.difference(&usage.used_up).count();
        usage.used_up = topics;
    }

    /// A number that rises whenever a topic uses up its part.
    #[must_use]
    pub fn times_used_up(&self) -> usize {
        self.lock().times_used_up
    }

    pub(crate) fn is_used_up_by(&self, topic: TopicId) -> bool {
        self.lock().used_up.contains(&topic)
    }

    /// Whether [`DiskSpace::set_used_up`] has named a topic. The broker then makes room as on a full disk.
    #[must_use]
    pub fn is_used_up(&self) -> bool {
        !self.lock().used_up.is_empty()
    }

    /// Sets the bytes that copies leave free. `None` selects them by the size of the disk.
    pub fn set_reserve(&self, bytes: Option<u64>) {
        self.lock().reserve = bytes;
    }

    /// Sets the bytes that all logs may take, if the operator has limited them.
    pub fn set_limit(&self, bytes: Option<u64>) {
        self.lock().limit = bytes;
    }

    /// Bytes of the disk in total; `None` before the first refresh.
    #[must_use]
    pub fn total(&self) -> Option<u64> {
        Some(self.lock().total).filter(|total| *total > 0)
    }

    /// Bytes that can still be written; `None` before the first refresh.
    #[must_use]
    pub fn free(&self) -> Option<u64> {
        let stats = self.lock();
        (stats.total > 0).then_some(stats.free)
    }

    /// The space for copies; `None` before the first refresh.
    #[must_use]
    pub fn report(&self) -> Option<SpaceReport> {
        let stats = self.lock();
        (stats.total > 0).then(|| SpaceReport {
            room: stats.room(),
            reserve: stats.reserve(),
            capacity: stats.total.min(stats.limit.unwrap_or(u64::MAX)),
            waiting: stats.waiting.len() as u64,
            named: stats.waiting.iter().take(MAX_NAMED).map(|(partition, bytes)| (*partition, *bytes)).collect(),
        })
    }

    /// The partitions that this broker copies, or waits to copy.
    #[must_use]
    pub fn copies(&self) -> Vec<TopicPartition> {
        self.lock().copies.keys().copied().collect()
    }

    /// Whether this broker copies any partition, or waits to do so.
    #[must_use]
    pub fn has_copies(&self) -> bool {
        !self.lock().copies.is_empty()
    }

    /// Whether this broker copies `partition`, or waits to do so.
    #[must_use]
    pub fn is_copy(&self, partition: TopicPartition) -> bool {
        self.lock().copies.contains_key(&partition)
    }

    /// Notes the size of the leader's log, if this broker copies `partition`.
    pub fn set_size(&self, partition: TopicPartition, bytes: u64) {
        self.lock().copies.entry(partition).and_modify(|demand| demand.size = Some(bytes));
    }

    pub(crate) fn begin(&self, partition: TopicPartition) {
        self.lock().copies.entry(partition).or_default();
    }

    pub(crate) fn end(&self, partition: TopicPartition) {
        let mut stats = self.lock();
        stats.set_claim(partition, None);
        stats.copies.remove(&partition);
        stats.waiting.remove(&partition);
    }

    /// Whether a copy should learn its size before it appends `next` bytes. Many copies that cannot end could otherwise
    /// use the room up with their first records. On a disk with ample room, no copy is delayed for this.
    pub(crate) fn needs_size(&self, partition: TopicPartition, next: u64) -> bool {
        let stats = self.lock();
        let is_unknown = stats.copies.get(&partition).is_some_and(|demand| demand.size.is_none());
        is_unknown && stats.total > 0 && next > stats.room() / AMPLE
    }

    /// Claims the bytes that a copy lacks. Its log has `held` bytes, and it is about to append `next` more. Returns
    /// false if they do not fit. The copy then counts as waiting.
    pub(crate) fn claim(&self, partition: TopicPartition, held: u64, next: u64) -> bool {
        let mut stats = self.lock();
        let before = stats.set_claim(partition, None);
        let lacking = before.size.unwrap_or(0).saturating_sub(held).max(next);
        let fits = stats.fits(lacking, before.claim.is_some());
        if fits {
            stats.set_claim(partition, Some(lacking));
            stats.waiting.remove(&partition);
        } else {
            stats.waiting.insert(partition, lacking);
        }
        fits
    }

    /// Notes that a copy appends `bytes` of its claim. A fast copy could otherwise fill the disk between two refreshes.
    pub(crate) fn spend(&self, partition: TopicPartition, bytes: u64) {
        let mut stats = self.lock();
        let claim = stats.set_claim(partition, None).claim;
        stats.set_claim(partition, claim.map(|claim| claim.saturating_sub(bytes)));
        stats.free = stats.free.saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;

    use super::*;

    const MB: u64 = 1_000_000;

    fn tp(number: i32) -> TopicPartition {
        TopicPartition::new(TopicId(uuid::Uuid::from_u128(7)), number)
    }

    /// A disk of 100 MB with `free` MB, and copies of these sizes in MB.
    fn disk(free: u64, sizes: &[u64]) -> DiskSpace {
        let space = DiskSpace::default();
        space.refresh(100 * MB, free * MB);
        for (number, size) in (0..).zip(sizes) {
            space.begin(tp(number));
            space.set_size(tp(number), size * MB);
        }
        space
    }

    #[test]
    fn the_reserve_follows_the_size_of_the_disk_unless_it_is_set() {
        let space = DiskSpace::default();
        assert_eq!((space.total(), space.free(), space.report()), (None, None, None));
        for (total, reserve) in
            [(100 * MB, 10 * MB), (50_000 * MB, GIB), (500_000 * MB, 5_000 * MB), (10_000_000 * MB, 100_000 * MB)]
        {
            space.refresh(total, 0);
            assert_eq!((space.free(), space.report().unwrap().reserve), (Some(0), reserve));
        }
        space.set_reserve(Some(7));
        assert_eq!(space.report().unwrap().reserve, 7);
    }

    #[test]
    fn a_copy_begins_only_if_it_can_end_and_holds_up_no_smaller_one() {
        let space = disk(50, &[20, 20, 5]);
        assert_eq!([0, 1, 2].map(|number| space.claim(tp(number), 0, 1)), [true, false, true]);
        assert_eq!(space.report().unwrap().named, [(tp(1), 20 * MB)]);
        space.end(tp(0));
        assert!(space.claim(tp(1), 0, 1) && space.report().unwrap().waiting == 0);
    }

    #[test]
    fn when_space_shrinks_one_copy_stops_so_that_the_other_can_end() {
        let space = disk(60, &[20, 20]);
        assert!(space.claim(tp(0), 0, 1) && space.claim(tp(1), 0, 1));
        space.refresh(100 * MB, 35 * MB);
        assert_eq!([0, 1].map(|number| space.claim(tp(number), 5 * MB, 1)), [false, true]);
    }

    #[test]
    fn a_copy_of_unknown_size_stops_at_the_reserve_without_a_refresh() {
        let space = disk(30, &[0]);
        let mut held = 0;
        while space.claim(tp(0), held, MB) {
            space.spend(tp(0), MB);
            held += MB;
        }
        assert_eq!((held, space.free()), (20 * MB, Some(10 * MB)));
    }
}
