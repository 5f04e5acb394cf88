//! Ends the leadership of a replica whose broker is drained because it is degraded (rule V6).
//!
//! A handover needs a successor that has caught up. If the drained leader's disk or links are at fault and its records
//! stay uncommitted for 3 s, no successor can catch up. The leader then resigns without a handover, provided that the
//! other voters can elect a leader.
//!
//! No leader hands over to a follower that cannot reach a majority of the voters, since that follower would lose the
//! election.
//!
//! A cut link needs special care in a *pair*, a partition with two replicas and a witness. The broker with the higher
//! id usually takes the blame (V5), so the other one should lead. But a replica behind a cut link gets no records, and
//! the witness denies it the vote as soon as the leader has reported later offsets to the witness. So when a leader
//! loses contact with the other replica, and that replica's broker has the lower id, the leader sends the witness no
//! offsets until that replica has been silent for the session timeout plus `PARTNER_WAIT`:
//!
//! - If a third broker still reaches the other replica's broker, the link is cut, and the leader resigns.
//! - If the third broker has lost contact too, the other broker is down, and the leader goes on. Brokers report a
//!   closed session to their peers at once, so a crash delays the leader by only a few milliseconds.
//! - If the leader's broker is drained for its disk or links, the leader resigns without waiting.
//!
//! A restart can reverse which broker of a pair should lead. While broker A is down, broker B takes over, and soon has
//! the only complete copy. If A then starts while its link to B is cut, A cannot catch up and lead, whatever its id. So
//! a broker that leads nothing takes the blame for a link that has not worked since its start. B waits 6 s for that
//! verdict before it would blame itself. A is then drained and campaigns last, so that B also leads new partitions.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::{Leader, Resignation};
use crate::counters::ResignReason;
use crate::state::State;

/// A new leader keeps its place for this long. It may have been chosen to complete a change of the members.
const MIN_TERM: Duration = Duration::from_secs(2);
/// The time for a handover, and for a commit.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a leader waits to learn whether its partner is dead or cut off, and the range of its pauses.
const PARTNER_WAIT: Duration = Duration::from_millis(1_500);
const MIN_POLL: Duration = Duration::from_millis(2);
const MAX_POLL: Duration = Duration::from_millis(100);

/// The attempts of a drained leader to give way.
#[derive(Debug, Clone, Copy)]
pub(super) struct GivingWay {
    hand_over_at: Instant,
    /// An earlier log end offset that is not committed yet, and when it is overdue.
    uncommitted: Option<(Offset, Instant)>,
    pub(super) deadline: Instant,
}

impl Leader {
    /// Begins a handover if one is due. Returns a resignation if the leader cannot even commit.
    #[mutation(LeadDegraded => None)]
    pub(super) fn give_way(&mut self, now: Instant, state: &State) -> Option<Resignation> {
        let earlier = self.giving_way.take();
        if !state.is_drained(state.key()) {
            return None;
        }
        let timeout = TIMEOUT + 4 * state.usual_flush();
        let mut hand_over_at = earlier.map_or_else(|| self.since.after(MIN_TERM), |it| it.hand_over_at);
        if hand_over_at <= now
            && let Some(to) = self.successors(state).first()
            && self.transfer_until(now.after(timeout), *to, state)
        {
            // A handover stops the appends, so one that keeps failing must leave most of the time to them.
            hand_over_at = now.after(4 * timeout);
        }
        let awaited = earlier.and_then(|it| it.uncommitted).into_iter().chain([(state.log.end(), now.after(timeout))]);
        let uncommitted = awaited.into_iter().find(|(end, _)| self.commit < Some(*end));
        let overdue_at = uncommitted.map_or(Instant::NEVER, |(_, at)| at);
        let deadline = [hand_over_at, overdue_at].into_iter().filter(|at| *at > now).min().unwrap_or(Instant::NEVER);
        self.giving_way = Some(GivingWay { hand_over_at, uncommitted, deadline });
        (overdue_at <= now && state.is_slow(state.key()) && self.others_can_elect(state))
            .then_some(Resignation { why: ResignReason::NoCommit, successor: None })
    }

    /// Holds the witness back after the other replica of a pair is lost. If only their link is cut, this leader
    /// must resign while that replica can still be elected. Each of the two would otherwise keep its partitions.
    #[mutation(SplitPair => None)]
    pub(super) fn give_way_to_partner(&mut self, now: Instant, state: &State) -> Option<Resignation> {
        let was_waiting = self.awaits_partner.take().is_some();
        let partner = state.lost_partner()?;
        let resignation = Resignation { why: ResignReason::HandedOver, successor: Some(partner) };
        // Its bad links end sessions in many ways, and this is the last moment at which the partner can be elected.
        if state.is_slow(state.key()) && self.in_sync.is_full(partner) {
            return Some(resignation);
        }
        let silence = now.since(state.sessions.silent_since(partner)?);
        let timeout = state.settings().session_timeout;
        if !(was_waiting || self.in_sync.is_full(partner)) || silence >= timeout + PARTNER_WAIT {
            return None;
        }
        self.awaits_partner = state.runs(partner).is_none().then(|| now.after((silence / 8).clamp(MIN_POLL, MAX_POLL)));
        state.runs(partner)?.then_some(resignation)
    }

    #[mutation(LeadWithoutCommit => false)]
    fn others_can_elect(&self, state: &State) -> bool {
        let is_able = |key: &_| self.progress.get(key).is_none_or(|one| !one.is_recovering() && !one.is_ineligible());
        state.other_voters().filter(is_able).count() >= state.configuration().majority()
    }
}
