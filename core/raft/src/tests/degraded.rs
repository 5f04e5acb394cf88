//! Tests three replicas with slow disks or links, while the leader appends a record in each step of 10 ms.

use std::sync::Arc;
use std::time::Duration;

use millrace_support::Scheduler;
use millrace_types::{BrokerId, Offset};

use super::compaction::{NOW, instance};
use crate::mutation::{Mutation, assert_noticed};
use crate::{
    BrokerSpeed, Conditions, Configuration, Effect, Envelope, Event, FetchBody, Message, Raft, Restored, RoleKind,
    Settings, Span, Voter, VoterRole,
};

/// The replicas 0, 1 and 2. All times are milliseconds.
#[derive(Default)]
struct Trio {
    rafts: Vec<Raft>,
    flush: [u64; 3],
    round_trip: u64,
    dead: Option<usize>,
    /// The replica that stands still. Its events wait.
    stalled: Option<usize>,
    /// The replica whose messages with records are lost.
    black_hole: Option<usize>,
    now: u64,
    events: Scheduler<(usize, Event)>,
}

fn id(at: usize) -> i32 {
    i32::try_from(at).unwrap()
}

impl Trio {
    fn new(min_in_sync: usize) -> Self {
        Self::with_third(min_in_sync, VoterRole::Data)
    }

    fn unstarted(min_in_sync: usize, third: VoterRole) -> Self {
        let roles = [VoterRole::Data, VoterRole::Data, third];
        let voters = (0..).zip(roles).map(|(id, role)| Voter { key: instance(id).key, role }).collect();
        let found = Restored { configuration: Configuration::first(voters), ..Restored::default() };
        let settings = Settings { min_in_sync, ..Settings::default() };
        let found = |at: usize| Restored { witness: roles[at] == VoterRole::Witness, ..found.clone() };
        let rafts = (0..3).map(|at| Raft::new(instance(id(at)), found(at), settings, at as u64)).collect();
        Self { rafts, ..Self::default() }
    }

    fn with_third(min_in_sync: usize, third: VoterRole) -> Self {
        let mut trio = Self::unstarted(min_in_sync, third);
        for at in 0..3 {
            trio.step(at, Event::Start);
            [1, 2].into_iter().for_each(|by| trio.step(at, Event::SessionUp(instance(id((at + by) % 3)))));
        }
        trio.measure(None);
        trio.run(3_000);
        assert_eq!(trio.leader(), Some(0));
        trio
    }

    fn measure(&mut self, drained: Option<i32>) {
        let trip = Duration::from_millis(self.round_trip);
        let speed = |flush| BrokerSpeed { distance: trip, round_trip: trip, flush: Duration::from_millis(flush) };
        let speeds = (0..).map(BrokerId).zip(self.flush.map(speed)).collect();
        let drained = drained.map(BrokerId);
        let is_drained_slow = drained.is_some();
        let conditions = Arc::new(Conditions { speeds, drained, is_drained_slow, ..Conditions::default() });
        let now = NOW.after(Duration::from_millis(self.now));
        self.rafts.iter_mut().for_each(|raft| raft.set_conditions(now, Arc::clone(&conditions)));
    }

    fn kill(&mut self, dead: usize) {
        self.dead = Some(dead);
        (0..3).for_each(|at| self.step(at, Event::SessionDown { broker: BrokerId(id(dead)), last_frame: NOW }));
    }

    fn after(&mut self, delay: u64, at: usize, event: Event) {
        self.events.push(self.now + delay, (at, event));
    }

