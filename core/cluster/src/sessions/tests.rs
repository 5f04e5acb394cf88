//! Tests of routing and of notifications to replicas, with two brokers on a perfect network.

mod membership;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_metadata::{Image, LocalState};
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_raft::{Acknowledged, BeginEpoch, ConfigurationId, FetchRequest, Message, Position, ReplicaKey};
use millrace_replica::testing::at_ms;
use millrace_replica::{Core, Leadership, PartitionView};
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, LogView, RecoveryInput, SimDisk};
use millrace_types::{BrokerId, DirectoryId, Instant, Now, TopicId, TopicPartition};
use uuid::Uuid;

use super::*;
use crate::directory::Directory;
use crate::frame::Frame;
use crate::mutation::{Mutation, assert_noticed};
use crate::sessions::codec::{
    LENGTH_LEN, PeerFrame, Refusal, StartId, Subsystem, SubsystemMessage, decode, hello_frame, keepalive_frame,
};
use crate::sessions::settings::{LocalBroker, PeerSettings};

const CLUSTER: &str = "millrace";

pub(super) fn tp(number: usize) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(7)), i32::try_from(number).expect("small"))
}

fn directory_of(broker: i32) -> DirectoryId {
    DirectoryId::from_u128(0xd0 + u128::try_from(broker).expect("positive"))
}

pub(super) fn key(broker: i32) -> ReplicaKey {
    ReplicaKey { broker: BrokerId(broker), directory: directory_of(broker) }
}

fn open_log() -> Log {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
    let known = RecoveryInput { clean: true, ..RecoveryInput::default() };
    let config = LogConfig::default();
    Log::open(&disk, Path::new("log"), tp(0), config, &known, at_ms(0)).expect("opens").0
}

pub(super) fn log_view() -> LogView {
    open_log().view()
}

/// A broker, and the notifications and messages that it has delivered.
struct Side {
    core: Sessions,
    directory: Arc<Directory>,
    notified: Vec<(Vec<TopicPartition>, SessionNotice)>,
    delivered: Vec<(TopicPartition, ReplicaEventName)>,
    subsystems: Vec<SubsystemMessage>,
    shortcuts: Shortcuts,
}

type ReplicaEventName = String;

impl Side {
    fn new(broker: i32, incarnation: u64) -> Self {
        let local = LocalBroker {
            cluster_id: CLUSTER.to_owned(),
            broker: BrokerId(broker),
            directory: directory_of(broker),
            starts: (1..=incarnation).map(|number| StartId { incarnation: number, nonce: number }).collect(),
            reported: BTreeMap::new(),
            generation: 0,
        };
        let image = Image::new(LocalState { broker: Some(BrokerId(broker)), ..LocalState::default() });
        let directory = Arc::new(Directory::new(image));
        let brokers = [1, 2].map(BrokerId);
        let core = Sessions::new(&local, brokers, &[], &PeerSettings::default(), Arc::clone(&directory), 7);
        Self {
            core,
            directory,
            notified: Vec::new(),
            delivered: Vec::new(),
            subsystems: Vec::new(),
            shortcuts: Shortcuts::default(),
        }
    }

    fn lead(&self, partition: TopicPartition, leader: Option<i32>, epoch: i32, log: &LogView) {
        let view = Arc::new(PartitionView::new(partition, log.clone()));
        view.set_leadership(Leadership { epoch, leader: leader.map(BrokerId), is_own: false });
        self.directory.publish(view);
    }
}

/// Two brokers, and the events in flight to each.
struct Pair {
    now: Now,
    sides: BTreeMap<i32, Side>,
    mailbox: VecDeque<(i32, SessionsEvent)>,
    timers: BTreeMap<i32, Instant>,
    /// The last connection id given to broker 1. Broker 1's end of a connection has an even id `n`, and broker 2's end
    /// has `n + 1`.
    links: u64,
    refused: Vec<Refusal>,
}

impl Pair {
    fn new() -> Self {
        let sides = BTreeMap::from([(1, Side::new(1, 1)), (2, Side::new(2, 1))]);
        let mut pair = Self {
            now: at_ms(0),
            sides,
            mailbox: VecDeque::new(),
            timers: BTreeMap::new(),
            links: 0,
            refused: Vec::new(),
        };
        for side in [1, 2] {
            pair.step(side, SessionsEvent::Start);
        }
        pair.settle();
        pair
    }

