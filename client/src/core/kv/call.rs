//! A pending call of a store, and the knowledge about its earlier attempts.

use std::borrow::Cow;
use std::time::Duration;

use millrace_protocol::conditional::{MAX_WAIT_MS, Query};
use millrace_types::{Instant, LeaderEpoch, Offset};

use super::{Grant, LockConfig, Reply, Write};
use crate::config::ClientConfig;
use crate::core::cluster::{Lane, RequestId};
use crate::error::ClientError;
use crate::record::ProducerStamp;

#[derive(Debug)]
pub(super) enum Operation {
    Read(Query),
    Write(Vec<Write>),
    /// The call tries again until this time while the lock has another holder.
    Acquire(LockConfig, Instant),
    Renew(Grant),
    Release(Grant),
}

impl Operation {
    /// Whether the call goes before others, so that a busy client does not lose or block a lock.
    pub(super) const fn is_urgent(&self) -> bool {
        matches!(self, Self::Renew(_) | Self::Release(_))
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Read(_) => "reading keys",
            Self::Write(_) => "writing keys",
            Self::Acquire(..) => "acquiring the lock",
            Self::Renew(_) => "renewing the lock",
            Self::Release(_) => "releasing the lock",
        }
    }

    /// The time for which an attempt may wait in the leader. The holder has to subtract that time from its lease.
    pub(super) fn wait(&self, now: Instant, config: &ClientConfig) -> Duration {
        let Self::Acquire(lock, until) = self else { return Duration::ZERO };
        let most = Duration::from_millis(MAX_WAIT_MS.unsigned_abs());
        until.since(now).min(lock.ttl / 3).min(config.request_timeout.min(config.api_timeout) / 2).min(most)
    }

    pub(super) fn writes(&self, wait: Duration) -> Cow<'_, [Write]> {
        match self {
            Self::Read(_) => Cow::default(),
            Self::Write(writes) => writes.into(),
            Self::Acquire(lock, _) => {
                vec![Write::acquire(lock.key.clone(), lock.holder.clone(), lock.ttl).wait(wait)].into()
            }
            Self::Renew(Grant { lock, token, .. }) => {
                vec![Write::renew(lock.key.clone(), lock.holder.clone(), lock.ttl, *token)].into()
            }
            Self::Release(grant) => vec![Write::release(grant.lock.key.clone(), grant.token)].into(),
        }
    }
}

/// The possible effect of the failed attempts of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteUncertainty {
    /// No attempt has been written, or will be.
    None,
    /// An attempt may be in a log. The leader's check for duplicates decides this.
    Appended,
    /// An attempt has got no response, so it can also reach a leader later.
    UnderWay,
}

/// A request that waits for its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub(super) request: RequestId,
    pub(super) lane: Lane,
    pub(super) sent: Instant,
    pub(super) wait: Duration,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) operation: Operation,
    pub(super) deadline: Instant,
    /// The stamp of all attempts of a write. No other call has its producer id meanwhile.
    pub(super) stamp: Option<ProducerStamp>,
    pub(super) doubt: WriteUncertainty,
    /// The time before the first attempt that can have been written.
    pub(super) since: Instant,
    pub(super) attempt: Option<Attempt>,
    /// The leader of the last attempt. The backoff ends when there is another.
    pub(super) leader: (i32, LeaderEpoch),
    pub(super) retry_at: Instant,
    pub(super) failures: u32,
    pub(super) last_error: Option<ClientError>,
    /// Whether the application expects no event.
    pub(super) is_cancelled: bool,
}

impl Call {
    pub(super) const fn new(operation: Operation, deadline: Instant) -> Self {
        Self {
            operation,
            deadline,
            stamp: None,
            doubt: WriteUncertainty::None,
            since: Instant::ZERO,
            attempt: None,
            leader: (-1, -1),
            retry_at: Instant::ZERO,
            failures: 0,
            last_error: None,
            is_cancelled: false,
        }
    }

    /// Notes the possible effect of an attempt. One without a stamp was a read, or has asked for a producer id.
    pub(super) fn suspect(&mut self, doubt: WriteUncertainty) {
        if self.stamp.is_some() {
            self.doubt = self.doubt.max(doubt);
        }
    }

    pub(super) fn written(&self, offset: Offset) -> Reply {
        let grant = |lock: &LockConfig, token| Reply::Granted(Grant { lock: lock.clone(), token, since: self.since });
        match &self.operation {
            Operation::Acquire(lock, _) => grant(lock, offset),
            Operation::Renew(before) => grant(&before.lock, before.token),
            Operation::Read(_) | Operation::Write(_) | Operation::Release(_) => Reply::Written(offset),
        }
    }

    /// The stamp for the next write with this producer id, or `None` if its numbers are used up.
    pub(super) fn next_stamp(&self, is_written: bool) -> Option<ProducerStamp> {
        let stamp = self.stamp?;
        if is_written {
            let count = if let Operation::Write(writes) = &self.operation { writes.len() } else { 1 };
            Some(ProducerStamp { sequence: stamp.sequence.checked_add(count.try_into().ok()?)?, ..stamp })
        } else if self.doubt == WriteUncertainty::None {
            Some(stamp)
        } else {
            // With the same stamp, the leader could take the next write for a duplicate of this one.
            Some(ProducerStamp { epoch: stamp.epoch.checked_add(1)?, sequence: 0, ..stamp })
        }
    }
}
