//! Sends the attempts of a store's calls, and decides after each response whether its call is over.
//!
//! A store has up to 64 requests in flight, and sends renewals and releases of locks first. Each write takes its own
//! producer id from a pool, so its refusal leaves no gap in another write's sequence. An attempt is *lost* if it got no
//! response. A write can end in these ways:
//!
//! - Acknowledged, also as a duplicate. The result is done. The producer id continues with the next sequence.
//! - A condition fails, and no attempt was lost. The result is refused. The producer id continues with the same
//!   sequence.
//! - After a lost attempt, a condition fails that expects an offset which the log has already passed. The result is
//!   refused, since the lost attempt can never meet that condition either. The producer id continues with the next
//!   epoch.
//! - After a lost attempt, another condition fails. The result is unknown, since the lost attempt can still arrive when
//!   the condition holds again. The producer id continues with the next epoch.
//! - Another error, or the deadline. The result is unknown if an attempt may be written, else refused. The producer id
//!   continues with the next epoch if unknown.
//! - The leader refuses the producer id, its epoch or its sequence. The result is unknown if an attempt may be written,
//!   else retried with another id. The producer id is not used again.
//!
//! In the code, a write's `stamp` is its producer id, epoch and sequence. Its `doubt` is the worst that its failed
//! attempts may have done: `UnderWay` if one is lost or timed out, `Appended` if a log may have one already. This
//! file keeps both up to date, and decides whether to retry. [`StoreCore::finish`] then derives the result from them,
//! and returns the next stamp to the pool.
//!
//! If the application drops the future of a call that acquires a lock, an attempt in flight may still win the lock. The
//! client then releases it. As with any idempotent producer, a leader that forgets the id between two attempts cannot
//! recognize the duplicate.
//!
//! An attempt to acquire a lock waits in the leader for at most a third of the lock's time to live. It has its own
//! connection, because it would delay all later responses on a shared one. Beyond 64 such connections, the call polls
//! with a backoff.

use std::time::Duration;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now};

use super::call::{Attempt, Operation, WriteUncertainty};
use super::{CallId, Reply, StoreCore, produce_outcome, produce_request, read_outcome, read_request};
use crate::core::backoff::Backoff;
use crate::core::cluster::{Answer, Lane};
use crate::core::producer::{identity_request, may_follow_append};
use crate::error::{ClientError, Result};
use crate::record::ProducerStamp;
use crate::wire::text;

/// The most attempts that wait in the leader, each on its own connection. Further calls poll for their locks.
const WAIT_LANES: u8 = 64;

impl StoreCore {
    pub(super) fn send_due(&mut self, now: Now, leader: (i32, LeaderEpoch)) {
        let due = self.select(|call| call.attempt.is_none() && (call.retry_at <= now.instant || call.leader != leader));
        let is_urgent = |id: &CallId| self.calls.get(id).is_some_and(|call| call.operation.is_urgent());
        let (urgent, others): (Vec<_>, Vec<_>) = due.into_iter().partition(is_urgent);
        let lanes = self.calls.values().filter_map(|call| Some(call.attempt?.lane));
        let taken: Vec<Lane> = lanes.filter(|lane| *lane != Lane::Data).collect();
        let mut free = (0..WAIT_LANES).map(Lane::Wait).filter(|lane| !taken.contains(lane));
        for id in urgent.into_iter().chain(others) {
            let Some(call) = self.calls.get(&id) else { continue };
            let wait = call.operation.wait(now.instant, &self.cluster.config);
            let lane = if wait.is_zero() { None } else { free.next() };
            // A broker at its limit of connections still serves the data lane.
            let lane = lane.filter(|lane| !self.cluster.is_lane_out_of_reach(now.instant, leader.0, *lane));
            let (lane, wait) = lane.map_or((Lane::Data, Duration::ZERO), |lane| (lane, wait));
            if self.cluster.ready_on(now.instant, leader.0, lane)
                && let Err(error) = self.send(now, id, leader, lane, wait)
            {
                self.finish(id, Err(error));
            }
        }
    }

    fn send(&mut self, now: Now, id: CallId, leader: (i32, LeaderEpoch), lane: Lane, wait: Duration) -> Result<()> {
        let Some(call) = self.calls.get_mut(&id) else { return Ok(()) };
        let (request, wait) = if let Operation::Read(query) = &call.operation {
            (RequestKind::ListOffsets(read_request(&self.store, query)), wait)
        } else if let Some(stamp) = call.stamp.or_else(|| self.stamps.pop()) {
            call.stamp = Some(stamp);
            let timeout = self.cluster.config.request_timeout;
            let mut request = produce_request(&self.store, &call.operation.writes(wait), stamp, now.wall, timeout)?;
            request.topic_data.iter_mut().for_each(|topic| topic.topic_id = self.topic_id.unwrap_or_default());
            (RequestKind::Produce(request), wait)
        } else {
            // The pool is empty, so this attempt only asks for a producer id. The next one writes.
            (identity_request(), Duration::ZERO)
        };
        if call.doubt == WriteUncertainty::None {
            call.since = now.instant;
        }
        let request = self.cluster.send_on(now.instant, leader.0, lane, request, true);
        self.cluster.allow_wait(leader.0, lane, wait);
        call.attempt = Some(Attempt { request, lane, sent: now.instant, wait });
        call.leader = leader;
        call.retry_at = now.instant;
        Ok(())
    }

