//! The delayed jobs for which a queue has no memory. They must not stop the jobs behind them.
//!
//! Each takes one bit, and its page has the earliest due time. At that time the leader reads the page again.
//!
//! All coordinators of a broker charge delayed jobs to the group's owner, in the memory pool `delayed_jobs`. Beyond the
//! pool's size, an owner has a *reserve* of a quarter of the pool, but at least 1 MiB. As memory runs out:
//!
//! 1. When the owner has no room in the pool, a partition that has 256 or more delayed jobs refuses further delayed
//!    records from producers.
//! 2. When the whole pool is in use too, queues go on within the reserve. Each partition may still store 512 delayed
//!    jobs in full. A queue without order by key keeps only one bit for each further job, a *surplus* job, and the
//!    earliest due time of each page. At that time, the leader reads the page's records again to find the due ones. An
//!    ordered queue needs the keys, so it stores all jobs in full.
//! 3. When half of the reserve is used, queues without order turn their other delayed jobs into surplus jobs too. In an
//!    ordered queue, any new record may have to wait behind a delayed job of its key. So a partition in which 512 jobs
//!    wait like that refuses all new records.
//! 4. When the reserve is used up, the queue reads no further than its next delayed job, and the leader refuses all new
//!    records.
//!
//! Delayed records that a queue has not read yet will need the coordinator's memory later. So each partition's leader
//! counts these unread jobs, in memory. It learns how much memory the queue may still use, its *room*, from the query
//! that it also uses for retention. It refuses further delayed records once the unread jobs would fill the partition's
//! share of that room.
//!
//! An ordered queue cannot fall back on surplus jobs. So its coordinator reserves memory for the unread jobs for 10 s
//! after each query, and does not report that memory as room to another queue.
//!
//! Although leaders refuse delayed jobs that do not fit into memory, a topic can end up with too many:
//!
//! - You reset the queue's offsets, so that it reads delayed jobs which no leader has counted for it.
//! - The jobs were sent before the queue was created. `queue create --ordered` warns if they may not fit.
//! - The jobs arrived just after the partition got a new leader, or while the queue had no workers. The leader may not
//!   know at these times how much memory the coordinator has left.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::{Offset, Timestamp};

use super::delayed::{PAGE, bit};
use super::delivery::{Delivery, Offsets};
use super::queue::{OWN_DELAYED, Rules, covers};
use crate::request::share::{Job, Offer, QueueOffer};

/// The memory of a page.
const PAGE_BYTES: usize = 80;
/// The most pages of delayed jobs that become surplus in one batch.
const MAX_SHED: usize = 32;

/// Invariant: each page has a job, and is in `by_due`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Surplus {
    /// The bits of each page's jobs, and a time before which none of them is due.
    pages: BTreeMap<i64, (u64, Timestamp)>,
    by_due: BTreeSet<(Timestamp, i64)>,
    len: usize,
    /// The page that is being read: its number, the bits of the unread jobs, and the earliest time of the others.
    reading: Option<(i64, u64, Timestamp)>,
}

fn offsets_of(number: i64, bits: u64) -> impl Iterator<Item = Offset> {
    (0..PAGE).filter(move |index| bits & bit(*index) != 0).map(move |index| number * PAGE + index)
}