    fn step(&mut self, side: i32, event: SessionsEvent) {
        let Some(at) = self.sides.get_mut(&side) else { return };
        let mut out = Vec::new();
        at.core.step(self.now, event, &mut out);
        let other = 3 - side;
        for effect in out {
            let at = self.sides.get_mut(&side).expect("it stepped");
            match effect {
                SessionsEffect::Socket(SocketEffect::Dial { broker, channel, attempt }) => {
                    assert_eq!((side, broker), (1, BrokerId(2)), "the smaller id dials");
                    let event = if self.sides.contains_key(&other) {
                        self.links += 2;
                        PeerEvent::Connected { channel, attempt, connection: self.links }
                    } else {
                        PeerEvent::DialFailed { channel, attempt, refused: true }
                    };
                    self.mailbox.push_back((side, SessionsEvent::Peer { broker, event }));
                }
                SessionsEffect::Socket(SocketEffect::Write { connection, frame }) => {
                    let there = if side == 1 { connection + 1 } else { connection - 1 };
                    let bytes = frame.size();
                    let written = PeerEvent::Written { connection, bytes };
                    self.mailbox.push_back((side, SessionsEvent::Peer { broker: BrokerId(other), event: written }));
                    let frame = frame.seal().to_bytes().slice(LENGTH_LEN..);
                    assert_eq!(LENGTH_LEN + frame.len(), bytes, "the size is known before the frame is sealed");
                    let greets = side == 1 && matches!(decode(frame.clone()), Ok(PeerFrame::Hello(_)));
                    let event = PeerEvent::Frame { connection: there, frame: frame.clone().into() };
                    let event = if greets {
                        SessionsEvent::Accepted { connection: there, frame }
                    } else {
                        SessionsEvent::Peer { broker: BrokerId(side), event }
                    };
                    self.mailbox.push_back((other, event));
                }
                SessionsEffect::Remember { token, seen } => {
                    let event = PeerEvent::Remembered { token };
                    self.mailbox.push_back((side, SessionsEvent::Peer { broker: seen.broker, event }));
                }
                SessionsEffect::Notify { partitions, notice } => at.notified.push((partitions, notice)),
                SessionsEffect::Deliver { from, messages } => {
                    for message in messages {
                        let (partition, event) = replica_event(from, BrokerId(side), message);
                        at.delivered.push((partition, format!("{event:?}")));
                    }
                }
                SessionsEffect::Subsystem { message, .. } => at.subsystems.push(message),
                SessionsEffect::Shortcut(change) => at.shortcuts.apply(change),
                SessionsEffect::Refused { reason, .. } => self.refused.push(reason),
                SessionsEffect::Timer(when) => drop(self.timers.insert(side, when)),
                SessionsEffect::Socket(SocketEffect::Keepalives { connection, .. }) => {
                    let there = if side == 1 { connection + 1 } else { connection - 1 };
                    let frame = keepalive_frame(1).slice(LENGTH_LEN..);
                    let event = PeerEvent::Frame { connection: there, frame: frame.into() };
                    self.mailbox.push_back((other, SessionsEvent::Peer { broker: BrokerId(side), event }));
                }
                SessionsEffect::Socket(SocketEffect::Close { .. })
                | SessionsEffect::Reported { .. }
                | SessionsEffect::WalHeartbeat(_)
                | SessionsEffect::CallsLost(_)
                | SessionsEffect::Reachable(_)
                | SessionsEffect::Unreachable(_) => {}
            }
        }
    }

    fn settle(&mut self) {
        while let Some((side, event)) = self.mailbox.pop_front() {
            self.step(side, event);
        }
    }

    /// Advances the clock by `time`. The test host sends only one keepalive per connection, so a session ends if `time`
    /// reaches the session timeout.
    fn pass(&mut self, time: Duration) {
        let until = self.now.instant.after(time);
        while let Some((&side, &at)) = self.timers.iter().min_by_key(|(_, at)| **at).filter(|(_, at)| **at <= until) {
            self.timers.remove(&side);
            self.now.instant = self.now.instant.max(at);
            self.step(side, SessionsEvent::Timer(self.now.instant));
            self.settle();
        }
        self.now.instant = until;
    }

    /// Crashes broker 2 and resets its connections.
    fn crash(&mut self) {
        self.sides.remove(&2);
        for link in (2..=self.links).step_by(2) {
            let event = PeerEvent::Closed { connection: link };
            self.step(1, SessionsEvent::Peer { broker: BrokerId(2), event });
        }
        self.settle();
    }

    fn notified(&mut self) -> Vec<(Vec<TopicPartition>, SessionNotice)> {
        std::mem::take(&mut self.sides.get_mut(&1).expect("broker 1 stays").notified)
    }
}

