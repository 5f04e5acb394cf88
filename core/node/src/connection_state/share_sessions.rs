//! The share sessions of a connection (KIP-932). A session lists the partitions from which one member of a share group
//! fetches on this broker.
//!
//! As in Kafka, a session ends with its connection. So the connection owns it, and no lock is needed. The
//! exception is a worker of a queue that holds jobs. Clients close a connection that idles during a long job, and then
//! continue the session on a new one. They would drop their acknowledgements if it were gone, so it is *parked*.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_coordinator::{ReadPlan, SharePosition};
use millrace_pools::{Account, Charge, Full, Owner, Pool};
use millrace_types::{ErrorCode, Instant, Principal, TopicPartition};
use parking_lot::Mutex;

use crate::settings::Settings;

/// The memory of a session without its ids, and that of each partition with its watch and its part of a waiting fetch.
const SESSION_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 400;

/// How long after its last request a worker is taken to be busy with the jobs that it holds.
const LONGEST_JOB: Duration = Duration::from_secs(24 * 3_600);

/// The group id and the member id of a session.
pub(crate) type ShareSessionKey = (Arc<str>, Arc<str>);

/// One share session.
#[derive(Debug)]
pub(crate) struct ShareSession {
    /// The epoch that the next request must carry.
    epoch: i32,
    pub(crate) partitions: BTreeMap<TopicPartition, SharedPartition>,
    /// The number of the next response that has records. It is unique for `connection`.
    pub(crate) response: u64,
    /// The number by which the coordinator knows the session's locks. It begins as the id of the first connection.
    pub(crate) connection: u64,
    /// The number of records that were sent, and on which the member has not decided.
    pub(crate) held: u64,
    /// The time of the last request, if the group is a queue.
    pub(crate) worked_at: Option<Instant>,
    /// The number of fetches so far.
    pub(crate) fetches: usize,
    /// The number of sessions on the broker, which includes this one.
    count: Arc<AtomicUsize>,
    places: Charge,
}

/// The results of a session's previous fetch for one partition.
#[derive(Debug, Clone)]
pub(crate) struct SharedPartition {
    /// Where the group's coordinator said that delivery continues. Other members may have moved it since.
    pub(crate) position: Option<SharePosition>,
    /// The records that it has asked for, if the group is a queue.
    pub(crate) plan: Option<Arc<ReadPlan>>,
    /// The error that the client has already been told.
    pub(crate) error: ErrorCode,
}

impl Default for SharedPartition {
    fn default() -> Self {
        Self { position: None, plan: None, error: ErrorCode::None }
    }
}

impl ShareSession {
    /// Opens a session, which must then [`reserve`](Self::reserve) its places.
    pub(crate) fn open(count: &Arc<AtomicUsize>, account: &Account, connection: u64, response: u64) -> Self {
        count.fetch_add(1, Relaxed);
        let partitions = BTreeMap::new();
        let count = Arc::clone(count);
        let places = account.charge(0);
        Self { epoch: 1, partitions, response, connection, held: 0, worked_at: None, fetches: 0, count, places }
    }

    /// Whether the member is a worker that may be silent because of a long job.
    pub(crate) fn runs_jobs(&self, now: Instant) -> bool {
        self.held > 0 && self.worked_at.is_some_and(|at| now < at.after(LONGEST_JOB))
    }

    /// Notes that a worker may have forgotten its jobs. The coordinator then sees another connection, and lets the
    /// earlier locks expire although the worker lives.
    pub(crate) const fn disown(&mut self) {
        if self.worked_at.is_some() {
            self.connection = self.connection.wrapping_add(1 << 32);
        }
    }

    /// Makes room for `added` more partitions. The places divide the memory equally, so a large session takes several.
    ///
    /// As in Kafka, clients without a login may take all places, if the operator has set their number.
    pub(crate) fn reserve(&mut self, key: &ShareSessionKey, added: usize, settings: &Settings) -> Result<(), Full> {
        let bytes = SESSION_BYTES + key.0.len() + key.1.len() + (self.partitions.len() + added) * PARTITION_BYTES;
        let before = self.places.amount();
        let all = settings.max_share_sessions;
        let places = bytes.saturating_mul(all).div_ceil(settings.share_session_bytes.max(1));
        let is_exact = settings.is_max_share_sessions_set && matches!(self.places.account().owner(), Owner::Address(_));
        if places > before && !is_exact {
            return self.places.grow(places - before);
        }
        self.places.set(places);
        if places > before && self.places.account().pool().used() > all {
            self.places.set(before);
            return Err(self.places.account().refuse());
        }
        Ok(())
    }

    /// Checks the epoch of a request, and expects the following one next.
    pub(crate) fn advance(&mut self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch != self.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Relaxed);
    }
}

/// The sessions whose connections have ended during a job, each with the name of its user. They keep their places.
#[derive(Debug, Default)]
pub(crate) struct ParkedSessions(Mutex<BTreeMap<(ShareSessionKey, String), ShareSession>>);

impl ParkedSessions {
    /// Keeps `session` if its worker holds jobs.
    pub(crate) fn park(&self, key: ShareSessionKey, user: &Principal, mut session: ShareSession) {
        if session.held > 0 && session.worked_at.is_some() {
            // The call about the end of the connection takes back the records of the current response, and may be late.
            session.response = session.response.saturating_add(1);
            for last in session.partitions.values_mut() {
                *last = SharedPartition::default();
            }
            self.0.lock().insert((key, user.name().to_owned()), session);
        }
    }

    /// Takes out the session that `user` has left.
    pub(crate) fn take(&self, key: &ShareSessionKey, user: &Principal) -> Option<ShareSession> {
        self.0.lock().remove(&(key.clone(), user.name().to_owned()))
    }

    /// Drops the expired sessions, and further ones while more than half of the `places` are in use. So crashed workers
    /// keep nobody out. The oldest sessions of the largest owner go first.
    pub(crate) fn make_room(&self, places: &Pool, now: Instant) {
        let mut parked = self.0.lock();
        parked.retain(|_, session| session.runs_jobs(now));
        while places.used() > places.size() / 2 {
            let first = parked.iter().max_by_key(|(_, it)| (it.places.account().held(), Reverse(it.worked_at)));
            let Some(key) = first.map(|(key, _)| key.clone()) else { return };
            parked.remove(&key);
        }
    }
}
