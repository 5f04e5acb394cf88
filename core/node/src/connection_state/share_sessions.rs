//! The share sessions of a connection (KIP-932). A session lists the partitions from which one member of a share group
//! fetches on this broker.
//!
//! As in Kafka, a session ends with its connection. So the connection owns it, and no lock is needed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use millrace_coordinator::{ReadPlan, SharePosition};
use millrace_pools::{Account, Charge, Full, Owner};
use millrace_types::{ErrorCode, TopicPartition};

use crate::settings::Settings;

/// The memory of a session without its ids, and that of each partition with its watch and its part of a waiting fetch.
const SESSION_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 400;

/// The group id and the member id of a session.
pub(crate) type ShareSessionKey = (Arc<str>, Arc<str>);

/// One share session.
#[derive(Debug)]
pub(crate) struct ShareSession {
    /// The epoch that the next request must carry.
    epoch: i32,
    pub(crate) partitions: BTreeMap<TopicPartition, SharedPartition>,
    /// The number of the next response that has records. It is unique within the connection.
    pub(crate) response: u64,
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
    pub(crate) fn open(count: &Arc<AtomicUsize>, account: &Account, response: u64) -> Self {
        count.fetch_add(1, Relaxed);
        let places = account.charge(0);
        Self { epoch: 1, partitions: BTreeMap::new(), response, fetches: 0, count: Arc::clone(count), places }
    }

    /// Makes room for `added` more partitions. The places divide the memory equally, so a large session takes several.
    ///
    /// As in Kafka, clients without a login may take all places, if the operator has set their number.
    pub(crate) fn reserve(&mut self, key: &ShareSessionKey, added: usize, settings: &Settings) -> Result<(), Full> {
        let bytes = SESSION_BYTES + key.0.len() + key.1.len() + (self.partitions.len() + added) * PARTITION_BYTES;
        let (before, all) = (self.places.amount(), settings.max_share_sessions);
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
