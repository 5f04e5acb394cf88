//! Tests a replica that is farther away than the others, while a record is appended in each millisecond.

use std::time::Duration;

use millrace_support::Scheduler;
use millrace_types::Offset;

use super::compaction::{NOW, instance};
use crate::mutation::{Mutation, assert_noticed};
use crate::{
    Change, Configuration, Effect, Envelope, Event, FetchBody, Message, Raft, Restored, Settings, Span, Voter,
    VoterRole,
};

/// The replicas 1, which leads, 2 and 3.
struct Load {
    rafts: Vec<Raft>,
    /// The milliseconds that a message to or from replica 3 takes. Other messages take 10.
    far: u64,
    /// The most records in a response.
    most: Offset,
    /// Whether replica 3 flushes.
    flushes: bool,
    promotes: bool,
    now: u64,
    messages: Scheduler<Envelope>,
}

impl Load {
    /// Replica 3 is unreachable for the first second.
    fn new(voters: &[i32], far: u64, most: Offset) -> Self {
        let voters =
            voters.iter().map(|id| Voter { key: instance(*id).key, role: VoterRole::Data }).collect::<Vec<_>>();
        let learners = Vec::from_iter((voters.len() < 3).then(|| instance(3).key));
        let configuration = Configuration { learners, ..Configuration::first(voters) };
        let found = || Restored { configuration: configuration.clone(), ..Restored::default() };
        let rafts = (1..=3).map(|id| Raft::new(instance(id), found(), Settings::default(), 1)).collect();
        let mut load = Self { rafts, far, most, flushes: true, promotes: true, now: 0, messages: Scheduler::default() };
        for id in 1..=3 {
            load.step(id, Event::Start);
        }
        load.connect(2);
        load.run(1_000);
        load.connect(3);
        load
    }

    fn connect(&mut self, id: i32) {
        self.step(1, Event::SessionUp(instance(id)));
        self.step(id, Event::SessionUp(instance(1)));
    }

    fn step(&mut self, id: i32, event: Event) {
        let mut effects = Vec::new();
        let now = NOW.after(Duration::from_millis(self.now));
        self.rafts[id.unsigned_abs() as usize - 1].step(now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Write { token, .. } => self.step(id, Event::WriteDone { token }),
                Effect::Append { upto, .. } => self.append(id, upto),
                Effect::Send { to, message } => self.send(Envelope { from: instance(id), to, message }),
                Effect::Serve { to, mut response } => {
                    let FetchBody::Records { upto, spans, .. } = &mut response.body else { panic!("{response:?}") };
                    let offsets = response.position.offset..(*upto).min(response.position.offset + self.most);
                    spans.push(Span { base: offsets.start, end: offsets.end, epoch: response.epoch });
                    response.limit(offsets.end);
                    self.send(Envelope { from: instance(id), to, message: Message::FetchResponse(response) });
                    self.step(id, Event::Served { to, offsets, bytes: 100 });
                }
                _ => {}
            }
        }
    }

    fn append(&mut self, id: i32, end: Offset) {
        self.step(id, Event::Appended { end });
        if id != 3 || self.flushes {
            self.step(id, Event::Flushed { upto: end });
        }
    }

    fn send(&mut self, envelope: Envelope) {
        let is_far = [envelope.from.key, envelope.to].contains(&instance(3).key);
        if !is_far || self.now >= 1_000 {
            self.messages.push(self.now + if is_far { self.far } else { 10 }, envelope);
        }
    }

    /// Promotes the learner when it can. Returns for how many milliseconds the high watermark has stood still.
    fn run(&mut self, millis: u64) -> u64 {
        let mut stood = 0;
        for _ in 0..millis {
            let before = self.rafts[0].high_watermark();
            self.now += 1;
            self.step(1, Event::Timer);
            if self.rafts[0].admission().is_ok() {
                self.append(1, self.rafts[0].status().position.offset + 1);
            }
            while let Some((_, envelope)) = self.messages.pop_until(self.now) {
                self.step(envelope.to.broker.0, Event::Receive(envelope));
                let key = instance(3).key;
                if self.promotes
                    && self.rafts[0].has_caught_up(key)
                    && self.rafts[0].configuration().learners.contains(&key)
                {
                    self.step(1, Event::Change(Change::AddVoter(Voter { key, role: VoterRole::Data })));
                }
            }
            stood += u64::from(self.rafts[0].high_watermark() == before);
        }
        stood
    }

    fn assert_joins(mut self) {
        self.run(2_000);
        assert_eq!(self.rafts[0].in_sync_full().len(), 3);
        assert_eq!(self.run(1_000), 0, "and nothing waits afterwards");
    }
}

#[test]
fn a_far_replica_joins_under_load() {
    Load::new(&[1, 2, 3], 40, 10_000).assert_joins();
}

#[test]
fn a_far_learner_is_promoted_under_load() {
    Load::new(&[1, 2], 40, 10_000).assert_joins();
}

#[test]
fn a_replica_catches_up_with_more_than_a_response_for_each_round_trip() {
    Load::new(&[1, 2, 3], 10, 5).assert_joins();
}

#[test]
fn a_replica_that_fetches_and_never_flushes_costs_nothing() {
    let mut load = Load::new(&[1, 2, 3], 40, 10_000);
    load.flushes = false;
    assert_eq!(load.run(3_000), 0);
}

#[test]
fn a_learner_that_is_not_promoted_costs_a_tenth_of_the_time() {
    let mut load = Load::new(&[1, 2], 40, 10_000);
    load.promotes = false;
    let stood = load.run(5_000);
    assert!((1..=600).contains(&stood), "{stood}");
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "tests/pace.rs",
        &[
            (Mutation::OutrunNewcomer, a_far_replica_joins_under_load),
            (Mutation::OutrunNewcomer, a_far_learner_is_promoted_under_load),
            (Mutation::FetchBacklog, a_replica_catches_up_with_more_than_a_response_for_each_round_trip),
            (Mutation::PauseForAnyReplica, a_replica_that_fetches_and_never_flushes_costs_nothing),
            (Mutation::PauseWithoutRest, a_learner_that_is_not_promoted_costs_a_tenth_of_the_time),
        ],
    );
}
