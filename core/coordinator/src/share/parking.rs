//! Moves the waiting jobs of a queue out of flight, and back.
//!
//! Due retries return in *portions*, between which new jobs have their turn. Leaders offer the lowest offsets first, so
//! a steady supply of retries would otherwise hide all new jobs.
//!
//! A portion has as many jobs as one fetch takes, or one job for each worker. A suspect job, which has failed half of
//! its deliveries, counts as several jobs of a portion, since it is delivered in a smaller response.
//!
//! A partition delivers no new job while its places in flight are taken. So a job that waits for a retry, for an
//! earlier job of its key, or for its dead letter is *parked*, in the memory for delayed jobs. Only when that memory is
//! full do such jobs stay in flight, where they can hold up healthy ones.
//!
//! Lowering the back-off settings also shortens the back-offs that have begun.
//!
//! A broken dead-letter topic, an outage of the workers, or a key with a long backlog can fill the memory for
//! delayed jobs. The partition loses no job even then.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset, Timestamp};

use super::acquire::weight;
use super::delayed::PAGE;
use super::delivery::{Delivery, Offsets, RecordRun, RecordState};
use super::parked::{Awaits, ParkedJob};
use super::queue::{OWN_DELAYED, Rules};
use crate::request::share::Job;

/// The most pages to which one step moves jobs. It takes jobs from as many again.
const MAX_PAGES: usize = 64;

/// Whether waiting jobs leave their places in flight to others (queues Q13).
#[mutation(KeepWaitingInFlight => false)]
fn parks(rules: &Rules) -> bool {
    rules.settings.is_queue
}

impl RecordRun {
    /// Whether the back-off may stand for a lock (queues Q7). The job then stays in flight until that back-off ends.
    pub(super) fn may_stand_for_lock(&self, held_until: Instant) -> bool {
        matches!(self.hold, Some(RecordState::Backoff(end, _)) if end <= held_until)
    }
}

/// The parked form of the first job of `run`, if the run waits.
fn parked_form(run: &RecordRun, held_until: Instant) -> Option<ParkedJob> {
    let (awaits, due, cause) = match run.hold? {
        RecordState::Backoff(..) if run.count == 0 || run.may_stand_for_lock(held_until) => return None,
        RecordState::Backoff(_, due) => (Awaits::Retry, due.max(0), None),
        RecordState::Key => (Awaits::Key, 0, None),
        RecordState::DeadLetter(cause) => (Awaits::DeadLetter, 0, Some(cause)),
    };
    Some(ParkedJob { offset: run.first, key: Job::NO_KEY, due, count: run.count, awaits, cause })
}

impl Delivery {
    /// Whether the keys of all jobs in flight are known, or not needed.
    pub(super) fn knows_keys(&self) -> bool {
        self.queue.keys.as_ref().is_none_or(|keys| keys.known_to == Offset::MAX)
    }

    /// Parks the jobs that wait, as far as there is memory. The others stay in flight.
    pub(super) fn park(&mut self, rules: &Rules) {
        if !parks(rules) || !self.knows_keys() || self.runs.iter().all(|run| run.hold.is_none()) {
            return;
        }
        for mut run in std::mem::take(&mut self.runs) {
            while let Some(job) = parked_form(&run, self.queue.held_until)
                .filter(|job| run.first <= run.last && self.may_park(job, rules))
            {
                let number = run.first / PAGE;
                let keys = self.queue.keys.as_ref();
                let last = run.last.min(number * PAGE + (PAGE - 1));
                let one = |offset| ParkedJob { offset, key: keys.map_or(Job::NO_KEY, |keys| keys.of(offset)), ..job };
                self.queue.parked.change(number, |jobs| {
                    jobs.extend((job.offset..=last).map(one));
                    jobs.sort_by_key(|job| job.offset);
                });
                self.queue.parked.moved.insert(number);
                run.first = last + 1;
            }
            if run.first <= run.last {
                self.push(run);
            }
        }
    }

    fn may_park(&self, job: &ParkedJob, rules: &Rules) -> bool {
        let parked = &self.queue.parked;
        let has_memory = rules.may_park || (rules.spares_small_queues && parked.len() < OWN_DELAYED);
        has_memory && parked.moved.len() < MAX_PAGES && job.offset >= self.queue.log_start
    }

    /// Whether the last portion of retries is used up, and new jobs have had their turn since (queues Q14).
    #[mutation(RetriesGoFirst => true)]
    fn is_turn_of_retries(&self) -> bool {
        !self.runs.iter().any(|run| run.is_free() && (run.count > 0 || self.queue.is_turn_of_new_jobs))
    }

