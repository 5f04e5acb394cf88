//! Decides whether this replica is eligible to lead. It is ineligible if its log is corrupt, its disk is full or hangs,
//! it has just lost its producers, or its broker is about to stop.
//!
//! An ineligible replica still has the records that it acknowledged, so it keeps voting and acknowledging. Raft is told
//! that the replica is ineligible. If the replica leads, it hands over to an in-sync replica.
//!
//! If corrupt records of a leader lie above the high watermark, nothing more can be committed, and the leader resigns
//! after 2 s. That time starts no earlier than the leader's election, because a new leader does not know its high
//! watermark yet. If a recovering replica then prevents an election, the partition waits for an operator.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::Event;
use millrace_types::{Instant, Now};

use crate::integrity::IntegrityTasks;
use crate::leadership::successor;
use crate::space::DiskSpace;
use crate::state::State;

/// The pause between two attempts to hand leadership over.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica with a corrupt log or a full disk waits for another replica to be elected. If the partition still
/// has no leader then, the replica runs for leader itself.
const LAST_RESORT_DELAY: Duration = Duration::from_secs(5);

/// Tracks whether this replica should leave leadership to other replicas, and since when.
#[derive(Debug, Default)]
pub(crate) struct Eligibility {
    /// Whether Raft has been told that this replica is ineligible to lead.
    is_ineligible: bool,
    /// Whether another replica should lead since this one is impaired: its log is corrupt, or its disk is full.
    yields: bool,
    /// Whether another replica should lead since the broker is about to stop.
    leaves: bool,
    /// Whether a part of the process hangs, as the host reports.
    process_hangs: bool,
    /// Whether the topic may have used up its part of the disk. Only then does each step look that up.
    lacks_room: bool,
    /// Whether producers that the log has lost may still retry a batch.
    awaits_retries: bool,
    /// Set while this replica has a corrupt log or a full disk, and no other replica leads.
    ///
    /// The `bool` is true if this replica leads, and false if nobody does. The `Instant` is when that situation began.
    alone_since: Option<(bool, Instant)>,
    /// When this leader next tries to transfer leadership, if it should no longer lead.
    hand_over_at: Option<Instant>,
}

/// The actions that the replica must take to leave leadership to another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct YieldActions {
    /// The new value of the ineligible flag to report to Raft, or `None` if the flag is unchanged.
    pub(crate) ineligible: Option<bool>,
    /// Whether leadership is to be handed over.
    pub(crate) hands_over: bool,
}

impl Eligibility {
    /// The host reports whether a part of the process hangs.
    pub(crate) const fn process_hangs(&mut self, hangs: bool) {
        self.process_hangs = hangs;
    }

    pub(crate) const fn disk_full(&mut self) {
        self.lacks_room = true;
    }

    /// Forgets all but the host's reports, since the consensus begins anew.
    pub(crate) fn reopened(&mut self) {
        *self = Self { leaves: self.leaves, process_hangs: self.process_hangs, ..Self::default() };
    }

    /// The broker is about to stop.
    pub(crate) const fn leave(&mut self) {
        self.leaves = true;
    }

    /// Whether the handover before a shutdown is finished: the replica was asked to leave, and either does not lead or
    /// has no successor.
    pub(crate) fn has_left(&self, state: &State) -> bool {
        self.leaves && (!state.is_elected() || successor(state).is_none())
    }

    /// The time at which the next timer is needed.
    pub(crate) fn deadline(&self, state: &State) -> Instant {
        let retried = if self.awaits_retries { retries_end(state).unwrap_or(Instant::NEVER) } else { Instant::NEVER };
        let last_resort = match self.alone_since {
            Some((false, since)) if self.yields => since.after(LAST_RESORT_DELAY),
            _ => Instant::NEVER,
        };
        self.hand_over_at.unwrap_or(Instant::NEVER).min(last_resort).min(retried)
    }

