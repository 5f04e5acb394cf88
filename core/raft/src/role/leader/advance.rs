//! The leader's work after each event, and its next timeout.

use millrace_types::Instant;

use super::{Leader, Resignation};
use crate::counters::ResignReason;
use crate::effect::Effect;
use crate::state::State;

impl Leader {
    /// Does the leader's work that is due. Returns a resignation if the leader cannot continue.
    pub(crate) fn advance(&mut self, now: Instant, state: &mut State, out: &mut Vec<Effect>) -> Option<Resignation> {
        self.establish_configuration(state);
        if self.quorum_deadline(state) <= now {
            return Some(Resignation { why: ResignReason::NoMajority, successor: None });
        }
        if let Some(resignation) = self.give_way_to_partner(now, state) {
            return Some(resignation);
        }
        self.time_followers(now, state);
        self.pause_for_newcomers(now, state);
        self.update_commit(state);
        self.confirm_after_absence(now, state);
        if self.cannot_commit(state) {
            return Some(Resignation { why: ResignReason::TooManyRecover, successor: None });
        }
        let has_changed = self.update_in_sync(now, state);
        self.update_high_watermark(state);
        // A replica that has just left may join again, and so let the high watermark advance further.
        if has_changed {
            self.update_in_sync(now, state);
            self.update_high_watermark(state);
        }
        self.news.update(now, state.log.high_watermark(), state.settings().watermark_delay);
        self.follow_deletions(state, out);
        self.note_settled_deletions(state);
        self.awaited.update(now, state);
        self.serve(state, out);
        self.announce(now, state, out);
        self.ask_for_confirmation(state, out);
        self.probe(now, state, out);
        self.give_way(now, state).or_else(|| self.complete_transfer(now, state, out))
    }

    /// The leader's next timeout.
    pub(crate) fn deadline(&self, state: &State) -> Instant {
        let deadlines = [
            self.quorum_deadline(state),
            self.in_sync_deadline(state),
            self.announce_at,
            self.awaited.deadline(state),
            self.probes.deadline(),
            self.news.deadline(),
            self.pauses.deadline(),
            self.awaits_partner.unwrap_or(Instant::NEVER),
            self.transfer.map_or(Instant::NEVER, |transfer| transfer.until),
            self.giving_way.map_or(Instant::NEVER, |giving_way| giving_way.deadline),
        ];
        deadlines.into_iter().fold(Instant::NEVER, Instant::min)
    }
}
