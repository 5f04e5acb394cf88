//! The parts of a run that only slow jobs need: its clients, and the input of its checker.

mod holder;
mod letters;
mod operator;
mod queue;
mod requests;
mod upgrade;

pub(super) use upgrade::send_through_upgrade;

use millrace_metadata::CONSUMER_OFFSETS;
use millrace_types::TopicPartition;

use super::tasks::Owner;
use super::{HEAL, Phase, World};
use crate::invariant::jobs::{JobCase, Letter};
use crate::ledger::{Batch, ShareChange};
use crate::options::{DEAD_LETTERS, JOBS, SLOW_LETTERS};
use crate::workload::{SlowWorker, decode};

impl World {
    pub(super) fn prepare_jobs(&mut self) {
        let Some(own) = self.options.jobs else { return };
        self.history.jobs.own = own;
        let task = operator::run(self.tasks.handle.clone(), own, self.rng.split());
        self.tasks.handle.spawn(Owner::Run("the operator of the queue"), task);
    }

    pub(super) fn seat_slow_workers(&mut self) {
        let Some(own) = self.options.slow_jobs() else { return };
        for _ in 0..own.workers {
            let rng = self.rng.split();
            self.seat_made(SlowWorker::new(self.now, &self.options, &own, rng));
        }
        for number in 0..own.holders {
            let task = holder::run(self.tasks.handle.clone(), own, number, self.rng.split());
            self.tasks.handle.spawn(Owner::Run("a worker with leases"), task);
        }
    }

    /// Passes a replica's newly committed records and its log start offset to the checker.
    pub(super) fn watch_jobs(&mut self, at: usize, partition: TopicPartition) {
        let Some(process) = self.brokers[at].process.as_deref().filter(|_| self.options.slow_jobs().is_some()) else {
            return;
        };
        let image = process.image();
        let (Some(topic), Some(view)) = (image.topic_by_id(partition.topic), process.view(partition).cloned()) else {
            return;
        };
        // The checker of the other queue reads the groups' records, and passes those of the slow jobs on.
        if self.options.share.is_some() && ![JOBS, SLOW_LETTERS].contains(&&*topic.name) {
            return;
        }
        let has_letters = [DEAD_LETTERS, SLOW_LETTERS].contains(&&*topic.name);
        let is_reassigned =
            topic.assignment(partition.partition).is_some_and(|it| it.replicas.len() < self.brokers.len());
        for batch in self.newly_committed(&view) {
            if *topic.name == *CONSUMER_OFFSETS {
                self.enter_job_states(&batch);
                continue;
            }
            for record in &batch.records {
                let job = record.value.as_deref().and_then(decode);
                let letters = &mut self.history.jobs.letters;
                if has_letters {
                    letters.open.insert((partition, record.offset), Letter { job, may_go: letters.is_exposed });
                }
                let Some(value) = job else { continue };
                if !has_letters {
                    self.history.jobs.appended(value, partition, record.offset, self.now);
                    self.history.jobs.cases.count(JobCase::Reassigned, is_reassigned);
                } else if let Some(job) = self.history.jobs.all.get_mut(&value) {
                    job.past.has_letter = true;
                    job.note(self.now, "has a dead letter".to_owned());
                }
            }
        }
        let start = view.log.log_start();
        if start > 0 && *topic.name == *JOBS {
            let jobs = &mut self.history.jobs;
            let result = jobs.deleted(|job| job.partition == partition && job.offset < start, false, self.now);
            self.history.check(result);
        } else if start > 0 {
            let result = self.history.jobs.letters_deleted(|own, offset| own == partition && offset < start);
            self.history.check(result);
        }
    }

    fn enter_job_states(&mut self, batch: &Batch) {
        for change in self.share_changes(batch) {
            if let ShareChange::Delivery(partition, state) = change
                && self.newest.as_deref().is_some_and(|image| image.topic_by_id(partition.topic).is_some())
            {
                // Only the group of the redrives has a state in the dead-letter topic.
                let next = state.as_ref().map_or(0, |state| state.next);
                self.history.jobs.letters.open.retain(|(own, offset), _| *own != partition || *offset >= next);
                let result = self.history.jobs.commit(partition, state.as_ref(), self.now);
                self.history.check(result);
            }
        }
    }

    /// Checks the jobs of deleted topics, and the waits of the others.
    pub(super) fn check_jobs(&mut self) {
        let Some(own) = self.options.jobs.filter(|_| self.phase != Phase::Setup) else { return };
        let (Some(image), jobs) = (self.newest.as_deref(), &mut self.history.jobs) else { return };
        let result = jobs.deleted(|job| image.topic_by_id(job.partition.topic).is_none(), true, self.now);
        let result = result.and_then(|()| jobs.letters_deleted(|own, _| image.topic_by_id(own.topic).is_none()));
        let result = result.and_then(|()| jobs.check_waits(self.now));
        // Unfinished jobs have a limit of their own, and the operator's steps take less than 25 units.
        if jobs.all.values().any(|job| job.state.is_some()) || self.micros() < 25_000 * own.unit_ms {
            self.deadline = self.micros() + HEAL;
        }
        self.history.check(result);
    }
}