#[test]
fn a_new_replica_is_notified_of_existing_sessions() {
    let mut pair = Pair::new();
    assert_eq!(pair.notified(), [], "no replica is hosted");
    pair.step(1, SessionsEvent::Hosted(tp(0)));
    let notified = pair.notified();
    assert!(
        matches!(notified.as_slice(), [(to, SessionNotice::Up(peer))] if *to == [tp(0)] && peer.key == key(2)),
        "{notified:?}"
    );
    pair.step(1, SessionsEvent::Unhosted(tp(0)));
    pair.crash();
    assert_eq!(pair.notified(), [], "a removed replica is not notified");
}

#[test]
fn messages_reach_the_replica_they_are_for_in_their_order() {
    let mut pair = Pair::new();
    for epoch in 1..=3 {
        let message = Message::BeginEpoch(BeginEpoch { epoch });
        let to = key(1);
        let records = Bytes::new();
        pair.step(2, SessionsEvent::Send { partition: tp(4), to, message, records, catch_up: false });
    }
    pair.settle();
    assert!(pair.sides[&1].delivered.is_empty(), "nothing leaves before the turn ends");
    let message = SubsystemMessage { subsystem: Subsystem::Metadata, body: Bytes::from_static(b"chosen") };
    pair.step(2, SessionsEvent::SendToSubsystem { to: BrokerId(1), message: message.clone() });
    pair.step(2, SessionsEvent::TurnEnded);
    pair.settle();
    let delivered = &pair.sides[&1].delivered;
    assert_eq!(delivered.len(), 3);
    for (epoch, (partition, event)) in (1..).zip(delivered) {
        assert_eq!(*partition, tp(4));
        assert!(event.contains(&format!("epoch: {epoch}")), "{event}");
    }
    assert_eq!(pair.sides[&1].subsystems, [message]);
}

/// Whether a message from broker 2 would take a shortcut to a replica of broker 1: before that is hosted, while it
/// waits for its turn to campaign, once it knows the session, and after its removal.
fn shortcuts_during_the_life_of_a_replica() -> [bool; 4] {
    let mut pair = Pair::new();
    let message = Message::BeginEpoch(BeginEpoch { epoch: 1 });
    let sent = PeerMessage { partition: tp(0), to: directory_of(1), message: message.clone(), records: Frame::new() };
    let mut frames = OutgoingFrames::default();
    assert!(matches!(pair.sides[&2].shortcuts.send(BrokerId(1), sent, false, &mut frames), Sent::Done));
    let (_, connection, frame) = frames.take().next().expect("a frame");
    let frame = IncomingFrame::from(frame.seal().to_bytes().slice(LENGTH_LEN..));
    let has_shortcut = |pair: &Pair| pair.sides[&1].shortcuts.may_deliver(connection - 1, &frame);
    let unhosted = has_shortcut(&pair);
    let log = log_view();
    for number in (0..=PeerSettings::default().elections).rev() {
        pair.sides[&1].lead(tp(number), None, 1, &log);
        pair.step(1, SessionsEvent::Hosted(tp(number)));
    }
    let waiting = has_shortcut(&pair);
    pair.step(2, SessionsEvent::Send { partition: tp(0), to: key(1), message, records: Bytes::new(), catch_up: false });
    pair.step(2, SessionsEvent::TurnEnded);
    pair.settle();
    let informed = has_shortcut(&pair);
    pair.step(1, SessionsEvent::Unhosted(tp(0)));
    [unhosted, waiting, informed, has_shortcut(&pair)]
}

#[test]
fn only_a_replica_that_knows_the_sessions_has_a_shortcut() {
    let check = || assert_eq!(shortcuts_during_the_life_of_a_replica(), [false, false, true, false]);
    check();
    assert_noticed("only_a_replica_that_knows_the_sessions_has_a_shortcut", &[(Mutation::DeliverToUninformed, check)]);
}

#[test]
fn a_fetch_from_a_missing_replica_gets_not_leader() {
    let mut pair = Pair::new();
    let epoch = 3;
    let request = FetchRequest {
        epoch,
        position: Position { epoch, offset: 7 },
        acknowledged: Acknowledged { epoch, offset: 7 },
        recovering: false,
        ineligible: false,
        configuration: ConfigurationId { generation: 0, epoch: 0, version: 1 },
        high_watermark: 7,
        log_start: 0,
        copying: None,
        compared: 0,
        prefix: None,
        nonce: 0,
        keeps_tombstones: None,
        tiered: None,
        stream: 0,
    };
    let ask = |pair: &mut Pair, to: ReplicaKey| {
        let message = Message::Fetch(request);
        let records = Bytes::new();
        pair.step(2, SessionsEvent::Send { partition: tp(4), to, message, records, catch_up: false });
        pair.step(2, SessionsEvent::TurnEnded);
        pair.settle();
        std::mem::take(&mut pair.sides.get_mut(&2).expect("the broker runs").delivered)
    };
    let answers = ask(&mut pair, key(1));
    assert!(matches!(&answers[..], [(at, text)] if *at == tp(4) && text.contains("NotLeader")), "{answers:?}");
    let wiped = ReplicaKey { broker: BrokerId(1), directory: directory_of(9) };
    assert_eq!(ask(&mut pair, wiped), [], "it is another replica");
    pair.step(1, SessionsEvent::Hosted(tp(4)));
    assert_eq!(ask(&mut pair, key(1)), [], "the replica answers for itself");
}

