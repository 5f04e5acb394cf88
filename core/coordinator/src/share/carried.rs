//! Converts between the state of a partition and the [`Deliveries`] that restore points and links carry (queues Q19).
//!
//! A queue's settings belong to its share group, which has the queue's name. Restoring the queue's topic also restores
//! these settings, unless the cluster already has settings for a group of that name.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{Offset, Timestamp, TopicPartition};

use super::delayed::{PAGE, bit};
use super::delivery::{Cause, Delivery, RecordRun, RecordState};
use super::leader::Leader;
use super::parked::{Awaits, ParkedJob};
use super::queue::Rules;
use super::record::{ShareKey, encode_page};
use super::{ShareContext, ShareGroup};
use crate::deliveries::{Deliveries, Hold, Place, Span};
use crate::request::share::Job;

/// No setting allows more records in flight, and the state's record has room for them.
const MAX_IN_FLIGHT: i64 = 10_000;
/// The most pages that are written in one batch with the state.
const MAX_ATOMIC_PAGES: usize = 32;

/// The jobs of one page that are not in flight.
#[derive(Default)]
struct Page {
    delayed: Vec<Job>,
    parked: Vec<ParkedJob>,
    surplus: Option<(u64, Timestamp)>,
}

const fn hold_of(cause: Cause) -> Hold {
    match cause {
        Cause::Rejected => Hold::Rejected,
        Cause::Exhausted => Hold::Exhausted,
    }
}

fn single(offset: Offset, place: Place, due: Timestamp, key: u64) -> Span {
    Span { offsets: offset..offset + 1, count: 0, place, hold: Hold::Nothing, due: due.max(0), key }
}

fn span_of_run(run: &RecordRun) -> Span {
    let (hold, due) = match run.hold {
        Some(RecordState::Backoff(_, due)) => (Hold::Backoff, due.max(0)),
        Some(RecordState::DeadLetter(cause)) => (hold_of(cause), 0),
        Some(RecordState::Key) | None => (Hold::Nothing, 0),
    };
    // A running delivery has not failed.
    let count = (run.count - i16::from(run.lock.is_some())).max(0);
    Span { offsets: run.first..run.last + 1, count, place: Place::Flight, hold, due, key: Job::NO_KEY }
}

fn span_of_parked(job: &ParkedJob) -> Span {
    let waiting = if job.awaits == Awaits::Retry { Hold::Backoff } else { Hold::Nothing };
    let hold = job.cause.map_or(waiting, hold_of);
    Span { count: job.count, hold, ..single(job.offset, Place::Parked, job.due, job.key) }
}

/// Sorts the jobs of `state` into runs and pages. Also returns the offset up to which they fit.
fn unpack(state: &Deliveries, rules: &Rules) -> (Vec<RecordRun>, BTreeMap<i64, Page>, Offset) {
    let mut runs = Vec::new();
    let mut pages = BTreeMap::<i64, Page>::new();
    let mut in_flight = 0;
    let longest = rules.settings.max_backoff.max(rules.settings.backoff).max(rules.settings.lock_duration);
    for span in &state.spans {
        let offset = span.offsets.start;
        let count = span.count;
        let due = span.due;
        let key = span.key;
        // Without a dead-letter topic here, a job is delivered again rather than dropped.
        let cause = [Cause::Rejected, Cause::Exhausted].into_iter().find(|cause| hold_of(*cause) == span.hold);
        let cause = if rules.settings.has_dead_letters { cause } else { None };
        let retries = span.hold == Hold::Backoff;
        match span.place {
            Place::Flight => {
                in_flight += span.offsets.end - offset;
                if in_flight > MAX_IN_FLIGHT {
                    return (runs, pages, offset);
                }
                let backoff = retries.then(|| RecordState::Backoff(rules.instant_of(due, longest), due));
                let hold = cause.map(RecordState::DeadLetter).or(backoff);
                runs.push(RecordRun { count, ..RecordRun::fresh(offset, span.offsets.end - 1, hold) });
            }
            Place::Delayed => pages.entry(offset / PAGE).or_default().delayed.push(Job { offset, due, key }),
            Place::Parked => {
                let (awaits, due) = match cause {
                    Some(_) => (Awaits::DeadLetter, 0),
                    None if retries => (Awaits::Retry, due),
                    None => (Awaits::Place, 0),
                };
                let job = ParkedJob { offset, key, due, count, awaits, cause };
                pages.entry(offset / PAGE).or_default().parked.push(job);
            }
            Place::Surplus => {
                for offset in span.offsets.clone() {
                    let surplus = pages.entry(offset / PAGE).or_default().surplus.get_or_insert((0, due));
                    *surplus = (surplus.0 | bit(offset), due.min(surplus.1));
                }
            }
        }
    }
    (runs, pages, state.next)
}

