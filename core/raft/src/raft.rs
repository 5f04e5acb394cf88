//! The Raft state machine: dispatches each event to its handler and returns effects.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch, Offset};

use crate::counters::ResignReason;
use crate::effect::{Effect, Record};
use crate::event::Event;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::role::{Leader, Resignation, Role, RoleKind};
use crate::settings::Settings;
use crate::state::{Continuation, Restored, State};

/// The Raft state machine of one replica of a partition.
#[derive(Debug, Clone)]
pub struct Raft {
    pub(crate) state: State,
    pub(crate) role: Role,
    published: Published,
    /// The next timeout, as of the last event.
    pub(crate) deadline: Instant,
}

/// The state that was last reported to the host.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Published {
    high_watermark: Offset,
    leadership: (LeaderEpoch, Option<ReplicaKey>, RoleKind),
    in_sync: Vec<ReplicaKey>,
}

impl Raft {
    /// Creates the Raft state machine of replica `me`. `seed` is only used to randomize delays.
    #[must_use]
    pub fn new(me: ReplicaInstance, restored: Restored, settings: Settings, seed: u64) -> Self {
        Self::of(State::restored(me, restored, settings, seed))
    }

    /// Creates the successor of this state machine, after the same process has recovered the log again (rule R28). It
    /// keeps the sessions and the counters, and its epoch is not lower.
    ///
    /// With `has_lost`, the log may lack acknowledged records. No new incarnation tells the leader to forget those
    /// acknowledgements, so the replica ends that leader's epoch.
    #[must_use]
    pub fn reopened(&self, restored: Restored, settings: Settings, seed: u64, has_lost: bool) -> Self {
        let mut state = State::restored(self.me(), restored, settings, seed);
        state.succeed(&self.state, has_lost);
        Self::of(state)
    }

    fn of(state: State) -> Self {
        let role = Role::default();
        let leadership = (state.epoch(), None, role.kind());
        let published = Published { high_watermark: state.log.high_watermark(), leadership, in_sync: Vec::new() };
        Self { state, role, published, deadline: Instant::NEVER }
    }

    /// Takes one event at the time `now` and pushes the effects that follow onto `out`.
    ///
    /// An event that violates an [`Invariant`](crate::Invariant) has no effect, except that a leader resigns. All later
    /// events are ignored ([`Raft::violation`]).
    ///
    /// # Panics
    /// In debug builds, when the state breaks another invariant of [`Raft::check`].
    pub fn step(&mut self, now: Instant, event: Event, out: &mut Vec<Effect>) {
        if self.violation().is_some() {
            return;
        }
        let before = self.state.log_state();
        let first_effect = out.len();
        self.dispatch(now, event, out);
        if self.state.require(self.state.log_state().check(&before)) {
            self.assert_invariants();
        } else {
            out.truncate(first_effect);
            self.resign(now, ResignReason::Disk, None, out);
            self.deadline = Instant::NEVER;
        }
    }