    pub(super) fn answered(&mut self, now: Instant, answer: Answer) {
        let found = self.calls.iter_mut().find_map(|(id, call)| {
            let attempt = call.attempt.take_if(|attempt| attempt.request == answer.id)?;
            Some((*id, call, attempt))
        });
        let Some((id, call, attempt)) = found else { return };
        let result = match answer.result {
            Ok(ResponseKind::InitProducerId(response)) if response.error_code == 0 => {
                let stamp = ProducerStamp { id: response.producer_id.0, epoch: response.producer_epoch, sequence: 0 };
                call.stamp = Some(stamp);
                return self.retry(id, now);
            }
            Ok(ResponseKind::InitProducerId(response)) => {
                Err(ClientError::broker("InitProducerId", ErrorCode::from_code(response.error_code)))
            }
            Ok(ResponseKind::ListOffsets(response)) => read_outcome(&response).map(|page| {
                self.committed = self.committed.max(page.end);
                Reply::Page(page)
            }),
            Ok(ResponseKind::Produce(mut response)) => {
                // From version 13 on, the response has only the topic's id.
                response.responses.iter_mut().for_each(|topic| topic.name.0 = text(&self.store.topic));
                self.cluster.metadata.take_hints(&response);
                produce_outcome(&response).map(|offset| {
                    self.committed = self.committed.max(offset.saturating_add(1));
                    call.written(offset)
                })
            }
            Ok(_) => Err(ClientError::protocol("response", "a response to another request")),
            Err(error) => Err(error),
        };
        match result {
            Ok(Reply::Granted(grant)) if call.is_cancelled && matches!(call.operation, Operation::Acquire(..)) => {
                call.stamp = call.next_stamp(true);
                call.doubt = WriteUncertainty::None;
                call.operation = Operation::Release(grant);
            }
            Ok(reply) => self.finish(id, Ok(reply)),
            Err(error) => self.failed(now, id, attempt, error),
        }
    }

    /// Notes whether the failed attempt may be written, and then retries or ends its call.
    fn failed(&mut self, now: Instant, id: CallId, attempt: Attempt, error: ClientError) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        let config = &self.cluster.config;
        let pause = self.cluster.random.backoff(config.retry_backoff, config.retry_backoff_max, call.failures);
        call.failures = call.failures.saturating_add(1);
        if error.unmet().is_some() {
            // A condition failed. The leader looks for a duplicate first, and refuses only once its log is committed
            // (rules C2, C3). So no earlier attempt was written, though a lost one may still arrive.
            if call.doubt == WriteUncertainty::Appended {
                call.doubt = WriteUncertainty::None;
            }
            // Only a call that waits for a lock tries again.
            let until = match call.operation {
                Operation::Acquire(_, until) if now < until => until,
                _ => return self.finish(id, Err(error)),
            };
            // A leader with too many waiting batches refuses at once.
            let has_waited = !attempt.wait.is_zero() && now.since(attempt.sent) >= attempt.wait / 2;
            let at = if has_waited { now } else { now.after(pause).min(until) };
            call.failures = if has_waited { 0 } else { call.failures };
            call.deadline = at.after(config.api_timeout);
            call.last_error = None;
            return self.retry(id, at);
        }
        call.suspect(doubt_after(&error));
        if error.code().is_some_and(is_about_stamp) {
            call.stamp = None;
            // With another stamp, the leader would not recognise an earlier attempt.
            if call.doubt != WriteUncertainty::None {
                return self.finish(id, Err(error));
            }
        } else if error.is_retriable() {
            self.cluster.metadata.invalidate();
        } else {
            return self.finish(id, Err(error));
        }
        call.last_error = Some(error);
        self.retry(id, now.after(pause));
    }

    fn retry(&mut self, id: CallId, at: Instant) {
        match self.calls.get_mut(&id) {
            Some(call) if !call.is_cancelled || matches!(call.operation, Operation::Release(_)) => call.retry_at = at,
            _ => self.finish(id, Err(ClientError::Closed)),
        }
    }
}

fn doubt_after(error: &ClientError) -> WriteUncertainty {
    match error {
        // The request may still wait in a queue of the broker.
        ClientError::Broker { code: ErrorCode::RequestTimedOut | ErrorCode::UnknownServerError, .. } => {
            WriteUncertainty::UnderWay
        }
        ClientError::Broker { code, .. } if may_follow_append(*code) => WriteUncertainty::Appended,
        ClientError::Broker { .. } | ClientError::UnsupportedVersion { .. } => WriteUncertainty::None,
        _ => WriteUncertainty::UnderWay,
    }
}

const fn is_about_stamp(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch)
}
