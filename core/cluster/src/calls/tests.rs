//! Tests of routed calls between two brokers: stories, a random walk, and the wire format.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::{
    Assignment, Broker, BrokerRole, CONSUMER_OFFSETS, Change, Entry, Image, LocalState, TRANSACTION_STATE, TopicRecord,
    apply,
};
use millrace_replica::testing::at_ms;
use millrace_replica::{Caller, Core, Leadership, PartitionView, ReplyTo};
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, RecoveryInput, SimDisk};
use millrace_types::{
    BrokerId, DirectoryId, ErrorCode, InheritedTransaction, Instant, LogPlace, Marker, Producer, Random, TopicId,
    TopicPartition, TransactionFlow, TransactionOutcome,
};

use super::codec::Message;
use super::*;
use crate::directory::{Directory, Hint};
use crate::mutation::{Mutation, assert_noticed};

const DATA: TopicPartition = TopicPartition::new(TopicId::from_u128(7), 0);
const STATE: TopicPartition = TopicPartition::new(TopicId::from_u128(8), 0);
const OFFSETS: TopicPartition = TopicPartition::new(TopicId::from_u128(77), 0);
const PRODUCER: Producer = Producer { id: 5, epoch: 2 };
const TIMEOUT_MS: u64 = 10_000;

fn topic(name: &str, id: TopicId) -> Change {
    let partitions = vec![Assignment::new(vec![BrokerId(2)])];
    Change::CreateTopic(TopicRecord { id, name: name.to_owned(), partitions, overrides: BTreeMap::new() })
}

fn marker(topic: &str) -> RoutedCall {
    let outcome = TransactionOutcome::Commit;
    let flow = TransactionFlow::V2;
    let marker = Marker { producer: PRODUCER, outcome, flow, coordinator_epoch: 3, decided_at: Some(9) };
    RoutedCall::WriteMarker { topic: topic.into(), partition: 0, marker, after: None }
}

fn all_calls() -> [RoutedCall; 7] {
    let topic = Arc::<str>::from("t");
    let flow = TransactionFlow::V1;
    [
        marker("t"),
        RoutedCall::Verify {
            transactional_id: "é".into(),
            producer: PRODUCER,
            flow,
            topic: topic.clone(),
            partition: 4,
            inherited: None,
        },
        RoutedCall::FindTransaction { coordinator: 0, producer_id: 5, topic, partition: 4, inherited: None },
        RoutedCall::Share { group: "g".into(), body: Bytes::from_static(b"question") },
        RoutedCall::Import { group: "g".into(), body: Bytes::from_static(b"offsets") },
        RoutedCall::HighWatermark(DATA),
        RoutedCall::ListImports { coordinator: 0, epoch: 8 },
    ]
}

/// One broker's core, with the effects that the test has not handled yet.
struct Side {
    core: Calls,
    directory: Arc<Directory>,
    timer: Instant,
    sent: VecDeque<Bytes>,
    delivered: VecDeque<(u64, RoutedCall)>,
    refreshes: VecDeque<u64>,
    answers: BTreeMap<u64, RoutedAnswer>,
}

impl Side {
    /// Creates broker `me` of a cluster in which broker 2 leads all partitions in epoch 1.
    fn new(me: i32) -> Self {
        let broker = Broker {
            id: BrokerId(2),
            rack: None,
            endpoints: Vec::new(),
            directory: DirectoryId::from_u128(2),
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: 0,
            policy: [].into(),
        };
        let mut changes = vec![Change::Genesis { cluster_id: "test".to_owned(), acceptors: Vec::new(), level: 0 }];
        changes.extend([Change::RegisterBroker(broker), topic("t", DATA.topic), topic(TRANSACTION_STATE, STATE.topic)]);
        changes.push(topic(CONSUMER_OFFSETS, OFFSETS.topic));
        let mut image = Image::new(LocalState { broker: Some(BrokerId(me)), ..LocalState::default() });
        apply(&mut image, &Entry::new(changes)).unwrap();
        let directory = Arc::new(Directory::new(image));
        directory.hints().set_reachable(BrokerId(3 - me), true);
        let core = Calls::new(BrokerId(me), Arc::clone(&directory));
        let side = Self {
            core,
            directory,
            timer: Instant::NEVER,
            sent: VecDeque::new(),
            delivered: VecDeque::new(),
            refreshes: VecDeque::new(),
            answers: BTreeMap::new(),
        };
        [DATA, STATE, OFFSETS].into_iter().for_each(|partition| side.learn_epoch(partition, 1));
        side
    }