    /// The time at which parked jobs come into flight, unless a call must come first.
    pub(super) fn next_recall(&self, rules: &Rules) -> Option<Timestamp> {
        let due = |awaits| self.queue.parked.next(awaits).map(|(due, _)| due);
        let has_room = || self.knows_keys() && self.room(rules) > 0;
        let is_possible = |due: &Timestamp| *due > rules.now.wall || (has_room() && self.is_turn_of_retries());
        if let Some(due) = due(Awaits::Place)
            && has_room()
        {
            return Some(due);
        }
        due(Awaits::Retry).filter(is_possible)
    }

    /// Brings a portion of the due retries into flight, and the jobs whose keys have become free.
    pub(super) fn recall(&mut self, rules: &Rules) {
        if self.next_recall(rules).is_none_or(|due| due > rules.now.wall) {
            return;
        }
        let room = self.room(rules);
        let mut jobs = Vec::new();
        if self.is_turn_of_retries() {
            jobs = self.take_parked(Awaits::Retry, self.queue.portion.max(1).min(room), rules);
            self.queue.is_turn_of_new_jobs |= !jobs.is_empty();
        }
        let room = room - jobs.len() as i64;
        jobs.extend(self.take_parked(Awaits::Place, room, rules));
        let run = |job: ParkedJob| {
            let run = self.enter(Job { offset: job.offset, due: 0, key: job.key });
            // A job that was delivered before is the first of its key.
            let hold = if job.count == 0 { run.hold } else { None };
            RecordRun { count: job.count, hold, ..run }
        };
        let runs = jobs.into_iter().map(run).collect();
        self.insert(runs);
    }

    /// Removes due jobs until their weights have used up the `budget`. The page that is due longest comes first.
    fn take_parked(&mut self, awaits: Awaits, mut budget: i64, rules: &Rules) -> Vec<ParkedJob> {
        let parked = &mut self.queue.parked;
        let now = rules.now.wall;
        let mut taken = Vec::new();
        while budget > 0 && parked.moved.len() < 2 * MAX_PAGES {
            let Some((_, number)) = parked.next(awaits).filter(|(due, _)| *due <= now) else { break };
            parked.change(number, |jobs| {
                // Jobs that fail again and again must not pass the later ones of their page.
                jobs.sort_by_key(|job| job.due);
                taken.extend(jobs.extract_if(.., |job| {
                    let is_taken = budget > 0 && job.awaits == awaits && job.due <= now;
                    budget -= i64::from(is_taken) * weight(job.count, rules.settings.delivery_limit);
                    is_taken
                }));
                jobs.sort_by_key(|job| job.offset);
            });
            parked.moved.insert(number);
        }
        taken
    }

    /// Finishes the parked jobs in `spans` that `is_gone` selects.
    pub(super) fn finish_parked(&mut self, spans: &[Offsets], is_gone: impl Fn(&ParkedJob) -> bool) {
        let gone: Vec<Offsets> = spans.iter().flat_map(|span| self.queue.parked.remove(span, &is_gone)).collect();
        let heads = self.queue.keys.as_mut().map(|keys| keys.finish(&gone));
        self.unblock(&heads.unwrap_or_default());
    }

    /// Adds the parked jobs to a new index of keys.
    pub(super) fn index_parked(&mut self) {
        let Some(keys) = &mut self.queue.keys else { return };
        let index = |job: ParkedJob| {
            let is_blocked = !keys.add(job.offset, job.key) && job.awaits == Awaits::Place;
            Some(if is_blocked { ParkedJob { awaits: Awaits::Key, ..job } } else { job })
        };
        self.queue.parked.edit(&(0..=Offset::MAX), |_| true, index);
    }

    /// Lets no back-off last longer from now on than the `pause` for its delivery count.
    pub(super) fn shorten_backoffs(&mut self, rules: &Rules, pause: impl Fn(i16) -> Duration) {
        let held_until = self.queue.held_until;
        let latest = |job: &ParkedJob| {
            rules.now.wall.saturating_add(Timestamp::try_from(pause(job.count).as_millis()).unwrap_or(Timestamp::MAX))
        };
        let parked = &mut self.queue.parked;
        let all = 0..=Offset::MAX;
        let is_late = |job: &ParkedJob| job.due > latest(job);
        let pages = parked.edit(&all, is_late, |job| Some(ParkedJob { due: latest(&job), ..job }));
        parked.changed.extend(pages);
        self.edit(&[all], |run, _| {
            let end = rules.now.instant.after(pause(run.count));
            let is_later = matches!(run.hold, Some(RecordState::Backoff(at, _)) if at > end.max(held_until));
            Some(if is_later { RecordRun { hold: Some(rules.hold_until(end)), ..run } } else { run })
        });
    }
}
