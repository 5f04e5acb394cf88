//! Tests a stream on a leader and one follower, whose messages wait on the wire until the test delivers them.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_types::{DirectoryId, Instant, Offset};

use super::compaction::{NOW, instance};
use crate::mutation::{Mutation, assert_noticed};
use crate::{
    Change, Configuration, Denial, Effect, Envelope, Event, FetchBody, Message, Raft, ReplicaInstance, ReplicaKey,
    Restored, Settings, Span, VoteResponse, Voter, VoterRole,
};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
/// With its overhead, a response of one record takes a tenth of the window.
const RECORD: usize = 744;

struct Link {
    rafts: [Raft; 2],
    /// The messages for each replica.
    wires: [VecDeque<Message>; 2],
    now: Instant,
    end: Offset,
    /// The number of records that the leader has sent.
    sent: Offset,
}

impl Link {
    /// Two voters that are in sync, with empty logs.
    fn new() -> Self {
        let voters = [1, 2].map(|id| Voter { key: instance(id).key, role: VoterRole::Data });
        let found = || Restored { configuration: Configuration::first(voters.to_vec()), ..Restored::default() };
        let settings = Settings { stream_window: 10_000, ..Settings::default() };
        let rafts = [1, 2].map(|id| Raft::new(instance(id), found(), settings, 1));
        let mut link = Self { rafts, wires: Default::default(), now: NOW, end: 0, sent: 0 };
        for (at, other) in [(LEADER, 2), (FOLLOWER, 1)] {
            link.step(at, Event::SessionUp(instance(other)));
            link.step(at, Event::Start);
        }
        link.wait(100);
        link.drain();
        assert_eq!(link.rafts[LEADER].in_sync_full().len(), 2);
        link
    }

    fn step(&mut self, at: usize, event: Event) {
        let mut effects = Vec::new();
        self.rafts[at].step(self.now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Write { token, .. } => self.step(at, Event::WriteDone { token }),
                Effect::Append { upto, .. } => self.append(at, upto),
                Effect::Send { message, .. } => self.wires[1 - at].push_back(message),
                Effect::Serve { to, mut response } => {
                    let offsets = response.position.offset..response.position.offset + 1;
                    response.limit(offsets.end);
                    if let FetchBody::Records { spans, .. } = &mut response.body {
                        spans.push(Span { base: offsets.start, end: offsets.end, epoch: response.epoch });
                    }
                    self.sent += 1;
                    self.wires[1 - at].push_back(Message::FetchResponse(response));
                    self.step(at, Event::Served { to, offsets, bytes: RECORD });
                }
                _ => {}
            }
        }
    }

    fn append(&mut self, at: usize, end: Offset) {
        self.step(at, Event::Appended { end });
        self.step(at, Event::Flushed { upto: end });
    }

    fn produce(&mut self, count: Offset) {
        self.end += count;
        self.append(LEADER, self.end);
    }

    fn deliver(&mut self, at: usize) -> bool {
        let Some(message) = self.wires[at].pop_front() else { return false };
        let (from, to) = if at == LEADER { (instance(2), instance(1)) } else { (instance(1), instance(2)) };
        self.step(at, Event::Receive(Envelope { from, to: to.key, message }));
        true
    }

    fn drain(&mut self) {
        let is_quiet = (0..10_000).any(|_| !(self.deliver(FOLLOWER) | self.deliver(LEADER)));
        assert!(is_quiet, "the messages never end");
    }

    fn wait(&mut self, millis: u64) {
        self.now = self.now.after(Duration::from_millis(millis));
        self.step(LEADER, Event::Timer);
    }

    /// Lets the leader find that the follower is silent.
    fn remind(&mut self) {
        self.wait(400);
        self.wait(400);
    }

    /// Delivers all messages. Returns how many records were sent again.
    fn finish(&mut self) -> Offset {
        self.drain();
        assert_eq!(self.rafts.each_ref().map(Raft::high_watermark), [self.end; 2]);
        self.sent - self.end
    }
}

#[test]
fn records_leave_without_a_fetch_and_only_once() {
    let mut link = Link::new();
    (0..5).for_each(|_| link.produce(1));
    assert_eq!(link.wires[FOLLOWER].len(), 5);
    assert_eq!(link.finish(), 0);
}

#[test]
fn a_follower_that_reads_nothing_gets_one_window() {
    let mut link = Link::new();
    link.produce(100);
    assert_eq!((link.sent, link.rafts[LEADER].streamed().next()), (10, Some((instance(2).key, 10_000))));
    link.deliver(FOLLOWER);
    while link.deliver(LEADER) {}
    assert_eq!(link.sent, 11, "the window opens as far as the follower has come");
    assert_eq!((link.finish(), link.rafts[LEADER].streamed().count()), (0, 0));
}