    fn step(&mut self, at: usize, event: Event) {
        let mut effects = Vec::new();
        if self.dead != Some(at) {
            self.rafts[at].step(NOW.after(Duration::from_millis(self.now)), event, &mut effects);
        }
        let send = |trio: &mut Self, to: crate::ReplicaKey, message| {
            if !trio.rafts[at].is_reachable(to) {
                return;
            }
            let event = Event::Receive(Envelope { from: instance(id(at)), to, message });
            trio.after(trio.round_trip / 2, to.broker.0.try_into().unwrap(), event);
        };
        for effect in effects {
            match effect {
                Effect::Write { token, .. } => self.after(self.flush[at], at, Event::WriteDone { token }),
                Effect::Append { upto, .. } => self.append(at, upto),
                Effect::Send { to, message } => send(self, to, message),
                Effect::Serve { to, mut response } if self.black_hole != Some(at) => {
                    let FetchBody::Records { upto, spans, epoch_markers } = &mut response.body else { panic!() };
                    let offsets = response.position.offset..epoch_markers.first().map_or(*upto, |first| first.start);
                    let span = Span { base: offsets.start, end: offsets.end, epoch: response.position.epoch };
                    spans.extend((!offsets.is_empty()).then_some(span));
                    response.limit(offsets.end);
                    send(self, to, Message::FetchResponse(response));
                    self.step(at, Event::Served { to, offsets, bytes: 100 });
                }
                _ => {}
            }
        }
    }