impl Surplus {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.pages.len() * PAGE_BYTES
    }

    pub(super) fn first(&self) -> Option<Offset> {
        self.pages.first_key_value().and_then(|(number, (bits, _))| offsets_of(*number, *bits).next())
    }

    pub(super) fn page(&self, number: i64) -> (u64, Timestamp) {
        self.pages.get(&number).copied().unwrap_or((0, Timestamp::MAX))
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = (i64, (u64, Timestamp))> {
        self.pages.iter().map(|(number, page)| (*number, *page))
    }

    /// Replaces a page, whose reading then begins again.
    pub(super) fn set(&mut self, number: i64, bits: u64, due: Timestamp) {
        self.reading.take_if(|reading| reading.0 == number);
        if let Some((bits, due)) = self.pages.remove(&number) {
            self.by_due.remove(&(due, number));
            self.len -= bits.count_ones() as usize;
        }
        if bits != 0 {
            self.pages.insert(number, (bits, due));
            self.by_due.insert((due, number));
            self.len += bits.count_ones() as usize;
        }
    }

    /// Removes the jobs at `offsets`, and returns their pages.
    pub(super) fn remove(&mut self, offsets: &Offsets) -> Vec<i64> {
        let from = self.pages.range(offsets.start() / PAGE..).map(|(number, _)| *number);
        let numbers: Vec<i64> = from.take_while(|number| *number <= offsets.end() / PAGE).collect();
        for number in &numbers {
            let (bits, due) = self.page(*number);
            self.set(*number, offsets_of(*number, bits).filter(|at| !offsets.contains(at)).map(bit).sum(), due);
        }
        numbers
    }

    /// The time at which the next page is to be read; `None` during a reading.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        if self.reading.is_some() {
            return None;
        }
        self.by_due.first().map(|(due, _)| *due)
    }

    /// Begins to read a page if one is due, and returns whether it did.
    pub(super) fn begin_reading(&mut self, now: Timestamp) -> bool {
        let first = self.by_due.first().filter(|(due, _)| *due <= now && self.reading.is_none());
        let Some(&(_, number)) = first else { return false };
        self.reading = Some((number, self.page(number).0, Timestamp::MAX));
        true
    }
}

impl Delivery {
    pub(super) fn add_surplus(&mut self, job: Job) {
        let parked = &mut self.queue.parked;
        let number = job.offset / PAGE;
        let (bits, due) = parked.surplus.page(number);
        parked.surplus.set(number, bits | bit(job.offset), due.min(job.due));
        parked.moved.insert(number);
    }

    /// Turns delayed jobs into surplus ones before the owner's reserve is used up, which would stop its queues.
    pub(super) fn shed_delayed(&mut self, rules: &Rules) {
        if !rules.is_tight || !rules.settings.is_queue || self.queue.is_ordered {
            return;
        }
        while self.queue.delayed.len() > OWN_DELAYED && self.queue.delayed.changed.len() < MAX_SHED {
            let Some(jobs) = self.queue.delayed.take_latest() else { break };
            jobs.into_iter().for_each(|job| self.add_surplus(job));
        }
    }

    /// The jobs whose due times the leader is to read again.
    pub(super) fn wanted_surplus(&self, rules: &Rules) -> impl Iterator<Item = Offset> + use<> {
        let reading = self.queue.parked.surplus.reading.filter(|_| self.knows_keys() && self.room(rules) > 0);
        reading.into_iter().flat_map(|(number, unread, _)| offsets_of(number, unread))
    }

    /// Brings those of them into flight that `offer` shows to be due.
    pub(super) fn read_surplus(&mut self, offer: &Offer, planned: &QueueOffer, rules: &Rules) {
        let Some((number, mut unread, mut earliest)) = self.queue.parked.surplus.reading else { return };
        let (mut bits, due) = self.queue.parked.surplus.page(number);
        let mut runs = Vec::new();
        let before = unread;
        let room = usize::try_from(self.room(rules)).unwrap_or(0);
        let is_read = |at: &Offset| *at >= planned.inspected_from && offer.read_end(*at) > *at;
        for job in self.wanted_surplus(rules).filter(is_read).take(room).map(|offset| planned.job(offset)) {
            unread &= !bit(job.offset);
            if job.due > rules.now.wall {
                earliest = earliest.min(job.due);
            } else {
                bits &= !bit(job.offset);
                runs.extend(covers(&offer.batches, job.offset).then(|| self.enter(job)));
            }
        }
        if unread != before {
            let parked = &mut self.queue.parked;
            parked.surplus.set(number, bits, if unread == 0 { earliest } else { due });
            parked.surplus.reading = (unread != 0).then_some((number, unread, earliest));
            parked.moved.insert(number);
            self.insert(runs);
        }
    }
}
