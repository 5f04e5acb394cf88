//! The state of the work that the log begins by itself: catching up, and maintenance commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::identity::Acceptor;
use millrace_types::{BrokerId, Instant};

/// The state of the log's maintenance commands. Most commands are due once a condition has lasted for some time, so the
/// fields record when each condition began.
#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// Whether a maintenance command waits for its result.
    pub(super) is_submitted: bool,
    /// The brokers with a degraded disk or link.
    pub(super) degraded: Vec<BrokerId>,
    /// No command is submitted before this time, because the last one failed.
    pub(super) paused_until: Option<Instant>,
    /// The time of the next command, if the conditions stay as they are.
    pub(super) due: Option<Instant>,
    /// The time since which all brokers have supported this release's feature level.
    pub(super) upgraded: Option<Instant>,
    /// The desired set of acceptors if it differs from the current set, and the time since which it has been desired.
    pub(super) wanted: Option<(Vec<Acceptor>, Instant)>,
    /// Since when a rack has had no reachable data broker.
    pub(super) rack_missing: Option<Instant>,
    /// The unreachable acceptors, each with the time since which it has been unreachable.
    pub(super) unreachable: BTreeMap<BrokerId, Instant>,
    /// The brokers that have an id but have not registered yet, each with the time when it was first seen.
    pub(super) admitted: BTreeMap<BrokerId, Instant>,
    /// When each internal topic was last to be raised.
    pub(super) raised: BTreeMap<String, Instant>,
    /// When witnesses were last to be added.
    pub(super) witnessed: Option<Instant>,
    /// The epoch and the reachable brokers of the last search for missing witnesses.
    pub(super) searched: Option<(u64, BTreeSet<BrokerId>)>,
    /// Whether that search has found a witness to add.
    pub(super) lacks_witness: bool,
}

/// Tracks this broker's fetch of missing metadata, and the snapshot that it serves to other brokers.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The broker to which the pending fetch was sent, and the deadline of that fetch.
    pub(super) asked: Option<(BrokerId, Instant)>,
    /// The epoch of a snapshot that is being fetched, and the bytes received so far.
    pub(super) assembly: Option<(u64, Vec<u8>)>,
    /// The epoch and the bytes of the snapshot that others fetch in parts.
    pub(super) served: Option<(u64, Arc<[u8]>)>,
}

impl CatchUp {
    pub(super) const fn is_in_progress(&self) -> bool {
        self.asked.is_some()
    }
}