#[test]
fn a_gap_costs_one_new_stream() {
    let mut link = Link::new();
    link.produce(8);
    link.wires[FOLLOWER].remove(2);
    assert_eq!(link.finish(), 6);
}

#[test]
fn a_lost_end_is_found() {
    let mut link = Link::new();
    link.produce(3);
    link.wires[FOLLOWER].pop_back();
    link.drain();
    link.remind();
    assert_eq!(link.finish(), 1);
}

#[test]
fn a_slow_link_gets_nothing_twice() {
    let mut link = Link::new();
    link.produce(8);
    for _ in 0..8 {
        link.remind();
        // Reminders overtake records.
        link.wires[FOLLOWER].make_contiguous().sort_by_key(|message| matches!(message, Message::FetchResponse(_)));
        while matches!(link.wires[FOLLOWER].front(), Some(Message::BeginEpoch(_))) {
            link.deliver(FOLLOWER);
        }
        link.deliver(FOLLOWER);
        while link.deliver(LEADER) {}
    }
    assert_eq!(link.finish(), 0);
}

#[test]
fn a_new_session_begins_a_new_stream_at_once() {
    let mut link = Link::new();
    link.produce(3);
    link.wires[FOLLOWER].clear();
    link.step(FOLLOWER, Event::SessionDown { broker: instance(1).key.broker, last_frame: link.now });
    link.step(FOLLOWER, Event::SessionUp(instance(1)));
    assert_eq!(link.finish(), 3);
}

#[test]
fn a_fetch_is_repeated_if_its_response_meets_the_write_of_a_configuration() {
    let mut link = Link::new();
    link.produce(1);
    link.deliver(FOLLOWER);
    while link.deliver(LEADER) {}
    link.wait(100);
    let mut configuration = link.rafts[LEADER].configuration().clone();
    configuration.id.version += 1;
    let epoch = configuration.id.epoch;
    let configuration = Some(configuration);
    let vote = Err(Denial::Epoch);
    let late = VoteResponse { epoch, asked: epoch, pre: true, vote, recovering: false, leader: None, configuration };
    let late = Envelope { from: instance(1), to: instance(2).key, message: Message::VoteResponse(late) };
    let mut effects = Vec::new();
    link.rafts[FOLLOWER].step(link.now, Event::Receive(late), &mut effects);
    let [Effect::Write { token, .. }] = effects[..] else { panic!("{effects:?}") };
    link.drain();
    assert_eq!(link.rafts[FOLLOWER].high_watermark(), 0, "the response with the high watermark is dropped");
    link.step(FOLLOWER, Event::WriteDone { token });
    assert_eq!(link.finish(), 0);
}

/// Checks that `event` ends the stream of a backlog to the learner on broker 3.
fn ends_the_stream_to_a_learner(event: Event) {
    let mut link = Link::new();
    link.step(LEADER, Event::SessionUp(instance(3)));
    link.step(LEADER, Event::Change(Change::AddLearner(instance(3).key)));
    link.wires[FOLLOWER].retain(|message| matches!(message, Message::FetchResponse(_)));
    link.drain();
    link.produce(3);
    link.deliver(FOLLOWER);
    let Some(Message::Fetch(request)) = link.wires[LEADER].front().cloned() else { panic!("a fetch") };
    link.finish();
    let message = Message::Fetch(request);
    link.step(LEADER, Event::Receive(Envelope { from: instance(3), to: instance(1).key, message }));
    let is_streamed = |link: &Link| link.rafts[LEADER].streamed().any(|(key, _)| key == instance(3).key);
    assert!(is_streamed(&link));
    link.step(LEADER, event);
    assert!(!is_streamed(&link));
}

#[test]
fn the_stream_to_a_removed_replica_ends() {
    ends_the_stream_to_a_learner(Event::Change(Change::RemoveLearner(instance(3).key)));
}

#[test]
fn the_stream_to_a_replaced_disk_ends() {
    let key = ReplicaKey { directory: DirectoryId::from_u128(99), ..instance(3).key };
    ends_the_stream_to_a_learner(Event::SessionUp(ReplicaInstance { key, incarnation: 1 }));
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "tests/streams.rs",
        &[
            (Mutation::AnswerBehindStream, records_leave_without_a_fetch_and_only_once),
            (Mutation::StreamWithoutWindow, a_follower_that_reads_nothing_gets_one_window),
            (Mutation::IgnoreGap, a_gap_costs_one_new_stream),
            (Mutation::RestartForOldStream, a_gap_costs_one_new_stream),
            (Mutation::KeepEndOfStream, a_lost_end_is_found),
            (Mutation::StreamToLostReplica, the_stream_to_a_replaced_disk_ends),
            (Mutation::StreamToLostReplica, the_stream_to_a_removed_replica_ends),
        ],
    );
}
