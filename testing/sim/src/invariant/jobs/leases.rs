//! The locks of workers that are no members, in runs without faults.
//!
//! - `locked`, `hung`: a lease lasts for its time from each renewal, up to the queue's limit, and not much longer.
//! - `counted`: a delivery that no broker has confirmed does not count (queues Q18).

use millrace_coordinator::LeaseCall;

use super::{Breach, Job, JobCase, JobCases};
use crate::ledger::InFlight;
use crate::queue::Micros;

/// The time for which a lock waits for its confirmation.
const UNCONFIRMED: Micros = 5_000_000;

/// The bounds of the end of a lease.
#[derive(Debug, Clone)]
pub struct Lease {
    /// The holder id.
    pub holder: String,
    /// The time at which the broker has sent the confirmation.
    pub confirmed: Micros,
    /// The earliest end. It is 0 once the worker has decided.
    pub earliest: Micros,
    /// The latest end.
    pub latest: Micros,
}

impl Job {
    fn lease_of(&self, holder: &str) -> Option<&Lease> {
        self.past.lease.as_ref().filter(|lease| lease.holder == holder)
    }

    /// The latest end of the job's lock, if that is a lease.
    pub(super) fn lease_end(&self) -> Option<Micros> {
        let holder = self.holder().filter(|holder| LeaseCall::is_holder(holder))?;
        Some(self.lease_of(holder).map_or(self.past.changed_at + UNCONFIRMED, |lease| lease.latest))
    }

    /// Judges the step from `old` to `new` at the time `at`, if it ends a lease.
    pub(super) fn check_lease_end(
        &self,
        old: &InFlight,
        new: &InFlight,
        at: Micros,
        cases: &mut JobCases,
    ) -> Result<(), Breach> {
        let holder = old.holder.as_deref().filter(|holder| LeaseCall::is_holder(holder) && old.holder != new.holder);
        let Some(lease) = holder.map(|holder| self.lease_of(holder)) else { return Ok(()) };
        cases.count(JobCase::Unconfirmed, lease.is_none());
        match lease {
            Some(lease) if at < lease.earliest => Err(("locked", "loses its lease before the end")),
            None if new.holder.is_none() && new.count >= old.count => {
                Err(("counted", "loses a delivery without a run"))
            }
            _ => Ok(()),
        }
    }
}
