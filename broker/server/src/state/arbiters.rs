//! The arbiters as other threads see them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::inbox::Inbox;
use crate::inbox::placement::Placement;
use crate::peer::handoff::record_threads;
use crate::watchdog::Watchdog;

/// The arbiters as other threads see them.
#[derive(Debug)]
pub struct ArbiterState {
    /// The assignment of actors to arbiters.
    pub placement: Placement,
    /// Tracks whether an arbiter or the disk hangs.
    pub watchdog: Arc<Watchdog>,
    inboxes: Vec<Arc<Inbox>>,
    /// The number of connections per arbiter, which decides where the next one goes.
    loads: Vec<AtomicUsize>,
    counted: Vec<ArbiterStats>,
}

impl ArbiterState {
    pub(super) fn new(arbiters: usize) -> Self {
        let placement = Placement::new(arbiters);
        let count = placement.arbiters();
        Self {
            placement,
            watchdog: Arc::new(Watchdog::new(count + record_threads(count))),
            inboxes: (0..count).map(|_| Inbox::new()).collect(),
            loads: (0..count).map(|_| AtomicUsize::new(0)).collect(),
            counted: (0..count).map(|_| ArbiterStats::default()).collect(),
        }
    }

    /// Returns the inbox of an arbiter; `arbiter` is below `Placement::arbiters`.
    pub fn inbox(&self, arbiter: usize) -> &Arc<Inbox> {
        &self.inboxes[arbiter % self.inboxes.len()]
    }

    /// Returns the arbiter with the fewest connections.
    pub(crate) fn least_loaded(&self) -> usize {
        let loads = self.loads.iter().map(|load| load.load(Ordering::Relaxed)).enumerate();
        loads.min_by_key(|(_, load)| *load).map_or(0, |(arbiter, _)| arbiter)
    }

    /// Returns the number of connections of an arbiter.
    pub fn load(&self, arbiter: usize) -> &AtomicUsize {
        &self.loads[arbiter % self.loads.len()]
    }

    /// Returns the latest statistics of an arbiter.
    pub fn counted(&self, arbiter: usize) -> &ArbiterStats {
        &self.counted[arbiter % self.counted.len()]
    }
}

/// The statistics that an arbiter last published for `/metrics`.
#[derive(Debug, Default)]
pub struct ArbiterStats {
    /// Number of events queued for the arbiter's actors.
    pub events: AtomicUsize,
    /// Number of timers that are set.
    pub timers: AtomicUsize,
    /// Number of requests in flight.
    pub requests: AtomicUsize,
    /// Total bytes of the requests in flight.
    pub request_bytes: AtomicUsize,
    /// Produce requests that wait for their acknowledgement.
    pub produces: AtomicUsize,
    /// Total bytes of the Produce requests that wait for their acknowledgement.
    pub produce_bytes: AtomicUsize,
    /// Number of waiting Fetch requests.
    pub fetches: AtomicUsize,
}
