//! The members for which compaction keeps tombstones and transaction markers (compaction K9). Without that, a slow copy
//! of the log could be restarted for ever.
//!
//! A member is *copying* if it has fetched below the compared offset, and has not yet reached the high watermark that
//! the leader had at that fetch. No replica then removes a tombstone or marker, even while the member is unreachable.
//! If a member is only reachable and behind, the leader removes none that the member has yet to fetch.
//!
//! A starting replica assumes that some member is copying, and keeps its tombstones until its leader reports otherwise.
//! A new leader that was keeping tombstones assumes that each member is copying until that member fetches.

use litemap::LiteMap;
use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::Leader;
use crate::identity::ReplicaKey;
use crate::message::FetchRequest;
use crate::state::State;

/// How far a member has fetched. Unlike its `Progress`, this outlasts a restart of the member.
#[derive(Debug, Clone, Copy, Default)]
struct Member {
    /// The offset of its last fetch in this epoch.
    offset: Option<Offset>,
    /// The member is copying the log until it has reached this offset.
    copies_to: Offset,
    /// Since when the member has lacked records without getting further.
    stuck_since: Option<Instant>,
    /// Whether that has lasted too long. Nothing is kept for the member then.
    is_given_up: bool,
}

impl Member {
    fn is_copying(&self) -> bool {
        !self.is_given_up && self.offset.unwrap_or(0) < self.copies_to
    }
}

/// The other members that have a log.
#[derive(Debug, Clone, Default)]
pub(super) struct FetchedOffsets(LiteMap<ReplicaKey, Member>);

impl FetchedOffsets {
    /// A replica that was keeping tombstones does not know for whom. So it waits for each member's first fetch.
    pub(super) fn of_new_leader(state: &State) -> Self {
        let unknown =
            |key| Member { copies_to: Offset::MAX, stuck_since: state.sessions.silent_since(key), ..Member::default() };
        let mut members = LiteMap::new();
        if state.copying.keeps_tombstones() {
            for key in others(state) {
                members.insert(key, unknown(key));
            }
        }
        Self(members)
    }

    pub(super) fn fetched(&mut self, key: ReplicaKey, request: &FetchRequest, state: &State) {
        let member = self.0.entry(key).or_default();
        let offset = request.position.offset;
        if member.offset != Some(offset) {
            let copies_to = if member.is_copying() && member.offset.is_some() { member.copies_to } else { 0 };
            *member = Member { offset: Some(offset), copies_to, ..Member::default() };
        }
        let compacted = request.compared.max(state.copying.own().compared);
        if offset < compacted {
            member.copies_to = compacted.max(state.log.high_watermark());
        }
    }

    /// Gives up members that are stuck, and decides whether all replicas keep their tombstones.
    pub(super) fn update(&mut self, now: Instant, state: &mut State) {
        if state.copying.own().compared == 0 {
            return state.copying.keep_tombstones(false);
        }
        self.0.retain(|key, _| others(state).any(|other| other == *key));
        for key in others(state) {
            let member = self.0.entry(key).or_default();
            let is_behind = member.offset < Some(state.log.end());
            member.stuck_since = is_behind.then(|| member.stuck_since.unwrap_or(now));
            member.is_given_up = timeout_ends(member, state) <= now;
        }
        state.copying.keep_tombstones(self.0.values().any(Member::is_copying));
    }

    pub(super) fn deadline(&self, state: &State) -> Instant {
        let awaited = self.0.values().filter(|member| !member.is_given_up && state.copying.own().compared > 0);
        awaited.map(|member| timeout_ends(member, state)).min().unwrap_or(Instant::NEVER)
    }
}

impl Leader {
    /// Returns the offset below which the leader may remove tombstones and transaction markers without forcing a
    /// reachable member to copy the log.
    #[mutation(RemoveAheadOfMembers => Offset::MAX)]
    pub(crate) fn removal_limit(&self, state: &State) -> Offset {
        let member = |key| self.awaited.0.get(&key).copied().unwrap_or_default();
        let reachable = others(state).filter(|key| state.is_reachable(*key)).map(member);
        let fetched = reachable.filter(|member| !member.is_given_up).map(|member| member.offset.unwrap_or(0));
        fetched.min().unwrap_or(Offset::MAX)
    }
}

fn others(state: &State) -> impl Iterator<Item = ReplicaKey> + '_ {
    let members = state.configuration();
    members.members().filter(move |key| *key != state.key() && !members.is_witness(*key))
}

#[mutation(AwaitForEver => Instant::NEVER)]
fn timeout_ends(member: &Member, state: &State) -> Instant {
    member.stuck_since.map_or(Instant::NEVER, |since| since.after(state.settings().copy_timeout))
}
