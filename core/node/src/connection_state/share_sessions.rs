//! The share sessions of a connection (KIP-932). A session lists the partitions from which one member of a share group
//! fetches on this broker.
//!
//! As in Kafka, a session ends with its connection. So the connection owns it, and no lock is needed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use millrace_coordinator::{ReadPlan, SharePosition};
use millrace_types::{ErrorCode, TopicPartition};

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
    /// Opens a session, unless the broker's `count` of sessions has reached `max`.
    pub(crate) fn open(count: &Arc<AtomicUsize>, max: usize, response: u64) -> Result<Self, ErrorCode> {
        let counted = count.fetch_update(Relaxed, Relaxed, |open| (open < max).then_some(open + 1));
        counted.map_err(|_| ErrorCode::ShareSessionLimitReached)?;
        Ok(Self { epoch: 1, partitions: BTreeMap::new(), response, fetches: 0, count: Arc::clone(count) })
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