    /// Lets this broker know that broker 2 leads `partition` in `epoch`.
    fn learn_epoch(&self, partition: TopicPartition, epoch: i32) {
        let leader = BrokerId(2);
        if self.directory.image().local().broker != Some(leader) {
            self.directory.hints().put(partition, Some(Hint { leader, epoch, in_sync: [leader].into() }));
            return;
        }
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
        let known = RecoveryInput { clean: true, ..RecoveryInput::default() };
        let (log, _) = Log::open(&disk, Path::new("log"), partition, LogConfig::default(), &known, at_ms(0)).unwrap();
        let view = Arc::new(PartitionView::new(partition, log.view()));
        view.set_leadership(Leadership { epoch, leader: Some(leader), is_own: true });
        self.directory.publish(view);
    }

    fn step(&mut self, ms: u64, event: CallsEvent) {
        let mut effects = Vec::new();
        self.core.step(at_ms(ms), event, &mut effects);
        for effect in effects {
            match effect {
                CallsEffect::Send { message, .. } => self.sent.push_back(message.body),
                CallsEffect::Deliver { token, call, .. } => self.delivered.push_back((token, call)),
                CallsEffect::RefreshMetadata { token } => self.refreshes.push_back(token),
                CallsEffect::Answer { to, answer } => assert_eq!(self.answers.insert(to.token, answer), None, "{to:?}"),
                CallsEffect::Timer(at) => self.timer = at,
            }
        }
    }

    fn call(&mut self, ms: u64, token: u64, call: RoutedCall) {
        self.step(ms, CallsEvent::Call { from: ReplyTo { caller: Caller::Metadata, token }, call: Box::new(call) });
    }

    /// Receives the oldest message that `other`, which is broker `from`, has sent.
    fn receive(&mut self, ms: u64, from: i32, other: &mut Self) {
        if let Some(body) = other.sent.pop_front() {
            self.step(ms, CallsEvent::Subsystem { from: BrokerId(from), body });
        }
    }

    fn run_timer(&mut self, ms: u64) {
        if self.timer <= at_ms(ms).instant {
            self.timer = Instant::NEVER;
            self.step(ms, CallsEvent::Timer);
        }
    }
}

#[test]
fn each_kind_of_call_reaches_the_leader_and_brings_its_answer_back() {
    let mut one = Side::new(1);
    let mut two = Side::new(2);
    let answers = [
        RoutedAnswer::Done,
        ErrorCode::ProducerFenced.into(),
        ErrorCode::TransactionalIdNotFound.into(),
        RoutedAnswer::Data(Bytes::from_static(b"result")),
        RoutedAnswer::Data(Bytes::from_static(b"kept")),
        RoutedAnswer::Data(Bytes::from_static(&[0; 8])),
        RoutedAnswer::Data(Bytes::from_static(b"held")),
    ];
    for (number, (call, answer)) in (0..).zip(all_calls().into_iter().zip(answers)) {
        one.call(0, number, call.clone());
        two.receive(0, 1, &mut one);
        let (token, delivered) = two.delivered.pop_front().unwrap();
        assert_eq!(delivered, call);
        two.step(0, CallsEvent::Answer { token, answer: answer.clone() });
        one.receive(0, 2, &mut two);
        assert_eq!(one.answers[&number], answer);
    }
    assert_eq!((one.core.pending(), two.core.pending()), (0, 0));
}

#[test]
fn a_topic_counts_as_deleted_only_after_the_metadata_is_refreshed() {
    let mut one = Side::new(1);
    ["gone", "new", "unsure"].into_iter().zip(0..).for_each(|(name, token)| one.call(0, token, marker(name)));
    assert!(one.answers.is_empty());
    let mut image = Image::clone(&one.directory.image());
    apply(&mut image, &Entry::new(vec![topic("new", TopicId::from_u128(9))])).unwrap();
    one.directory.publish_image(Arc::new(image));
    let no_majority = RoutedAnswer::Failed(ErrorCode::RequestTimedOut);
    for answer in [RoutedAnswer::Done, RoutedAnswer::Done, no_majority.clone()] {
        let token = one.refreshes.pop_front().unwrap();
        one.step(0, CallsEvent::Answer { token, answer });
    }
    let expected = [RoutedAnswer::TopicDeleted, ErrorCode::NotLeaderOrFollower.into(), no_majority];
    assert!(one.answers.values().eq(&expected), "{:?}", one.answers);
}

#[test]
fn a_call_that_was_delayed_across_an_election_is_refused() {
    let mut one = Side::new(1);
    let mut two = Side::new(2);
    one.call(0, 0, marker("t"));
    two.learn_epoch(DATA, 3);
    two.receive(0, 1, &mut one);
    one.receive(0, 2, &mut two);
    assert!(two.delivered.is_empty());
    assert_eq!(one.answers[&0], ErrorCode::NotLeaderOrFollower.into());
}