#[test]
fn followers_and_witnesses_fetch_again_after_a_loss() {
    let mut pair = Pair::new();
    let log = log_view();
    pair.sides[&1].lead(tp(0), Some(2), 1, &log);
    pair.sides[&1].lead(tp(1), Some(1), 1, &log);
    // Partition 2 gets no read view. That makes its replica look like a witness: a voter without a log.
    (0..3).for_each(|number| pair.step(1, SessionsEvent::Hosted(tp(number))));
    pair.notified();
    // Close all connections but the first, which is the control connection.
    for link in (4..=pair.links).step_by(2) {
        for (side, other) in [(1, 2), (2, 1)] {
            let event = PeerEvent::Closed { connection: link + u64::from(side == 2) };
            pair.step(side, SessionsEvent::Peer { broker: BrokerId(other), event });
        }
    }
    pair.settle();
    pair.pass(Duration::from_millis(300));
    let asked = |(to, notice): (Vec<TopicPartition>, SessionNotice)| (notice == SessionNotice::Refetch).then_some(to);
    let asked: BTreeSet<TopicPartition> = pair.notified().into_iter().filter_map(asked).flatten().collect();
    assert_eq!(asked, BTreeSet::from([tp(0), tp(2)]));
}

#[test]
fn recently_written_partitions_campaign_first() {
    let mut pair = Pair::new();
    let idle = log_view();
    let written = [5, 9].map(|wall| {
        let mut log = open_log();
        let batch = BatchBuilder::new(wall, Codec::None).push(None, Some(b"value")).build().expect("builds");
        let batch = ValidBatches::check(batch, &BatchLimits::default(), wall).expect("valid");
        log.append(batch, 1, at_ms(0)).expect("appends");
        log.view()
    });
    for (number, log) in [&idle, &written[0], &idle, &written[1]].into_iter().enumerate() {
        pair.sides[&1].lead(tp(number), Some(2), 1, log);
        pair.step(1, SessionsEvent::Hosted(tp(number)));
    }
    pair.notified();
    pair.crash();
    let notified: Vec<_> = pair.notified().into_iter().flat_map(|(partitions, _)| partitions).collect();
    assert_eq!(notified, [3, 1, 0, 2].map(tp));
}

#[test]
fn an_unknown_broker_is_refused() {
    let mut pair = Pair::new();
    let hello = crate::sessions::codec::Hello {
        cluster_id: CLUSTER.to_owned(),
        protocol: 1,
        broker: BrokerId(9),
        to: BrokerId(2),
        directory: directory_of(9),
        starts: vec![StartId { incarnation: 1, nonce: 1 }],
        generation: 0,
        channel: 0,
        channels: 2,
        attempt: 1,
    };
    let mut out = Vec::new();
    let side = pair.sides.get_mut(&2).expect("the broker runs");
    let frame = hello_frame(&hello).slice(LENGTH_LEN..);
    side.core.step(at_ms(1), SessionsEvent::Accepted { connection: 99, frame }, &mut out);
    let [
        SessionsEffect::Socket(SocketEffect::Write { connection: 99, frame }),
        SessionsEffect::Socket(SocketEffect::Close { connection: 99, .. }),
    ] = out.as_slice()
    else {
        panic!("{out:?}")
    };
    let answer = decode(frame.clone().seal().to_bytes().slice(LENGTH_LEN..)).expect("a frame");
    assert!(matches!(answer, PeerFrame::HelloRefused(Refusal::Broker)), "{answer:?}");
    out.clear();
    for garbage in [&b""[..], b"garbage", &[0; 64]] {
        let frame = Bytes::copy_from_slice(garbage);
        side.core.step(at_ms(1), SessionsEvent::Accepted { connection: 99, frame }, &mut out);
        assert!(
            matches!(out.pop(), Some(SessionsEffect::Socket(SocketEffect::Close { connection: 99, .. })))
                && out.is_empty()
        );
    }
}
