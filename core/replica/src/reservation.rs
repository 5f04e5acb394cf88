//! Makes a replica without a vote wait while its broker's disk has no room for the copy (membership P10).
//!
//! Only such a replica waits. No acknowledgement depends on it, so its partition keeps taking writes. A voter may use
//! the reserve, which exists for the records that producers write.

use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::{Configuration, FetchResponse, ReplicaKey};
use millrace_types::{Doubling, Instant, Now};

use crate::lifecycle::Phase;
use crate::space::DiskSpace;
use crate::state::State;

/// How often a waiting copy checks for room.
const CHECK: Duration = Duration::from_millis(500);

/// The shortest and the longest time after which a waiting copy fetches although it has no room. Only a response tells
/// it that it has got a vote. The time grows, because the records of each such response are dropped.
const PROBE: Doubling = Doubling { first: Duration::from_millis(500), longest: Duration::from_secs(60) };

/// A replica's share of the [`DiskSpace`].
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) space: Arc<DiskSpace>,
    /// Whether `space` lists the replica as a copy.
    is_copy: bool,
    /// Whether the records of the response that is being processed need a claim.
    is_limited: bool,
    /// Whether the copy has paused once so that its size can arrive.
    has_paused: bool,
    wait: Option<Wait>,
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    /// The size of the refused records.
    bytes: u64,
    check_at: Instant,
    probe_at: Instant,
    /// The time between the last refusal and `probe_at`.
    pause: Duration,
}

impl Reservation {
    pub(crate) const fn new(space: Arc<DiskSpace>) -> Self {
        Self { space, is_copy: false, is_limited: false, has_paused: false, wait: None }
    }

    /// Notes the members that a fetch response names. They take effect only after its records are appended, so a
    /// replica that has just got its vote must not refuse these records.
    pub(crate) fn note_response(&mut self, response: &FetchResponse, state: &State) {
        let members = response.configuration.as_ref().unwrap_or_else(|| state.raft.configuration());
        self.is_limited = self.is_copy && may_wait(members, state.raft.me().key);
    }

    /// Whether the replica may append `bytes` of fetched records. If not, it must not fetch until [`Self::check_room`]
    /// returns true.
    pub(crate) fn admits(&mut self, now: Now, bytes: u64, state: &State) -> bool {
        if !self.is_limited {
            return true;
        }
        let partition = state.partition();
        let pauses = self.space.needs_size(partition, bytes) && !std::mem::replace(&mut self.has_paused, true);
        if !pauses && claim(&self.space, bytes, state) {
            self.space.spend(partition, bytes);
            self.wait = None;
            return true;
        }
        let pause = self.wait.map_or(PROBE.first, |wait| PROBE.after(wait.pause));
        let check_at = now.instant.after(CHECK);
        let probe_at = now.instant.after(pause);
        self.wait = Some(Wait { bytes, check_at, probe_at, pause });
        false
    }

    /// Follows the replica's membership, and checks for room if that is due. Returns whether to fetch again.
    pub(crate) fn check_room(&mut self, now: Now, state: &State) -> bool {
        // A copy without a leader cannot advance, so it leaves its claim to others.
        let is_copy = may_wait(state.raft.configuration(), state.raft.me().key)
            && state.raft.leader().is_some()
            && state.lifecycle.phase() == Phase::Running;
        match (std::mem::replace(&mut self.is_copy, is_copy), is_copy) {
            (false, true) => self.space.begin(state.partition()),
            (true, false) => {
                self.space.end(state.partition());
                state.view.set_waits_for_space(false);
            }
            _ => {}
        }
        let Some(wait) = self.wait.as_mut().filter(|wait| !is_copy || wait.check_at <= now.instant) else {
            return false;
        };
        if !is_copy || claim(&self.space, wait.bytes, state) {
            self.wait = None;
            return true;
        }
        wait.check_at = now.instant.after(CHECK);
        // A replica that has been reassigned away learns by a fetch that it is no member, and only then frees its space.
        let probes = wait.probe_at <= now.instant || state.lifecycle.retires();
        if probes {
            wait.probe_at = now.instant.after(wait.pause);
        }
        probes
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.wait.map_or(Instant::NEVER, |wait| wait.check_at)
    }
}

/// Claims the space of a copy that is about to append `bytes`, and publishes whether it must wait.
fn claim(space: &DiskSpace, bytes: u64, state: &State) -> bool {
    let fits = space.claim(state.partition(), state.log.stored().size_bytes(), bytes);
    state.view.set_waits_for_space(!fits);
    fits
}

/// Whether the replica `me` may wait for space. A voter may not, because acknowledgements would wait with it.
#[mutation(VoterKeepsReserve => true)]
fn may_wait(members: &Configuration, me: ReplicaKey) -> bool {
    !members.is_data_voter(me)
}