#[test]
fn a_restarted_caller_gets_no_answer_to_a_call_of_its_previous_process() {
    let mut one = Side::new(1);
    let mut two = Side::new(2);
    one.call(0, 0, marker("t"));
    two.receive(0, 1, &mut one);
    two.step(0, CallsEvent::SessionEnded(BrokerId(1)));
    let mut one = Side::new(1);
    one.call(0, 0, marker("t"));
    let (token, _) = two.delivered.pop_front().unwrap();
    two.step(0, CallsEvent::Answer { token, answer: RoutedAnswer::Done });
    one.receive(0, 2, &mut two);
    assert!(one.answers.is_empty(), "the new marker is not written yet");
}

#[test]
fn calls_beyond_the_bound_fail_at_once_and_the_others_at_their_deadline() {
    let mut one = Side::new(1);
    let bound = MAX_CALLS as u64;
    (0..=bound).for_each(|token| one.call(0, token, marker("t")));
    one.run_timer(TIMEOUT_MS - 1);
    assert!(one.answers.keys().eq(&[bound]));
    one.run_timer(TIMEOUT_MS);
    assert_eq!((one.answers.len(), one.core.pending()), (MAX_CALLS + 1, 0));
    assert!(one.answers.values().all(|answer| *answer == ErrorCode::RequestTimedOut.into()));
}

/// Each call carries its own number as the producer id, and its receiver's answer is a function of that number. So an
/// answer that reaches the wrong caller shows.
#[test]
fn every_call_is_answered_once_and_with_its_own_answer() {
    let answer_to =
        |id: u64| RoutedAnswer::from([ErrorCode::None, ErrorCode::ProducerFenced][usize::from(id % 3 == 1)]);
    let lost = [ErrorCode::NetworkException.into(), ErrorCode::RequestTimedOut.into()];
    for seed in 0..40 {
        let mut random = Random::new(seed);
        let mut one = Side::new(1);
        let mut two = Side::new(2);
        let mut ms = 0;
        let mut calls = 0_u64;
        for _ in 0..400 {
            match random.below(21) {
                0..5 => {
                    let producer_id = calls.cast_signed();
                    let topic = "t".into();
                    one.call(
                        ms,
                        calls,
                        RoutedCall::FindTransaction {
                            coordinator: 0,
                            producer_id,
                            topic,
                            partition: 0,
                            inherited: None,
                        },
                    );
                    calls += 1;
                }
                5..10 => two.receive(ms, 1, &mut one),
                10..14 => one.receive(ms, 2, &mut two),
                14..18 => {
                    let Some((token, RoutedCall::FindTransaction { producer_id, .. })) =
                        two.delivered.remove(random.below(3))
                    else {
                        continue;
                    };
                    two.step(ms, CallsEvent::Answer { token, answer: answer_to(producer_id.cast_unsigned()) });
                }
                18..20 => ms += random.below(3_000) as u64,
                _ => [(&mut one, 2), (&mut two, 1)].into_iter().for_each(|(side, other)| {
                    side.sent.clear();
                    side.step(ms, CallsEvent::SessionEnded(BrokerId(other)));
                }),
            }
            [&mut one, &mut two].into_iter().for_each(|side| side.run_timer(ms));
        }
        [&mut one, &mut two].into_iter().for_each(|side| side.run_timer(ms + TIMEOUT_MS));
        assert_eq!((one.answers.len() as u64, one.core.pending(), two.core.pending()), (calls, 0, 0), "seed {seed}");
        let is_own = |(id, answer): (&u64, &RoutedAnswer)| *answer == answer_to(*id);
        assert!(one.answers.iter().any(is_own), "seed {seed}");
        assert!(one.answers.iter().all(|entry| is_own(entry) || lost.contains(entry.1)), "seed {seed}");
    }
}

#[test]
fn messages_are_read_back_and_truncated_ones_are_refused() {
    let destination = Destination { partition: DATA, leader_epoch: 6 };
    let calls = all_calls().map(|call| Message::Call { token: 1, destination, call });
    let hex: String = calls[0].encode().body.iter().map(|byte| format!("{byte:02x}")).collect();
    let fields = [
        "02 0000000000000001 00000000000000000000000000000007 00000000 00000006",
        "00000001 74 0000000000000005 0002 00000003 07 0000000000000009",
    ];
    assert_eq!(hex, fields.concat().replace(' ', ""), "the layout of docs/peer_protocol.md");
    for message in calls.into_iter().chain([
        Message::Call { token: 1, destination, call: RoutedCall::Fence { coordinator: 0, epoch: 8, is_forced: true } },
        Message::Answer { token: 1, error: ErrorCode::UnknownServerError },
        Message::Data { token: 1, body: Bytes::from_static(b"result") },
    ]) {
        let body = message.encode().body;
        assert!((0..body.len()).all(|length| Message::decode(body.slice(..length)).is_err()), "{message:?}");
        assert_eq!(Message::decode(body).unwrap(), message);
    }
}

