//! The jobs of one partition that a group has seen, but that are not due.
//!
//! They do not count as records in flight. They are kept and stored in *pages* of 64 offsets, so that a change costs
//! the same however many jobs wait.
//!
//! The coordinator stores such a job as an offset, a due time and the hash of its key. A new coordinator loads all
//! pages. Jobs that become due come into flight as far as the limit of records in flight allows, lowest offsets first.
//! Each group keeps its own delayed jobs in memory, at 26 bytes each. We would reconsider this design if users needed
//! hundreds of millions of delayed jobs.
//!
//! With order by key, the later jobs of a delayed job's key inherit its due time, so they do not count as in flight
//! either. An inherited time is kept only in memory. It ends when the earlier job is removed, or order by key is
//! switched off.

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_types::{Offset, Timestamp};

use super::delivery::Offsets;
use crate::request::share::Job;

/// The number of offsets of a page.
pub(super) const PAGE: Offset = 64;
/// The most pages from which one step takes jobs. They are rewritten in one batch.
const MAX_PAGES: usize = 256;
/// The memory of a page without its jobs, and of an entry of `last_of_key`.
pub(super) const PAGE_BYTES: usize = 144;
pub(super) const KEY_BYTES: usize = 32;

/// Invariant: a page is not empty, ascends, and is either in `by_due` with its earliest time or in `ripe`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct DelayedRecords {
    pages: BTreeMap<i64, Vec<Job>>,
    by_due: BTreeSet<(Timestamp, i64)>,
    /// The pages with a due job. The lowest comes first, so that a backlog is read in the order of the log.
    ripe: BTreeSet<i64>,
    /// With order by key, the last job of each key. The due times of a key then ascend.
    last_of_key: Option<BTreeMap<u64, Offset>>,
    /// For each page, the own times of the jobs that have inherited a later one from their key, by ascending offset.
    own_times: BTreeMap<i64, Vec<(Offset, Timestamp)>>,
    heir_count: usize,
    len: usize,
    /// For each page, the bits of the jobs that wait only for a delayed job of their key; and their total.
    followers: BTreeMap<i64, u64>,
    follower_count: usize,
    /// The pages that differ from their latest records.
    pub(super) changed: BTreeSet<i64>,
}

/// The bit of `offset` among those of its page.
pub(super) const fn bit(offset: Offset) -> u64 {
    1 << (offset % PAGE)
}

fn earliest(jobs: &[Job]) -> Option<Timestamp> {
    jobs.iter().map(|job| job.due).min()
}

/// No job is delivered before its time (queues Q4).
#[mutation(DeliverWholePage => true)]
fn is_due(job: &Job, now: Timestamp) -> bool {
    job.due <= now
}

impl DelayedRecords {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The number of jobs that wait only for a delayed job of their key.
    pub(super) const fn followers(&self) -> usize {
        self.follower_count
    }

    pub(super) fn first_follower(&self) -> Option<Offset> {
        self.followers.first_key_value().map(|(number, bits)| number * PAGE + i64::from(bits.trailing_zeros()))
    }

    pub(super) fn mark_follower(&mut self, offset: Offset) {
        let bits = self.followers.entry(offset / PAGE).or_default();
        self.follower_count += usize::from(*bits & bit(offset) == 0);
        *bits |= bit(offset);
    }

    /// The approximate memory.
    pub(super) fn bytes(&self) -> usize {
        let keys = self.last_of_key.as_ref().map_or(0, BTreeMap::len);
        let jobs = self.len * size_of::<Job>() + self.heir_count * size_of::<(Offset, Timestamp)>();
        jobs + self.pages.len() * PAGE_BYTES + (keys + self.followers.len() + 2 * self.own_times.len()) * KEY_BYTES
    }

    pub(super) fn page(&self, number: i64) -> Option<&[Job]> {
        self.pages.get(&number).map(Vec::as_slice)
    }

    /// The time that `job` has without its key. Only this one is stored, since its predecessor can be removed.
    pub(super) fn own_time(&self, job: &Job) -> Timestamp {
        let times = self.own_times.get(&(job.offset / PAGE));
        let own = times.and_then(|times| times.get(times.binary_search_by_key(&job.offset, |it| it.0).ok()?));
        own.map_or(job.due, |(_, due)| *due)
    }

    pub(super) fn first(&self) -> Option<Offset> {
        Some(self.pages.values().next()?.first()?.offset)
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.pages.values().flatten()
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        let ripe = self.ripe.first().and_then(|number| earliest(self.page(*number)?));
        ripe.or_else(|| self.by_due.first().map(|(due, _)| *due))
    }

    pub(super) fn overlaps(&self, offsets: &Offsets) -> bool {
        let pages = self.pages.range(offsets.start() / PAGE..=offsets.end() / PAGE);
        pages.flat_map(|(_, jobs)| jobs).any(|job| offsets.contains(&job.offset))
    }

    /// The time of the last delayed job of `key`. A later job of that key must not come before it (queues Q5).
    #[mutation(OvertakeDelayed => None)]
    pub(super) fn due_of_key(&self, key: u64) -> Option<Timestamp> {
        let offset = *self.last_of_key.as_ref()?.get(&key)?;
        self.page(offset / PAGE)?.iter().find(|job| job.offset == offset).map(|job| job.due)
    }

