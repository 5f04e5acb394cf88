//! The calls of a queue's operator: counting its jobs, purging them, and ending their back-off.
//!
//! A purge leaves the jobs from the first offset of an open transaction on. In a queue with order by key, it also
//! leaves the running jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition};

use super::delivery::{Delivery, RecordRun, RecordState};
use super::leader::Leader;
use super::parked::Awaits;
use super::queue::Rules;
use super::{ShareContext, ShareGroup};
use crate::request::share::LeaseCall;
use crate::response::GroupResponse;
use crate::response::share::{JobCounts, ShareResponse};

impl ShareGroup {
    /// Answers a call with the counts of all partitions.
    pub(super) fn count_jobs(&self, token: u64, work: &mut ShareContext<'_, '_>) {
        let counts = self.all_job_counts(work);
        work.env.out.reply(token, GroupResponse::Share(ShareResponse::Jobs(counts)));
    }

    fn all_job_counts(&self, work: &ShareContext<'_, '_>) -> Vec<JobCounts> {
        let runs = self.partitions.values().flat_map(|delivery| &delivery.runs);
        let busy: BTreeSet<&str> = runs.filter_map(|run| Some(&*run.lock.as_ref()?.owner)).collect();
        let holders = busy.iter().filter(|id| LeaseCall::is_holder(id)).count() as i64;
        let mut by_topic: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
        for (id, member) in &self.members {
            for name in &member.value.topics {
                let (all, idle) = by_topic.entry(name).or_default();
                *all += 1;
                *idle += i64::from(!busy.contains(&**id));
            }
        }
        let count = |(at, delivery): (&TopicPartition, &Delivery)| {
            let workers = work.env.catalog.topic_name(at.topic).and_then(|name| by_topic.get(&*name).copied());
            let members = workers.unwrap_or_default();
            let others = delivery.holders(holders, work.env.now.instant);
            let workers = members.0 + others.0;
            let idle_workers = members.1 + others.1;
            JobCounts { workers, idle_workers, ..delivery.job_counts(*at, &work.rules()) }
        };
        self.partitions.iter().map(count).collect()
    }

    /// Removes the unfinished jobs below `ends`, and answers the call.
    pub(super) fn purge(
        &mut self,
        token: u64,
        ends: &BTreeMap<TopicPartition, Offset>,
        epochs: &BTreeMap<TopicPartition, LeaderEpoch>,
        work: &mut ShareContext<'_, '_>,
    ) {
        for (&partition, &end) in ends.iter().filter(|(_, end)| **end > 0) {
            let leader = Leader::of_epoch(epochs.get(&partition).copied().unwrap_or(0));
            if let Some(delivery) = self.partitions.get_mut(&partition) {
                let rules = delivery.configure(work.rules());
                delivery.purge(end, leader, &rules);
            } else if work.env.catalog.topic_name(partition.topic).is_none() {
                return work.env.out.reply(token, GroupResponse::Failed(ErrorCode::UnknownTopicOrPartition));
            } else if !self.begin_partition(partition, end, leader, work) {
                return work.env.out.reply(token, GroupResponse::Failed(ErrorCode::PolicyViolation));
            }
            self.store(partition, work);
        }
        self.count_jobs(token, work);
    }

    /// Ends every back-off, and answers the call. In the answer, only jobs that still pause count as retrying.
    pub(super) fn retry_now(&mut self, token: u64, work: &mut ShareContext<'_, '_>) {
        for delivery in self.partitions.values_mut() {
            delivery.shorten_backoffs(&work.rules(), |_| Duration::ZERO);
        }
        for partition in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.store(partition, work);
        }
        let mut counts = self.all_job_counts(work);
        let now = work.env.now.wall;
        for (counts, delivery) in counts.iter_mut().zip(self.partitions.values()) {
            // Due retries stay parked until their portion has its turn.
            let parked = delivery.queue.parked.within(0..=Offset::MAX);
            let due = parked.filter(|job| job.awaits == Awaits::Retry && job.due <= now).count() as i64;
            counts.free += due;
            counts.retrying -= due;
        }
        work.env.out.reply(token, GroupResponse::Share(ShareResponse::Jobs(counts)));
    }
}

impl Delivery {
    fn purge(&mut self, end: Offset, leader: Leader, rules: &Rules) {
        // The first fetch of a newer leader would otherwise take the group back to the start of its epoch.
        if end > self.next && (leader.epoch == 0 || leader.epoch > self.leader.epoch) {
            self.replace_leader(leader, rules);
        }
        self.finish_parked(&[0..=end - 1], |_| true);
        let held_until = self.queue.held_until;
        let is_running = |run: &RecordRun| run.lock.is_some() || run.may_stand_for_lock(held_until);
        self.edit(&[0..=end - 1], |run, _| (is_running(&run) && rules.awaits_lost_workers()).then_some(run));
        self.queue.delayed.remove_below(end);
        self.queue.parked.remove_surplus(&(0..=end - 1));
        self.pass(end);
        self.queue.lacks_memory = None;
        self.queue.lost = 0;
        self.leader.imported_in = None;
        self.has_changed = true;
    }

    fn job_counts(&self, partition: TopicPartition, rules: &Rules) -> JobCounts {
        let backoff =
            |run: &RecordRun| if let Some(RecordState::Backoff(_, due)) = run.hold { Some(due) } else { None };
        let delayed = &self.queue.delayed;
        let parked = &self.queue.parked;
        let now = rules.now;
        let of = |awaits| parked.count(awaits) as i64;
        let retry = parked.next(Awaits::Retry);
        let times = [delayed.next_due(), parked.surplus.next_due(), retry.map(|(due, _)| due)];
        let mut retries = retry.into_iter().flat_map(|(_, number)| parked.page(number));
        let due = [
            self.runs.iter().find(|run| run.is_free() || run.hold == Some(RecordState::Key)).map(|run| run.first),
            delayed.first_follower(),
            parked.awaiting(Awaits::Key, 0).next().map(|job| job.offset),
            parked.awaiting(Awaits::Place, 0).next().map(|job| job.offset),
            retries.find(|job| job.awaits == Awaits::Retry && job.due <= now.wall).map(|job| job.offset),
        ];
        let ages = self.runs.iter().filter_map(|run| Some(now.instant.since(run.lock.as_ref()?.custody.since)));
        let free = self.count(RecordRun::is_free);
        let dead = self.count(RecordRun::awaits_dead_letter) + of(Awaits::DeadLetter);
        let blocked = self.count(|run| run.hold == Some(RecordState::Key)) + of(Awaits::Key);
        JobCounts {
            partition,
            next: self.next,
            free: free + of(Awaits::Place),
            blocked: blocked + delayed.followers() as i64,
            delayed: (delayed.len() - delayed.followers() + parked.surplus.len()) as i64,
            running: self.count(|run| run.lock.is_some()),
            retrying: self.count(|run| backoff(run).is_some()) + of(Awaits::Retry),
            dead,
            next_due: self.runs.iter().filter_map(backoff).chain(times.into_iter().flatten()).min(),
            is_full: self.is_full(rules) && (free == 0 || !rules.settings.is_queue),
            room: self.delay_capacity(rules),
            problem: if dead > 0 { self.queue.problem.clone() } else { None },
            start: self.start(),
            first_due: due.into_iter().flatten().min(),
            workers: 0,
            idle_workers: 0,
            longest_run: ages.max().unwrap_or_default(),
            expired_locks: self.queue.ended.expired(now.instant),
            lost: self.queue.lost,
        }
    }
}