#[test]
fn the_fields_about_lost_markers_follow_those_of_earlier_releases() {
    let destination = Destination { partition: DATA, leader_epoch: 6 };
    let first = LogPlace { topic: DATA.topic, epoch: 2, nonce: u32::MAX, offset: 9 };
    for mut call in all_calls() {
        let plain = Message::Call { token: 1, destination, call: call.clone() }.encode().body;
        match &mut call {
            RoutedCall::WriteMarker { after, .. } => *after = Some(first),
            RoutedCall::Verify { inherited, .. } | RoutedCall::FindTransaction { inherited, .. } => {
                *inherited = Some(InheritedTransaction { first, leader_epoch: 6 });
            }
            _ => continue,
        }
        let message = Message::Call { token: 1, destination, call };
        assert!(message.encode().body.starts_with(&plain));
        assert_eq!(Message::decode(message.encode().body).unwrap(), message);
    }
}

#[test]
fn a_marker_is_answered_without_its_span_until_the_upgrade_is_finalized() {
    let mut one = Side::new(1);
    let mut two = Side::new(2);
    one.call(0, 1, marker("t"));
    two.receive(0, 1, &mut one);
    let (token, _) = two.delivered.pop_front().unwrap();
    two.step(0, CallsEvent::Answer { token, answer: RoutedAnswer::Data(Bytes::from_static(b"span")) });
    one.receive(0, 2, &mut two);
    assert_eq!(one.answers[&1], RoutedAnswer::Done);
}

/// Changes a few bytes of a valid message, so that the fuzzer reaches every field.
#[test]
fn arbitrary_messages_are_refused_or_read() {
    let destination = Destination { partition: DATA, leader_epoch: 6 };
    let valid = all_calls().map(|call| Message::Call { token: 1, destination, call }.encode().body);
    bolero::check!().with_iterations(4_000).with_type::<(u8, [(u8, u8); 3], Vec<u8>)>().for_each(
        |(kind, changes, other)| {
            let mut body = valid.get(usize::from(kind % 7)).map_or_else(|| other.clone(), |body| body.to_vec());
            for (at, byte) in changes {
                body.get_mut(usize::from(at % 80)).into_iter().for_each(|old| *old = *byte);
            }
            if let Ok(message) = Message::decode(body.into()) {
                assert_eq!(Message::decode(message.encode().body).unwrap(), message);
            }
        },
    );
}

#[test]
fn a_broken_rule_of_routed_calls_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_routed_calls_is_noticed",
        &[
            (Mutation::DeletedWithoutRefresh, a_topic_counts_as_deleted_only_after_the_metadata_is_refreshed),
            (Mutation::CallOfAnyEpoch, a_call_that_was_delayed_across_an_election_is_refused),
            (Mutation::AnswerInNextSession, a_restarted_caller_gets_no_answer_to_a_call_of_its_previous_process),
        ],
    );
}

#[test]
fn the_format_is_that_of_earlier_releases() {
    let destination = Destination { partition: DATA, leader_epoch: 6 };
    let import = RoutedCall::Import { group: "g".into(), body: "offsets".into() };
    let calls = all_calls().into_iter().chain([import, RoutedCall::ListImports { coordinator: 0, epoch: 2 }]);
    let answers = [
        Message::Answer { token: 1, error: ErrorCode::UnknownServerError },
        Message::Data { token: 1, body: "a".into() },
    ];
    let messages = calls.map(|call| Message::Call { token: 1, destination, call }).chain(answers);
    let samples = messages.map(|message| message.encode().body);
    // A changed byte can give the kind of a call that those releases do not have.
    let is_known = |message: &Message| {
        !matches!(
            message,
            Message::Call {
                call: RoutedCall::Point(..)
                    | RoutedCall::DeadLetters(..)
                    | RoutedCall::ImportTransactions(..)
                    | RoutedCall::Fence { .. },
                ..
            }
        )
    };
    let recode = |bytes: &[u8]| Some(Message::decode(bytes.to_vec().into()).ok().filter(is_known)?.encode().body);
    assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x9c59_a652_6543_5635);
}