    /// Decides whether another replica should lead.
    ///
    /// - An impaired leader (corrupt log or full disk) hands over. An impaired follower starts no election until it is
    ///   healthy again, or until the partition has had no leader for `LAST_RESORT_DELAY`.
    /// - An impaired leader without a successor keeps leading and serves its readable records. It resigns if its
    ///   corrupt records block the high watermark, because followers cannot fetch past them.
    /// - A leader whose process hangs resigns at once. So does one whose disk hangs, if the other disks are sound.
    /// - A replica whose broker is about to stop hands over, and does not lead again.
    ///
    /// The only voter of a partition leads in all these cases.
    pub(crate) fn assess(
        &mut self,
        now: Now,
        state: &State,
        integrity: &IntegrityTasks,
        space: &DiskSpace,
    ) -> YieldActions {
        self.lacks_room = self.lacks_room && space.is_used_up_by(state.partition().topic);
        let is_alone = state.is_alone();
        self.awaits_retries = retries_end(state).is_some_and(|end| now.instant < end);
        let lacks_data = lacks_records(integrity) || self.awaits_retries;
        let is_impaired = (lacks_data || lacks_space(state) || self.lacks_room) && !is_alone;
        let hangs = ((state.log.disk_hangs() && state.raft.has_fitter_majority()) || self.process_hangs) && !is_alone;
        let leads = state.is_elected();
        let is_led = !leads && state.raft.leader().is_some();
        self.alone_since = match self.alone_since {
            _ if !is_impaired || is_led => None,
            Some((led, since)) if led == leads => Some((led, since)),
            _ => Some((leads, now.instant)),
        };
        self.yields = is_impaired
            && self.alone_since.is_none_or(|(led, since)| {
                if led { blocks_commit(now, since, state, integrity) } else { others_may_lead(now.instant, since) }
            });
        let leaves = self.leaves && !is_alone;
        let ineligible = self.yields || hangs || (leaves && !leads);
        let has_changed = std::mem::replace(&mut self.is_ineligible, ineligible) != ineligible;
        YieldActions {
            ineligible: has_changed.then_some(ineligible),
            hands_over: self.hands_over(now, leads && (is_impaired || leaves)),
        }
    }

    /// Whether an ineligible leader should attempt a leadership transfer now.
    fn hands_over(&mut self, now: Now, should_hand_over: bool) -> bool {
        if !should_hand_over {
            self.hand_over_at = None;
            return false;
        }
        let is_due = self.hand_over_at.is_none_or(|at| at <= now.instant);
        if is_due {
            self.hand_over_at = Some(now.instant.after(HANDOVER_INTERVAL));
        }
        is_due
    }

    /// Returns the event that marks a stopping replica as ineligible.
    ///
    /// Without that mark, votes that arrive late could elect the replica, although it no longer serves requests.
    /// Returns `None` if the replica is already ineligible, is the only voter, or leads.
    pub(crate) fn stand_back(&mut self, state: &State) -> Option<Event> {
        if self.is_ineligible || state.is_alone() || state.is_elected() {
            return None;
        }
        self.is_ineligible = true;
        Some(Event::Ineligible(true))
    }
}

/// Whether the log has corrupt records under repair, which this replica could not serve as the leader.
#[mutation(LeadCorrupt => false)]
fn lacks_records(integrity: &IntegrityTasks) -> bool {
    integrity.is_repairing()
}

/// Until when this replica, as the leader, could not recognize a retried batch.
#[mutation(LeadWithoutProducers => None)]
fn retries_end(state: &State) -> Option<Instant> {
    state.log.stored().lost_producers_until()
}

/// Whether the disk is full or descriptors are used up, so that this replica could not accept records as the leader.
#[mutation(LeadFull => false)]
fn lacks_space(state: &State) -> bool {
    state.log.disk_is_full() || state.log.has_shortage()
}

/// Whether the high watermark is stuck at corrupt records of this leader, since followers cannot fetch past them.
#[mutation(LeadUncommittable => false)]
fn blocks_commit(now: Now, leads_since: Instant, state: &State, integrity: &IntegrityTasks) -> bool {
    integrity.blocks_commit(now.instant, leads_since, state.high_watermark())
}

/// Whether a replica with a corrupt log or a full disk should still wait for another replica to be elected. After
/// `LAST_RESORT_DELAY` without a leader, it runs for leader itself.
#[mutation(NeverLeadCorrupt => true)]
fn others_may_lead(now: Instant, leaderless_since: Instant) -> bool {
    now < leaderless_since.after(LAST_RESORT_DELAY)
}