    /// Changes the jobs of a page.
    pub(super) fn change<R>(&mut self, number: i64, change: impl FnOnce(&mut Vec<Job>) -> R) -> R {
        let mut jobs = self.pages.remove(&number).unwrap_or_default();
        if let Some(due) = earliest(&jobs)
            && !self.ripe.remove(&number)
        {
            self.by_due.remove(&(due, number));
        }
        self.len -= jobs.len();
        let result = change(&mut jobs);
        self.len += jobs.len();
        let present = jobs.iter().fold(0_u64, |bits, job| bits | bit(job.offset));
        if let Some(mut times) = self.own_times.remove(&number) {
            self.heir_count -= times.extract_if(.., |(offset, _)| present & bit(*offset) == 0).count();
            times.shrink_to_fit();
            self.own_times.extend((!times.is_empty()).then_some((number, times)));
        }
        if let Some(old) = self.followers.remove(&number) {
            let kept = old & present;
            self.follower_count -= (old ^ kept).count_ones() as usize;
            self.followers.extend((kept != 0).then_some((number, kept)));
        }
        if let Some(due) = earliest(&jobs) {
            jobs.shrink_to_fit();
            self.by_due.insert((due, number));
            self.pages.insert(number, jobs);
        }
        self.changed.insert(number);
        result
    }

    /// Adds a job behind all others.
    pub(super) fn push(&mut self, job: Job) {
        let due = self.due_of_key(job.key).map_or(job.due, |due| due.max(job.due));
        if due > job.due {
            self.own_times.entry(job.offset / PAGE).or_default().push((job.offset, job.due));
            self.heir_count += 1;
        }
        if job.key != Job::NO_KEY
            && let Some(keys) = &mut self.last_of_key
        {
            keys.insert(job.key, job.offset);
        }
        self.change(job.offset / PAGE, |jobs| jobs.push(Job { due, ..job }));
    }

    /// Removes and returns at most `max` due jobs, the lowest offsets first.
    pub(super) fn take_due(&mut self, now: Timestamp, max: usize) -> Vec<Job> {
        while let Some((_, number)) = self.by_due.first().copied().filter(|(due, _)| *due <= now) {
            self.by_due.pop_first();
            self.ripe.insert(number);
        }
        let mut taken = Vec::new();
        for _ in 0..MAX_PAGES {
            if taken.len() >= max {
                break;
            }
            let Some(number) = self.ripe.first().copied() else { break };
            let room = max - taken.len();
            self.change(number, |jobs| taken.extend(jobs.extract_if(.., |job| is_due(job, now)).take(room)));
        }
        self.forget_keys(&taken);
        taken
    }

    /// Removes and returns the jobs of the page that is due last. Only a queue without order may do so.
    pub(super) fn take_latest(&mut self) -> Option<Vec<Job>> {
        let (_, number) = *self.by_due.last()?;
        Some(self.change(number, std::mem::take))
    }

    fn forget_keys(&mut self, gone: &[Job]) {
        let Some(keys) = &mut self.last_of_key else { return };
        for job in gone {
            if keys.get(&job.key) == Some(&job.offset) {
                keys.remove(&job.key);
            }
        }
    }

    /// Removes the jobs below `start`.
    pub(super) fn remove_below(&mut self, start: Offset) {
        let before = self.len;
        while let Some(first) = self.first().filter(|first| *first < start) {
            let gone: Vec<Job> =
                self.change(first / PAGE, |jobs| jobs.extract_if(.., |job| job.offset < start).collect());
            self.forget_keys(&gone);
        }
        if self.len < before && (self.heir_count > 0 || self.follower_count > 0) {
            self.set_ordered(self.last_of_key.is_some());
        }
    }

    /// Removes the jobs from `end` on.
    pub(super) fn truncate(&mut self, end: Offset) {
        if self.overlaps(&(end..=Offset::MAX)) {
            let numbers: Vec<i64> = self.pages.range(end / PAGE..).map(|(number, _)| *number).collect();
            numbers.into_iter().for_each(|number| self.change(number, |jobs| jobs.retain(|job| job.offset < end)));
            self.set_ordered(self.last_of_key.is_some());
        }
    }

    /// Builds or drops the index of keys, and derives the inherited times anew. No page needs a record for that.
    pub(super) fn set_ordered(&mut self, is_ordered: bool) {
        let changed = std::mem::take(&mut self.changed);
        let numbers: Vec<i64> =
            self.pages.keys().copied().filter(|number| is_ordered || self.own_times.contains_key(number)).collect();
        self.followers = BTreeMap::new();
        self.follower_count = 0;
        let mut last: BTreeMap<u64, (Offset, Timestamp)> = BTreeMap::new();
        for number in numbers {
            let mut jobs = self.page(number).unwrap_or_default().to_vec();
            let mut times = Vec::new();
            for job in &mut jobs {
                job.due = self.own_time(job);
                if let Some(&(_, due)) = last.get(&job.key).filter(|(_, due)| *due >= job.due) {
                    self.mark_follower(job.offset);
                    times.extend((due > job.due).then_some((job.offset, job.due)));
                    job.due = due;
                }
                if is_ordered && job.key != Job::NO_KEY {
                    last.insert(job.key, (job.offset, job.due));
                }
            }
            self.heir_count += times.len();
            self.heir_count -= self.own_times.insert(number, times).map_or(0, |old| old.len());
            self.change(number, |old| *old = jobs);
        }
        self.last_of_key = is_ordered.then(|| last.into_iter().map(|(key, (offset, _))| (key, offset)).collect());
        self.changed = changed;
    }
}
