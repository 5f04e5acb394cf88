//! Renews the locks of records that wait in the buffer, or on which the application still works (KIP-1222).

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use millrace_types::{Instant, Now};

use super::machine::DeliveredRecord;
use super::session::{AckRange, Origin, Session};
use super::{Key, ShareCore};
use crate::error::{ClientError, Result};
use crate::model::share::ShareRecord;
use crate::wire::SHARE_RENEWS;

/// The time until which a lock that has begun at `begun` is relied on. The rest is for the way to the broker.
pub(super) fn expiry(begun: Instant, lock: Duration) -> Instant {
    if lock.is_zero() { Instant::NEVER } else { begun.after(lock - lock / 10) }
}

impl ShareCore {
    /// Keeps the lock of a record of the last poll until it is acknowledged, for at most `max_poll_interval`.
    ///
    /// # Errors
    /// The record does not wait for an acknowledgement, or the brokers cannot renew locks.
    pub fn keep_locked(&mut self, now: Now, record: &ShareRecord) -> Result<()> {
        if !self.can_renew() {
            return Err(ClientError::State { reason: "renewing a lock needs Millrace, or Apache Kafka 4.2 or later" });
        }
        let until = now.instant.after(self.longest_job());
        let handed = self.handed_mut(record)?;
        handed.renews_until = until;
        let broker = handed.origin.broker;
        self.sessions.get_mut(&broker).into_iter().for_each(|session| session.renew_at = now.instant);
        Ok(())
    }

    fn can_renew(&self) -> bool {
        self.cluster.all_support(ApiKey::ShareAcknowledge, SHARE_RENEWS)
    }

    /// Returns the renewals that are due in `session`. An expired lock is left out, since the broker would refuse all
    /// renewals of its partition.
    pub(super) fn renewals(&self, now: Instant, session: &mut Session) -> Vec<AckRange> {
        if now < session.renew_at {
            return Vec::new();
        }
        let waiting = self
            .buffered
            .iter()
            .map(|it| DeliveredRecord { renews_until: self.member.buffers_until, ..DeliveredRecord::of(it) });
        let held = self.jobs.values().chain(self.handed.values()).cloned().chain(waiting);
        let is_kept =
            |it: &DeliveredRecord| it.origin.session == session.number && now < it.renews_until.min(it.expires);
        let renewals: Vec<AckRange> =
            held.filter(|it| is_kept(it) && self.can_renew()).map(DeliveredRecord::renewal).collect();
        session.renew_at = if renewals.is_empty() { Instant::NEVER } else { session.next_renewal(now) };
        renewals
    }

    /// Extends the locks that a request at the time `sent` has renewed.
    pub(super) fn renewed(
        &mut self,
        session: &Session,
        sent: Instant,
        acks: &[AckRange],
        is_done: impl Fn(Key) -> bool,
        is_refused: impl Fn(Key) -> bool,
    ) {
        let renewed: Vec<_> = acks.iter().filter(|it| it.renews).map(|it| (it.key(), *it.offsets.start())).collect();
        if renewed.is_empty() {
            return;
        }
        let extend = |origin: &Origin, key: Key, offset, expires: &mut Instant| {
            if origin.session == session.number && renewed.binary_search(&(key, offset)).is_ok() {
                // After a refusal, another member may have the record.
                *expires = if is_done(key) { expiry(sent, session.lock) } else { Instant::ZERO };
            }
        };
        // A queue keeps the lock of a running job while its worker looks for the new leader.
        let is_queue = self.member.lock_limit.is_some();
        let is_decided = |key: Key| !is_queue || is_done(key) || is_refused(key);
        let jobs = self.jobs.values_mut().filter(|job| is_decided((job.origin.topic_id, job.partition.partition)));
        for DeliveredRecord { origin, partition, offset, expires, .. } in jobs.chain(self.handed.values_mut()) {
            extend(origin, (origin.topic_id, partition.partition), *offset, expires);
        }
        for it in &mut self.buffered {
            extend(&it.origin, (it.origin.topic_id, it.record.partition), it.record.offset, &mut it.expires);
        }
    }
}