    fn append(&mut self, at: usize, end: Offset) {
        self.step(at, Event::Appended { end });
        self.after(self.flush[at], at, Event::Flushed { upto: end });
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.now += 10;
            let stalled = self.stalled;
            for at in (0..3).filter(|at| stalled != Some(*at)) {
                if self.rafts[at].deadline() <= NOW.after(Duration::from_millis(self.now)) {
                    self.step(at, Event::Timer);
                }
                if self.rafts[at].admission().is_ok() {
                    self.append(at, self.rafts[at].log_end() + 1);
                }
            }
            while let Some((_, (at, event))) = self.events.pop_until(self.now) {
                if stalled == Some(at) { self.after(10, at, event) } else { self.step(at, event) }
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        (0..3).find(|at| self.dead != Some(*at) && self.rafts[*at].role() == RoleKind::Leader)
    }

    fn in_sync(&self) -> usize {
        self.rafts[self.leader().unwrap()].in_sync().len()
    }

    fn unacknowledged(&self) -> Offset {
        let leader = &self.rafts[self.leader().unwrap()];
        leader.log_end() - leader.high_watermark()
    }
}

#[test]
fn a_failover_takes_one_election_at_any_speed() {
    for (round_trip, flush) in [(160, 0), (400, 0), (0, 2_000), (300, 700)] {
        let mut trio = Trio { round_trip, flush: [flush; 3], ..Trio::new(2) };
        trio.measure(None);
        trio.kill(0);
        trio.run(2 * round_trip + 2 * flush + 40);
        assert_eq!((trio.leader(), trio.rafts[1].epoch()), (Some(1), 2), "{round_trip} {flush}");
        for _ in 0..100 {
            trio.run(200);
            assert_eq!((trio.in_sync(), trio.rafts[1].epoch()), (2, 2), "{round_trip} {flush}");
        }
    }
}

#[test]
fn disks_that_turn_slow_during_a_failover_cost_one_more_epoch() {
    let mut trio = Trio { flush: [2_000; 3], ..Trio::new(2) };
    trio.kill(0);
    trio.run(1_500);
    trio.measure(None);
    trio.run(7_200);
    assert_eq!(trio.leader().map(|at| trio.rafts[at].epoch()), Some(3));
}

#[test]
fn a_wait_for_hanging_disks_ends_with_the_hang() {
    let mut trio = Trio { flush: [30_000; 3], ..Trio::new(2) };
    trio.measure(None);
    trio.step(1, Event::Ineligible(true));
    trio.kill(0);
    trio.flush = [0; 3];
    trio.measure(None);
    trio.run(200);
    assert_eq!(trio.leader(), Some(2));
}

#[test]
fn a_candidate_waits_for_its_own_vote_even_if_the_disks_seem_to_recover() {
    let mut trio = Trio { flush: [30_000; 3], ..Trio::new(2) };
    trio.measure(None);
    trio.step(2, Event::Ineligible(true));
    trio.kill(0);
    trio.run(200);
    trio.flush = [0; 3];
    trio.measure(None);
    for _ in 0..20 {
        assert_eq!((trio.rafts[1].role(), trio.rafts[1].epoch()), (RoleKind::Candidate, 2));
        trio.run(100);
    }
}

#[test]
fn only_sound_disks_are_fitter() {
    for (flush, is_fitter) in [([4_000, 5, 5], true), ([4_000, 5, 2_000], false), ([4_000; 3], false)] {
        let mut trio = Trio { flush, ..Trio::new(2) };
        trio.measure(None);
        assert_eq!(trio.rafts[0].has_fitter_majority(), is_fitter, "{flush:?}");
    }
}

#[test]
fn a_straggler_leaves_until_it_keeps_pace() {
    let mut trio = Trio::new(2);
    for probation in [5_000, 10_000] {
        trio.flush[2] = 400;
        trio.run(2_000);
        for _ in 0..1_000 {
            trio.run(10);
            assert_eq!((trio.in_sync(), trio.unacknowledged()), (2, 0));
        }
        trio.flush[2] = 0;
        trio.run(probation - 500);
        assert_eq!(trio.in_sync(), 2);
        trio.run(1_000);
        assert_eq!(trio.in_sync(), 3);
    }
}

#[test]
fn a_stalled_follower_leaves_quickly_and_returns_at_once() {
    for (min_in_sync, during) in [(2, 2), (3, 3)] {
        let mut trio = Trio::new(min_in_sync);
        for _ in 0..5 {
            trio.stalled = Some(2);
            trio.run(420);
            assert_eq!((trio.in_sync(), trio.unacknowledged() == 0), (during, during == 2));
            trio.run(1_600);
            trio.stalled = None;
            trio.run(100);
            assert_eq!((trio.leader(), trio.in_sync(), trio.unacknowledged()), (Some(0), 3, 0));
            trio.run(5_000);
        }
    }
}

#[test]
fn a_leader_answers_only_committed_records_after_an_absence() {
    let mut trio = Trio { round_trip: 40, ..Trio::new(2) };
    let is_ahead = |trio: &Trio| trio.rafts[0].answerable() > trio.rafts[0].high_watermark();
    for _ in 0..2 {
        trio.run(100);
        assert!(is_ahead(&trio));
        trio.rafts[0].set_absent_at(NOW.after(Duration::from_millis(trio.now)));
        for _ in 0..300 {
            assert_eq!(trio.rafts[0].answerable(), trio.rafts[0].high_watermark());
            trio.run(10);
        }
    }

    trio.black_hole = Some(0);
    trio.run(5_000);
    assert!(!is_ahead(&trio), "time alone confirms nothing");
    trio.step(0, Event::Resign);
    assert!(!is_ahead(&trio));
}

#[test]
fn an_absence_of_the_leader_excuses_a_lag_once() {
    let mut trio = Trio::new(3);
    trio.stalled = Some(2);
    // The lag reaches its limit of 10 s right after the first absence.
    trio.run(9_900);
    for (millis, in_sync) in [(2_000, 3), (1_500, 2)] {
        trio.rafts[0].set_absent_at(NOW.after(Duration::from_millis(trio.now)));
        trio.run(millis);
        assert_eq!(trio.in_sync(), in_sync);
    }
}

#[test]
fn a_straggler_stays_or_returns_if_it_is_needed() {
    for min_in_sync in [2, 3] {
        let mut trio = Trio { flush: [0, 0, 400], ..Trio::new(min_in_sync) };
        trio.measure(Some(2));
        trio.run(3_000);
        assert_eq!(trio.in_sync(), min_in_sync);
        trio.kill(1);
        trio.run(500);
        assert_eq!(trio.in_sync(), 2);
    }
}

#[test]
fn a_drained_replica_hands_over_and_leads_only_as_a_last_resort() {
    let mut trio = Trio::new(1);
    trio.measure(Some(0));
    trio.run(100);
    assert_eq!(trio.leader(), Some(1));
    trio.step(2, Event::Ineligible(true));
    trio.kill(1);
    trio.run(20_000);
    assert_eq!((trio.leader(), trio.rafts[0].epoch()), (Some(0), 3));
}

#[test]
fn a_drained_leader_that_cannot_commit_resigns() {
    let mut trio = Trio { black_hole: Some(0), ..Trio::new(2) };
    trio.run(1_000);
    trio.measure(Some(0));
    trio.run(3_200);
    assert_eq!((trio.leader(), trio.unacknowledged()), (Some(1), 0));
}

#[test]
fn the_lower_replica_of_a_pair_leads_after_a_cut_and_the_survivor_after_a_death() {
    for (runs, silence) in [(true, 400), (false, 400), (true, 0), (false, 0)] {
        let mut trio = Trio::with_third(1, VoterRole::Witness);
        trio.step(0, Event::Transfer { to: instance(1).key });
        trio.run(1_000);
        let last_frame = NOW.after(Duration::from_millis(trio.now - silence));
        (0..2).for_each(|at| trio.step(at, Event::SessionDown { broker: BrokerId(id(1 - at)), last_frame }));
        trio.run(700);
        let conditions = Conditions { lost: vec![(BrokerId(0), runs)], ..Conditions::default() };
        trio.rafts[1].set_conditions(last_frame, conditions.into());
        trio.run(700);
        assert_eq!((trio.leader(), trio.unacknowledged()), (Some(usize::from(!runs)), 0));
    }
}

#[test]
fn a_drained_leader_of_a_pair_resigns_as_soon_as_it_loses_its_partner() {
    for is_drained in [true, false] {
        let mut trio = Trio::with_third(1, VoterRole::Witness);
        trio.step(0, Event::Transfer { to: instance(1).key });
        trio.run(1_000);
        trio.measure(is_drained.then_some(1));
        assert_eq!(trio.leader(), Some(1));

        let last_frame = NOW.after(Duration::from_millis(trio.now));
        (0..2).for_each(|at| trio.step(at, Event::SessionDown { broker: BrokerId(id(1 - at)), last_frame }));
        assert_eq!(trio.leader(), (!is_drained).then_some(1));
        trio.run(1_400);
        assert_eq!(trio.leader(), Some(usize::from(!is_drained)));
    }
}

#[test]
fn a_new_pair_behind_a_cut_is_led_by_the_end_that_is_not_drained() {
    for (drained, leader) in [(Some(BrokerId(0)), 1_usize), (Some(BrokerId(1)), 0), (None, 0)] {
        let mut trio = Trio::unstarted(1, VoterRole::Witness);
        trio.step(2, Event::Start);
        // The wrong end could be elected first.
        for at in [1 - leader, leader] {
            let conditions = Conditions { lost: vec![(BrokerId(id(1 - at)), true)], drained, ..Conditions::default() };
            trio.step(at, Event::Start);
            trio.rafts[at].set_conditions(NOW, conditions.into());
            trio.step(2, Event::SessionUp(instance(id(at))));
            trio.step(at, Event::SessionUp(instance(2)));
            trio.run(200);
        }
        trio.run(2_000);
        assert_eq!(trio.leader(), Some(leader), "{drained:?}");
    }
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "tests/degraded.rs",
        &[
            (Mutation::FixedTimers, a_failover_takes_one_election_at_any_speed),
            (Mutation::ResignWithoutSuccessor, only_sound_disks_are_fitter),
            (Mutation::KeepStraggler, a_straggler_leaves_until_it_keeps_pace),
            (Mutation::WaitForOverdue, a_stalled_follower_leaves_quickly_and_returns_at_once),
            (Mutation::StallMakesStraggler, a_stalled_follower_leaves_quickly_and_returns_at_once),
            (Mutation::AcknowledgeAfterAbsence, a_leader_answers_only_committed_records_after_an_absence),
            (Mutation::AcknowledgeWhenDeposed, a_leader_answers_only_committed_records_after_an_absence),
            (Mutation::ConfirmDuringElection, a_leader_answers_only_committed_records_after_an_absence),
            (Mutation::BlameFollowerForAbsence, an_absence_of_the_leader_excuses_a_lag_once),
            (Mutation::DropNeededStraggler, a_straggler_stays_or_returns_if_it_is_needed),
            (Mutation::LeadDegraded, a_drained_replica_hands_over_and_leads_only_as_a_last_resort),
            (Mutation::SplitPair, the_lower_replica_of_a_pair_leads_after_a_cut_and_the_survivor_after_a_death),
            (Mutation::LeadWithoutCommit, a_drained_leader_that_cannot_commit_resigns),
        ],
    );
}