/// Whether so many changed pages are written behind a state that has only the start offset. A crash between their
/// batches then repeats jobs, but loses none.
#[mutation(CarryPagesUnguarded => false)]
fn needs_interim_state(pages: usize) -> bool {
    pages > MAX_ATOMIC_PAGES
}

impl Delivery {
    pub(super) fn export(&self) -> Deliveries {
        let mut spans: Vec<Span> = Vec::new();
        for (number, (bits, due)) in self.queue.parked.surplus.pages() {
            for offset in (number * PAGE..(number + 1) * PAGE).filter(|offset| bits & bit(*offset) != 0) {
                match spans.last_mut() {
                    Some(last) if last.offsets.end == offset && offset % PAGE != 0 => last.offsets.end += 1,
                    _ => spans.push(single(offset, Place::Surplus, due, Job::NO_KEY)),
                }
            }
        }
        spans.extend(self.runs.iter().map(span_of_run));
        let delayed = &self.queue.delayed;
        spans.extend(delayed.jobs().map(|job| single(job.offset, Place::Delayed, delayed.own_time(job), job.key)));
        spans.extend(self.queue.parked.within(0..=Offset::MAX).map(span_of_parked));
        spans.sort_by_key(|span| span.offsets.start);
        Deliveries { next: self.next, first_partitions: self.first_partitions.max(0), spans }
    }

    /// Changes only the pages that differ, since a link brings the whole state every few seconds.
    fn replace_pages(&mut self, mut pages: BTreeMap<i64, Page>) {
        let delayed = &mut self.queue.delayed;
        let parked = &mut self.queue.parked;
        let offsets = delayed.jobs().map(|job| job.offset).chain(parked.within(0..=Offset::MAX).map(|job| job.offset));
        for number in offsets.map(|offset| offset / PAGE).chain(parked.surplus.pages().map(|(number, _)| number)) {
            pages.entry(number).or_default();
        }
        for (number, page) in pages {
            if delayed.page(number).unwrap_or_default() != page.delayed.as_slice() {
                delayed.change(number, |jobs| *jobs = page.delayed);
            }
            let stored = parked.encode(number);
            let (bits, due) = page.surplus.unwrap_or_default();
            parked.change(number, |jobs| *jobs = page.parked);
            parked.surplus.set(number, bits, due);
            if parked.encode(number) != stored {
                parked.moved.insert(number);
            }
        }
    }
}

impl ShareGroup {
    /// Replaces the jobs of a partition that the group has. The caller stores the state.
    pub(super) fn install(&mut self, at: TopicPartition, state: &Deliveries, work: &mut ShareContext<'_, '_>) {
        let Some(mut delivery) = self.partitions.remove(&at) else { return };
        let (runs, pages, next) = unpack(state, &work.rules());
        delivery.runs = runs;
        delivery.next = next;
        delivery.has_changed = true;
        if state.first_partitions > 0 {
            delivery.first_partitions = state.first_partitions;
        }
        // The keys are learned anew, as by a new coordinator.
        let queue = &mut delivery.queue;
        queue.keys = None;
        queue.lacks_memory = None;
        queue.backoffs = None;
        queue.log_start = 0;
        queue.ended.contest(&(0..=Offset::MAX));
        queue.delayed.set_ordered(false);
        delivery.replace_pages(pages);
        if needs_interim_state(delivery.queue.delayed.changed.len() + delivery.queue.parked.moved.len()) {
            // The mark lets a repeated import replace it.
            let leader = Leader { imported_in: delivery.leader.imported_in.or(Some(0)), ..delivery.leader.clone() };
            let interim = Delivery { next: state.start(), leader, known_at: delivery.known_at, ..Delivery::default() };
            self.write(&ShareKey::Delivery(at), Some(interim.encode()), work);
            for number in std::mem::take(&mut delivery.queue.delayed.changed) {
                self.write(&ShareKey::Page(at, number), encode_page(&delivery.queue.delayed, number), work);
            }
            for number in std::mem::take(&mut delivery.queue.parked.moved) {
                self.write(&ShareKey::Parked(at, number), delivery.queue.parked.encode(number), work);
            }
        }
        self.partitions.insert(at, delivery);
    }
}
