//! Orders exchanges of segments with the other changes of a log.
//!
//! An exchange runs on a storage thread, while the log's owner may truncate the log or delete old segments. Both sides
//! hold one lock for such a change. An exchange that began before another change is thrown away.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};
use parking_lot::{Mutex, MutexGuard};

use crate::poison::Poison;
use crate::segment::Home;
use crate::view::PublishedLog;

#[derive(Debug, Default)]
struct Shared {
    /// Held while an exchange is committed, and while the owner removes segments from the log.
    changing: Mutex<()>,
    /// Counts truncations and committed exchanges.
    generation: AtomicU64,
    last_id: AtomicU64,
}

/// The log owner's side of the ordering. Dropping it revokes all permits, since the directory may be reused then.
#[derive(Debug, Default)]
pub(crate) struct ExchangeGate(Arc<Shared>);

impl ExchangeGate {
    /// Returns a permit to replace segments of the log as it is now.
    pub(crate) fn permit(&self, home: &Home, published: &Arc<PublishedLog>, poison: &Poison) -> Permit {
        let (shared, generation) = (self.0.clone(), self.0.generation.load(Ordering::Acquire));
        Permit { shared, generation, home: home.clone(), published: published.clone(), poison: poison.clone() }
    }

    /// Revokes all permits. If an exchange is being committed right now, waits for it.
    pub(crate) fn revoke(&self) {
        let _changing = self.0.changing.lock();
        self.0.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Keeps exchanges from being committed while the guard lives. Returns `None` if one is being committed right now.
    pub(crate) fn try_hold(&self) -> Option<MutexGuard<'_, ()>> {
        self.0.changing.try_lock()
    }
}

impl Drop for ExchangeGate {
    fn drop(&mut self) {
        self.revoke();
    }
}

/// The right to replace segments of a log. It lasts until the log is truncated or another permit is used.
#[derive(Debug, Clone)]
pub(crate) struct Permit {
    shared: Arc<Shared>,
    generation: u64,
    home: Home,
    pub(super) published: Arc<PublishedLog>,
    pub(super) poison: Poison,
}

impl Permit {
    pub(crate) const fn home(&self) -> &Home {
        &self.home
    }

    /// Whether the log has changed since the permit was issued. Using it could then bring removed records back.
    #[mutation(ExchangeTooLate => false)]
    pub(crate) fn is_revoked(&self) -> bool {
        self.shared.generation.load(Ordering::Acquire) != self.generation || self.poison.is_set()
    }

    /// Keeps the permit valid after one exchange was committed with a clone of it.
    pub(crate) const fn renew(&mut self) {
        self.generation += 1;
    }

    pub(super) fn next_id(&self) -> u64 {
        self.shared.last_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn hold(&self) -> MutexGuard<'_, ()> {
        self.shared.changing.lock()
    }

    /// Revokes this permit and all others. The caller has called [`Permit::hold`].
    pub(super) fn spend(&self) {
        self.shared.generation.fetch_add(1, Ordering::AcqRel);
    }
}

/// Whether one filler may span from offset `start` to offset `end`, each given with its leader epoch. A filler has one
/// epoch, and recovery and the scrub compare it with the epochs of the log (compaction K2).
#[mutation(FillerOverEpochs => end.0 - start.0 <= i64::from(i32::MAX))]
pub(super) fn is_one_filler(start: (Offset, LeaderEpoch), end: (Offset, LeaderEpoch)) -> bool {
    start.1 == end.1 && end.0 - start.0 <= i64::from(i32::MAX)
}