    fn dispatch(&mut self, now: Instant, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Start => self.state.start(out),
            Event::Receive(envelope) => self.receive(now, envelope, out),
            Event::WriteDone { token } => self.writes_durable(now, token, out),
            Event::Appended { end } => self.appended(end, out),
            Event::AppendedLittle { end } => self.appended_little(end, out),
            Event::AppendRefused => self.append_refused(out),
            // Nothing but the stream depends on it, and it follows each append.
            Event::Served { to, offsets, bytes } => return self.served(to, offsets, bytes, out),
            Event::Flushed { upto } => self.state.log.flushed(upto),
            Event::TruncationDone { end } => self.state.log.truncated(end),
            Event::LogStart { start } => self.state.log.start_durable(start),
            Event::Compacted(compacted) => self.state.copying.set_own(compacted),
            Event::Prefix(prefix) => self.state.copying.set_prefix(prefix),
            Event::Tiers(tiers) => self.state.log.set_tiers(tiers),
            Event::Corrupt(is_corrupt) => self.state.copying.set_corrupt(is_corrupt),
            Event::SessionUp(replica) => self.session_up(replica, out),
            Event::SessionDown { broker, last_frame } => self.session_down(now, broker, last_frame),
            Event::Timer => {}
            Event::HoldCampaign(holds) => {
                if let Role::Unattached(unattached) = &mut self.role {
                    unattached.hold(holds, now);
                }
            }
            Event::Refetch => self.refetch(),
            Event::Probe => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.want_probe();
                }
            }
            Event::Hint { leader, epoch } => self.hint(leader, epoch, out),
            Event::EpochUsed(epoch) => self.pass_epoch(epoch, out),
            Event::Transfer { to } => self.transfer(now, to, out),
            Event::Change(change) => self.change_members(change, out),
            Event::Cut => self.cut(out),
            Event::Force(configuration) => self.force(configuration, out),
            Event::Configure(settings) => self.state.configure(settings),
            Event::Ineligible(is_ineligible) => {
                self.state.set_ineligible(is_ineligible);
                // A follower fetches again now, because the fetch request tells the leader whether it is ineligible.
                self.refetch();
            }
            Event::Poisoned => self.state.poison(),
            Event::Resign => self.resign(now, ResignReason::Stopped, None, out),
        }
        if self.violation().is_none() {
            self.advance(now, out);
            self.deadline = self.next_timeout();
        }
    }

    /// Runs the actions that were waiting for the WAL writes up to `token`. These writes have just become durable.
    fn writes_durable(&mut self, now: Instant, token: u64, out: &mut Vec<Effect>) {
        for next in self.state.writes.done(token) {
            match next {
                Continuation::Start => self.state.started(),
                Continuation::Send { to, message } => self.state.send(to, *message, out),
                Continuation::SelfVote(epoch) => self.on_own_vote_durable(now, epoch, out),
                Continuation::EpochMarkers(epoch) => self.state.log.epochs_durable(epoch),
                Continuation::Configure(configuration) => self.configured(configuration, out),
                Continuation::Truncate => self.state.truncation_written(out),
                Continuation::Volatile(is_volatile) => self.state.log.volatile_written(is_volatile),
                Continuation::WitnessEnd(end) => self.state.log.flushed(end),
            }
        }
    }

    fn served(&mut self, to: ReplicaKey, offsets: Range<Offset>, bytes: usize, out: &mut Vec<Effect>) {
        if let Role::Leader(leader) = &mut self.role
            && self.state.takes_part()
        {
            leader.served(to, offsets, bytes, &self.state, out);
        }
    }

    /// The leader's state, if this replica leads and takes part in the consensus.
    pub(crate) fn acting_leader(&self) -> Option<&Leader> {
        if self.state.takes_part() { self.role.as_leader() } else { None }
    }

    fn refetch(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.refetch();
        }
    }

    fn transfer(&mut self, now: Instant, to: ReplicaKey, out: &mut Vec<Effect>) {
        let has_begun = match &mut self.role {
            Role::Leader(leader) => leader.begin_transfer(now, to, &self.state),
            _ => false,
        };
        if !has_begun {
            out.push(Effect::TransferRefused { to });
        }
    }

    /// Performs any work that has become due, such as timeouts and role changes. Runs after every event.
    fn advance(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.state.may_lead() {
            self.resign(now, ResignReason::Disk, None, out);
        }
        if self.state.takes_part() {
            self.state.follow_flush_mode(out);
            // Repeat after a role change, since the new role may have work to do too. There are 6 roles, and no chain
            // of transitions is longer than that.
            for _ in 0..6 {
                let before = self.role.kind();
                self.advance_role(now, out);
                if self.role.kind() == before {
                    break;
                }
            }
            self.write_recovered(out);
        }
        self.publish(out);
    }

    /// Does the work of the current role that is due, which may end that role.
    pub(crate) fn advance_role(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let state = &mut self.state;
        match &mut self.role {
            Role::Unattached(unattached) => {
                if unattached.run_election_timer(now, state, out) {
                    self.campaign(now, None, out);
                }
            }
            Role::Follower(follower) => follower.fetch_or_acknowledge(state, out),
            Role::Prospective(prospective) => {
                if prospective.is_over(now, state) {
                    if prospective.votes().has_answers() || !state.may_campaign() {
                        state.election.expect_answers();
                    } else {
                        state.election.count_unanswered_round();
                    }
                    self.back_off(now);
                }
            }
            Role::Candidate(candidate) => {
                if candidate.is_over(now, state) {
                    self.back_off(now);
                }
            }
            Role::Leader(leader) => {
                if let Some(Resignation { why, successor }) = leader.advance(now, state, out) {
                    self.resign(now, why, successor, out);
                }
            }
            Role::Resigned(resigned) => {
                if resigned.is_over(now, state) {
                    self.become_unattached(None);
                }
            }
        }
    }

    /// Records in the write-ahead log that this replica no longer lacks acknowledged records. If the replica restarts
    /// before this write is durable, it counts as recovering again and must catch up once more.
    fn write_recovered(&mut self, out: &mut Vec<Effect>) {
        let holds_log = match &self.role {
            Role::Follower(_) => true,
            Role::Leader(_) => self.state.own_match().is_some(),
            Role::Unattached(_) | Role::Prospective(_) | Role::Candidate(_) | Role::Resigned(_) => false,
        };
        if holds_log && self.state.recovery.is_end_unwritten() {
            self.state.recovery.end_written();
            self.state.writes.write(vec![Record::Recovering(false)], out);
        }
    }

    /// Reports changes of the state to the host.
    fn publish(&mut self, out: &mut Vec<Effect>) {
        let epoch = self.state.epoch();
        let leader = self.leader();
        let leadership = (epoch, leader, self.role.kind());
        if std::mem::replace(&mut self.published.leadership, leadership) != leadership {
            out.push(Effect::Leadership { epoch, leader });
        }
        let before = &self.published.in_sync;
        let is_same = |leader: &Leader| leader.in_sync().members().eq(before.iter().copied());
        if !self.role.as_leader().map_or(before.is_empty(), is_same) {
            let in_sync = self.in_sync();
            self.state.counters.in_sync_changed(before, &in_sync);
            out.push(Effect::InSync(in_sync.clone()));
            self.published.in_sync = in_sync;
        }
        let high_watermark = self.state.log.high_watermark();
        if std::mem::replace(&mut self.published.high_watermark, high_watermark) != high_watermark {
            out.push(Effect::HighWatermark(high_watermark));
        }
    }

    /// Asserts the invariants, unless a test has enabled a mutation, which may well violate them.
    #[mutation(_)]
    fn assert_invariants(&self) {
        if cfg!(debug_assertions) {
            let checked = self.check();
            debug_assert!(checked.is_ok(), "{checked:?}: {self:?}");
        }
    }
}
