//! Records that the application takes one at a time, and decides on in any order.

use std::collections::BTreeMap;

use millrace_types::{Instant, Now};

use super::ShareCore;
use super::machine::DeliveredRecord;
use super::requests::Partitions;
use super::session::Session;
use crate::error::Result;
use crate::model::share::{Acknowledgement, ShareRecord};

impl ShareCore {
    /// Returns the next record as a job, whose lock is renewed. If there is none, the consumer fetches, unless the
    /// application has `max_poll_records` jobs.
    ///
    /// # Errors
    /// The errors of [`Self::poll`], or a broker refuses the decisions.
    pub(crate) fn next_job(&mut self, now: Now) -> Result<Option<ShareRecord>> {
        self.begin_poll(now)?;
        self.outcomes.take_failure()?;
        if self.is_stopping || self.room() == 0 {
            self.is_hungry = false;
            return Ok(None);
        }
        let Some(buffered) = self.buffered.pop_front() else { return self.go_hungry().map(|()| None) };
        self.is_hungry = false;
        let renews_until = now.instant.after(self.longest_job());
        self.jobs.insert(buffered.record.ticket, DeliveredRecord { renews_until, ..DeliveredRecord::of(&buffered) });
        Ok(Some(buffered.record))
    }

    /// Sends the decision about a job. It does nothing after the consumer has left.
    pub(crate) fn decide(&mut self, ticket: u64, decision: Acknowledgement) {
        self.changed |= self.room() == 0;
        if let Some(job) = self.jobs.remove(&ticket) {
            self.queue([(job, decision)]);
        }
    }

    /// Moves the running jobs of a queue to the sessions of their new `leaders`, where a renewal keeps their locks.
    pub(super) fn move_jobs(
        &mut self,
        now: Instant,
        leaders: &BTreeMap<i32, Partitions>,
        sessions: &mut BTreeMap<i32, Session>,
    ) {
        if self.member.lock_limit.is_none() {
            return;
        }
        for job in self.jobs.values_mut().filter(|job| now < job.expires) {
            let key = (job.origin.topic_id, job.partition.partition);
            if let Some((broker, _)) = leaders.iter().find(|(_, led)| led.contains_key(&key))
                && *broker != job.origin.broker
                && let Some(session) = sessions.get_mut(broker)
            {
                job.origin.broker = *broker;
                job.origin.session = session.number;
                session.lock = job.origin.lock;
                session.renew_at = now;
            }
        }
    }

    /// Gives up the running job of a queue whose offset is delivered again. Its decision must not reach that delivery.
    pub(super) fn supersede(&mut self, record: &ShareRecord) {
        for job in self.jobs.values_mut().filter(|job| job.offset == record.offset) {
            if job.partition.partition == record.partition && job.partition.topic == record.topic {
                // No session has this number.
                job.expires = Instant::ZERO;
                job.origin.session = 0;
            }
        }
    }

    /// Drops a record whose lock seems lost. A release could hit a later delivery, or fail the other decisions of its
    /// partition. So it is sent only in a queue, where heartbeats may keep the lock for hours.
    pub(super) fn abandon(&mut self, lost: DeliveredRecord) {
        let is_same = |it: &DeliveredRecord| it.offset == lost.offset && it.partition == lost.partition;
        if self.member.lock_limit.is_some()
            && !self.jobs.values().any(is_same)
            && !self.buffered.iter().any(|it| is_same(&DeliveredRecord::of(it)))
            && let Some(session) = self.sessions.get_mut(&lost.origin.broker)
            && session.number == lost.origin.session
        {
            session.queued.push(lost.ack(Acknowledgement::Release, None));
        }
    }

    /// The number of further records that the application may have.
    pub(super) fn room(&self) -> usize {
        self.config.max_poll_records.saturating_sub(self.jobs.len().saturating_sub(self.resting))
    }

    pub(crate) fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Stops handing out jobs, and releases the records that the application has not got.
    pub(crate) fn stop_reading(&mut self) {
        self.is_stopping = true;
        self.is_hungry = false;
        for buffered in std::mem::take(&mut self.buffered) {
            let session = self.sessions.get_mut(&buffered.origin.broker);
            if let Some(session) = session.filter(|session| session.number == buffered.origin.session) {
                session.queued.push(DeliveredRecord::of(&buffered).ack(Acknowledgement::Release, None));
            }
        }
    }
}
