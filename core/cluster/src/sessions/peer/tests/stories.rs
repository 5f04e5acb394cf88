//! Scripted scenarios that drive one core, event by event.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_raft::Message;
use millrace_replica::Core;
use millrace_types::{DirectoryId, Instant, Now};

use super::process::{CLASSES, PARTITIONS, accepted, broker, io_event, message, new_core, send_event};
use crate::frame::Frame;
use crate::mutation::{Mutation, assert_noticed};
use crate::sessions::codec::{
    Hello, LENGTH_LEN, PROTOCOL, PeerFrame, Refusal, StartId, decode, hello_frame, keepalive_frame,
};
use crate::sessions::settings::{LocalBroker, PeerSettings};
use crate::sessions::{
    LinkId, PeerEvent, SessionNotice, Sessions, SessionsEffect, SessionsEvent, ShortcutChange, SocketEffect, channel_of,
};

const KEY: u128 = 0xd0;

pub(super) fn local(side: usize) -> LocalBroker {
    LocalBroker {
        cluster_id: "millrace".to_owned(),
        broker: broker(side),
        directory: DirectoryId::from_u128(KEY + side as u128),
        starts: vec![StartId { incarnation: 4, nonce: 40 }],
        reported: BTreeMap::new(),
        generation: 1,
    }
}

/// Builds the hello that the broker on `side` sends for connection attempt 1 of `channel`.
fn hello(side: usize, channel: u8) -> Hello {
    let local = local(side);
    Hello {
        cluster_id: local.cluster_id,
        protocol: PROTOCOL,
        broker: local.broker,
        to: broker(1 - side),
        directory: local.directory,
        starts: local.starts,
        generation: 1,
        channel,
        channels: 2,
        attempt: 1,
    }
}

/// Creates a fresh sessions core for `side`.
pub(super) fn local_core(side: usize, settings: PeerSettings) -> Sessions {
    new_core(&local(side), &[], &settings, 9)
}

/// A valid hello for the accepting side.
pub(super) fn accepted_hello(channel: u8) -> Hello {
    hello(0, channel)
}

/// The sessions core under test, and the scenario's current time.
pub(super) struct Story {
    pub(super) core: Sessions,
    side: usize,
    pub(super) now: u64,
}

impl Story {
    fn new(side: usize, settings: PeerSettings) -> Self {
        Self { core: local_core(side, settings), side, now: 1_000_000 }
    }

    fn io(&mut self, event: PeerEvent) -> Vec<SessionsEffect> {
        self.step(io_event(self.side, event))
    }

    pub(super) fn step(&mut self, event: SessionsEvent) -> Vec<SessionsEffect> {
        let mut out = Vec::new();
        let instant = Instant::from_micros(self.now);
        self.core.step(Now { instant, wall: 0 }, event, &mut out);
        out
    }

    /// Creates the accepting broker with all four connections open. Their ids are 10 for the control channel, 11 and 12
    /// for the partition channels, and 13 for the catch-up channel.
    pub(super) fn accepted(settings: PeerSettings) -> Self {
        Self::accepted_by(local_core(1, settings))
    }

    pub(super) fn accepted_by(core: Sessions) -> Self {
        let mut story = Self { core, side: 1, now: 1_000_000 };
        for (channel, connection) in (0_u8..).zip(10..14) {
            story.step(accepted(connection, &hello(0, channel)));
            story.io(PeerEvent::Remembered { token: 1 });
            story.keepalive(connection);
        }
        assert_eq!(story.core.peer().status().open, 4);
        story
    }

    fn keepalive(&mut self, connection: LinkId) -> Vec<SessionsEffect> {
        self.io(PeerEvent::Frame { connection, frame: keepalive_frame(0).slice(LENGTH_LEN..).into() })
    }

    /// Reports received bytes without a complete frame.
    pub(super) fn progress(&mut self, connection: LinkId) -> Vec<SessionsEffect> {
        self.io(PeerEvent::Progress { connection, at: Instant::from_micros(self.now) })
    }

    /// Fires the timer, with all earlier input delivered.
    pub(super) fn timer(&mut self) -> Vec<SessionsEffect> {
        self.step(SessionsEvent::Timer(Instant::from_micros(self.now)))
    }

    fn send(&mut self, slot: usize, serial: i64, records: usize) -> Vec<SessionsEffect> {
        let records = Frame::from(Bytes::from(vec![0; records]));
        self.step(send_event(self.side, message(slot, 0, serial, records), false))
    }
}

fn frames(effects: &[SessionsEffect]) -> Vec<(LinkId, PeerFrame)> {
    let written = effects.iter().filter_map(|effect| match effect {
        SessionsEffect::Socket(SocketEffect::Write { connection, frame }) => {
            Some((*connection, frame.clone().seal().to_bytes().slice(LENGTH_LEN..)))
        }
        _ => None,
    });
    written.map(|(connection, frame)| (connection, decode(frame).expect("a frame"))).collect()
}

fn names(effects: &[SessionsEffect]) -> Vec<&'static str> {
    let name = |effect: &SessionsEffect| match effect {
        SessionsEffect::Socket(SocketEffect::Dial { .. }) => "dial",
        SessionsEffect::Socket(SocketEffect::Write { .. }) => "write",
        SessionsEffect::Socket(SocketEffect::Keepalives { .. }) => "keepalives",
        SessionsEffect::Socket(SocketEffect::Close { .. }) => "close",
        SessionsEffect::Remember { .. } => "remember",
        SessionsEffect::Reachable(_) => "up",
        SessionsEffect::Unreachable(_) => "down",
        SessionsEffect::Deliver { .. } => "deliver",
        SessionsEffect::Notify { notice: SessionNotice::Refetch, .. } => "refetch",
        SessionsEffect::Notify { .. } => "notify",
        SessionsEffect::Refused { .. } => "refused",
        SessionsEffect::Timer(_) => "timer",
        SessionsEffect::Subsystem { .. } => "subsystem",
        SessionsEffect::Reported { .. } => "reported",
        SessionsEffect::WalHeartbeat(_) => "WAL heartbeat",
        SessionsEffect::CallsLost(_) => "calls lost",
        SessionsEffect::Shortcut(_) => "shortcut",
    };
    effects.iter().map(name).filter(|name| !["timer", "notify", "shortcut"].contains(name)).collect()
}

#[test]
fn the_dialer_begins_the_session_once_the_start_of_the_peer_is_durable() {
    let mut story = Story::new(0, PeerSettings::default());
    assert_eq!(names(&story.step(SessionsEvent::Start)), ["dial"]);
    let effects = story.io(PeerEvent::Connected { channel: 0, attempt: 1, connection: 7 });
    assert!(matches!(frames(&effects)[..], [(7, PeerFrame::Hello(_))]));
    let frame = hello_frame(&hello(1, 0)).slice(LENGTH_LEN..);
    assert_eq!(names(&story.io(PeerEvent::Frame { connection: 7, frame: frame.into() })), ["remember"]);
    let effects = story.io(PeerEvent::Remembered { token: 1 });
    assert_eq!(names(&effects), ["keepalives", "up", "reported", "dial", "dial", "dial"]);
}

#[test]
fn the_dialer_waits_a_round_trip_longer_for_the_first_keepalive() {
    for (has_vitals, expected) in [(false, 400), (true, 1_000)] {
        let session_timeout = Duration::from_millis(400);
        let mut story = Story::new(0, PeerSettings { has_vitals, session_timeout, ..PeerSettings::default() });
        let goes_down = |story: &mut Story| {
            story.now += 1_000;
            names(&story.timer()).contains(&"down")
        };
        story.step(SessionsEvent::Start);
        story.io(PeerEvent::Connected { channel: 0, attempt: 1, connection: 7 });
        assert!(!(0..600).any(|_| goes_down(&mut story)));
        story.io(PeerEvent::Frame { connection: 7, frame: hello_frame(&hello(1, 0)).slice(LENGTH_LEN..).into() });
        assert!(names(&story.io(PeerEvent::Remembered { token: 1 })).contains(&"up"));
        assert_eq!((1..2_000).find(|_| goes_down(&mut story)), Some(expected));
    }
}

#[test]
fn the_accepting_broker_begins_the_session_at_the_first_frame_after_the_hello() {
    let mut story = Story::new(1, PeerSettings::default());
    let effects = story.step(accepted(7, &hello(0, 0)));
    assert_eq!(names(&effects), ["remember"]);
    assert_eq!(names(&story.io(PeerEvent::Remembered { token: 1 })), ["write"]);
    assert_eq!(story.core.peer().status().session, None);
    assert_eq!(names(&story.keepalive(7)), ["keepalives", "up", "reported"]);
    let held = story.step(accepted(8, &hello(0, 1)));
    assert_eq!(names(&held), ["write"], "a stored start is not written again");
}

#[test]
fn hellos_that_are_not_meant_for_this_broker_are_refused_with_the_reason() {
    type Change = fn(&mut Hello);
    let cases: [(Change, Refusal); 7] = [
        (|hello| hello.cluster_id = "other".to_owned(), Refusal::Cluster),
        (|hello| hello.to = broker(0), Refusal::Broker),
        (|hello| hello.protocol = crate::sessions::OLDEST_PROTOCOL - 1, Refusal::Protocol),
        (|hello| hello.generation = 2, Refusal::Generation),
        (|hello| hello.starts.clear(), Refusal::Malformed),
        (|hello| hello.channel = 4, Refusal::Malformed),
        (|hello| hello.channels = 200, Refusal::Malformed),
    ];
    for (change, expected) in cases {
        let mut story = Story::new(1, PeerSettings::default());
        let mut hello = hello(0, 0);
        change(&mut hello);
        let effects = story.step(accepted(7, &hello));
        assert_eq!(names(&effects), ["refused", "write", "close"]);
        assert!(matches!(frames(&effects)[..], [(7, PeerFrame::HelloRefused(reason))] if reason == expected));
    }
}

#[test]
fn the_dialer_refuses_a_hello_from_another_broker_than_it_dialed() {
    let mut story = Story::new(0, PeerSettings::default());
    story.step(SessionsEvent::Start);
    story.io(PeerEvent::Connected { channel: 0, attempt: 1, connection: 7 });
    let frame = hello_frame(&Hello { broker: broker(2), ..hello(1, 0) }).slice(LENGTH_LEN..);
    let effects = story.io(PeerEvent::Frame { connection: 7, frame: frame.into() });
    assert_eq!(names(&effects), ["write", "refused", "close"]);
    assert!(matches!(frames(&effects)[..], [(7, PeerFrame::HelloRefused(Refusal::Broker))]));
}

#[test]
fn a_thousand_votes_leave_in_few_frames() {
    let mut story = Story::accepted(PeerSettings::default());
    for serial in 1..=1_000 {
        story.send(usize::try_from(serial).expect("small") % PARTITIONS * CLASSES, serial, 0);
    }
    let sent = frames(&story.step(SessionsEvent::TurnEnded));
    assert_eq!(sent.len(), 1, "control carries them");
    let count = |frame: &PeerFrame| if let PeerFrame::Messages(batch) = frame { batch.len() } else { 0 };
    assert_eq!(sent.iter().map(|(_, frame)| count(frame)).sum::<usize>(), 1_000);
}

#[test]
fn a_vote_does_not_wait_for_fetch_responses() {
    let mut story = Story::accepted(PeerSettings { window: 100_000, frame_bytes: 50_000, ..PeerSettings::default() });
    (1..=40).for_each(|serial| drop(story.send(1, serial, 40_000)));
    let connection = 10 + LinkId::from(channel_of(super::process::partition(0), 2));
    let begun = frames(&story.step(SessionsEvent::TurnEnded));
    assert_eq!(begun.len(), 3, "no more than the window and a frame");
    assert!(begun.iter().all(|(by, _)| *by == connection && connection != 10));
    story.send(0, 1, 0);
    let vote = frames(&story.step(SessionsEvent::TurnEnded));
    assert!(matches!(&vote[..], [(10, PeerFrame::Messages(batch))] if batch.len() == 1), "by control, at once");
    let next = frames(&story.io(PeerEvent::Written { connection, bytes: 45_000 }));
    assert_eq!(story.core.peer().status().queued_messages, 40 - 3 - next.len());
}

/// For ten seconds, one connection receives only parts of a large frame, while the others receive keepalives. No
/// connection may time out.
fn a_long_frame_arrives_slowly() {
    let mut story = Story::accepted(PeerSettings::default());
    for _ in 0..100 {
        story.now += 100_000;
        [10, 12, 13].into_iter().for_each(|connection| drop(story.keepalive(connection)));
        story.progress(11);
        story.timer();
    }
    assert_eq!((story.core.peer().status().open, story.core.peer().status().resets), (4, 0));
}

#[test]
fn a_slow_frame_does_not_time_out() {
    a_long_frame_arrives_slowly();
    assert_noticed("a_slow_frame_does_not_time_out", &[(Mutation::IgnorePartialFrames, a_long_frame_arrives_slowly)]);
}

/// A follower repeats its fetch while the response is still in flight. The duplicate response must be dropped until the
/// first has been written and 400 ms have passed.
fn a_response_is_in_flight() {
    let mut story = Story::accepted(PeerSettings { frame_bytes: 50_000, ..PeerSettings::default() });
    let connection = 10 + LinkId::from(channel_of(super::process::partition(0), 2));
    let answer = |story: &mut Story, offset: i64, bytes: usize| {
        let records = Frame::from(Bytes::from(vec![0; bytes]));
        let mut message = message(1, 0, 1, records);
        let Message::FetchResponse(response) = &mut message.message else { panic!("an answer") };
        response.position.offset = offset;
        story.step(send_event(story.side, message, false));
        frames(&story.step(SessionsEvent::TurnEnded)).len()
    };
    assert_eq!(answer(&mut story, 7, 3_000_000), 1);
    for _ in 0..40 {
        story.now += 400_000;
        [10, 11, 12, 13].into_iter().for_each(|connection| drop(story.keepalive(connection)));
        assert_eq!(answer(&mut story, 7, 3_000_000) + story.core.peer().status().queued_messages, 0, "still in flight");
    }
    story.io(PeerEvent::Written { connection, bytes: 2_900_000 });
    assert_eq!(answer(&mut story, 7, 10), 0, "the response was just written");
    assert_eq!(answer(&mut story, 8, 10), 1, "a different fetch");
    story.now += 100_000;
    assert_eq!(answer(&mut story, 7, 10), 1, "differs from the previous fetch");
    story.now += 400_000;
    assert_eq!(answer(&mut story, 7, 10), 1, "the previous response has timed out");
}

#[test]
fn a_duplicate_of_a_response_in_flight_is_dropped() {
    a_response_is_in_flight();
    assert_noticed(
        "a_duplicate_of_a_response_in_flight_is_dropped",
        &[(Mutation::AnswerTwice, a_response_is_in_flight)],
    );
}

/// A response that was lost with its connection no longer counts as in flight.
#[test]
fn a_lost_response_is_sent_again() {
    let mut story = Story::accepted(PeerSettings::default());
    let channel = channel_of(super::process::partition(0), 2);
    story.send(1, 1, 3_000_000);
    assert_eq!(frames(&story.step(SessionsEvent::TurnEnded)).len(), 1);
    story.io(PeerEvent::Closed { connection: 10 + LinkId::from(channel) });
    story.step(accepted(20, &Hello { attempt: 2, ..hello(0, channel) }));
    assert_eq!(names(&story.keepalive(20)), ["keepalives", "refetch"]);
    story.send(1, 1, 3_000_000);
    assert_eq!(frames(&story.step(SessionsEvent::TurnEnded)).len(), 1);
}

/// The host reports received bytes only later, just before the timer fires. The session timeout must count from the
/// arrival of the bytes, not from the report.
#[test]
fn the_timeout_counts_from_the_arrival_of_bytes_and_not_from_their_report() {
    let settings = PeerSettings::default();
    let timeout = u64::try_from(settings.session_timeout.as_micros()).expect("a short time");
    let mut story = Story::accepted(settings);
    let mut last = 0;
    for _ in 0..2 {
        last = story.now + timeout / 2;
        story.now += timeout;
        for connection in 10..14 {
            story.io(PeerEvent::Progress { connection, at: Instant::from_micros(last) });
        }
        assert!(!names(&story.timer()).contains(&"down"));
        story.now = last;
    }
    story.now = last + timeout;
    let ended = story.timer();
    let last_received = ended.iter().find_map(|effect| match effect {
        SessionsEffect::Notify { notice: SessionNotice::Down { last_received, .. }, .. } => {
            Some(last_received.as_micros())
        }
        _ => None,
    });
    assert_eq!(last_received, Some(last));
}

#[test]
fn a_timer_that_is_handled_late_does_not_end_the_session() {
    let mut story = Story::accepted(PeerSettings::default());
    let fired = Instant::from_micros(story.now + 100_000);
    story.now += 10_000_000;
    assert!(
        !names(&story.step(SessionsEvent::Timer(fired))).contains(&"down"),
        "the actor is busy, and keepalives wait"
    );
    assert!(names(&story.timer()).contains(&"down"));
}

#[test]
fn a_full_queue_ends_the_connection_and_both_sides_ask_again() {
    let mut story = Story::accepted(PeerSettings { queue_bytes: 1_200, ..PeerSettings::default() });
    let slot = (0..PARTITIONS).find(|slot| channel_of(super::process::partition(slot * CLASSES), 2) == 1).expect("one");
    (1..=3).for_each(|serial| assert!(names(&story.send(slot * CLASSES + 1, serial, 0)).is_empty()));
    assert_eq!(names(&story.send(slot * CLASSES + 1, 4, 0)), ["close"], "the other end sees it");
    assert_eq!((story.core.peer().status().queued_messages, story.core.peer().status().dropped), (0, 4));
    assert!(story.core.peer().status().session.is_some(), "the session goes on");
    let mut again = hello(0, 1);
    again.attempt = 2;
    story.step(accepted(20, &again));
    assert_eq!(names(&story.keepalive(20)), ["keepalives", "refetch"]);
}

/// Two responses wait for a connection whose window takes only one. Later ones must not overtake the second.
fn a_connection_opens_with_a_backlog() {
    let mut story = Story::accepted(PeerSettings { window: 1, frame_messages: 1, ..PeerSettings::default() });
    let slot = (0..PARTITIONS).find(|slot| channel_of(super::process::partition(slot * CLASSES), 2) == 1).expect("one");
    story.io(PeerEvent::Closed { connection: 11 });
    (1..=2).for_each(|serial| drop(story.send(slot * CLASSES + 1, serial, 0)));
    story.step(accepted(20, &Hello { attempt: 2, ..hello(0, 1) }));
    story.io(PeerEvent::Written { connection: 20, bytes: usize::MAX });
    let outcome = |effects: Vec<SessionsEffect>| {
        let may_send =
            |effect: &SessionsEffect| matches!(effect, SessionsEffect::Shortcut(ShortcutChange::MaySend { .. }));
        (frames(&effects).len(), effects.iter().any(may_send))
    };
    assert_eq!(outcome(story.keepalive(20)), (1, false));
    assert_eq!(outcome(story.io(PeerEvent::Written { connection: 20, bytes: usize::MAX })), (1, true));
}

#[test]
fn a_connection_becomes_a_shortcut_once_its_queue_is_empty() {
    a_connection_opens_with_a_backlog();
    assert_noticed(
        "a_connection_becomes_a_shortcut_once_its_queue_is_empty",
        &[(Mutation::OvertakeQueued, a_connection_opens_with_a_backlog)],
    );
}

/// 100,000 partitions each send a message as soon as a session begins. The send queue must hold them all.
fn a_hundred_thousand_partitions_send_at_once() {
    let mut story = Story::accepted(PeerSettings::default());
    (0..100_000).for_each(|serial| assert!(names(&story.send(0, serial, 0)).is_empty()));
    assert_eq!(story.core.peer().status().queued_messages, 100_000);
}

#[test]
fn a_session_begins_however_many_partitions_it_has() {
    a_hundred_thousand_partitions_send_at_once();
    assert_noticed(
        "a_session_begins_however_many_partitions_it_has",
        &[(Mutation::BoundByNumber, a_hundred_thousand_partitions_send_at_once)],
    );
}

#[test]
fn a_refused_dial_of_any_channel_ends_the_session() {
    let mut story = Story::new(0, PeerSettings::default());
    story.step(SessionsEvent::Start);
    story.io(PeerEvent::Connected { channel: 0, attempt: 1, connection: 7 });
    let frame = hello_frame(&hello(1, 0)).slice(LENGTH_LEN..);
    story.io(PeerEvent::Frame { connection: 7, frame: frame.into() });
    story.io(PeerEvent::Remembered { token: 1 });
    let effects = story.io(PeerEvent::DialFailed { channel: 1, attempt: 1, refused: true });
    assert_eq!(names(&effects), ["close", "down"]);
}

#[test]
fn a_later_start_ends_the_session_of_the_earlier_one() {
    let mut story = Story::accepted(PeerSettings::default());
    let mut restarted = hello(0, 0);
    restarted.starts.push(StartId { incarnation: 5, nonce: 50 });
    let effects = story.step(accepted(30, &restarted));
    assert_eq!(names(&effects), ["down", "close", "close", "close", "close", "remember"]);
    assert!(story.keepalive(10).is_empty(), "frames of the earlier start are dropped");
    let stale = story.step(accepted(31, &hello(0, 0)));
    assert!(matches!(frames(&stale)[..], [(31, PeerFrame::HelloRefused(Refusal::Stale { known: 5 }))]));
}

/// Returns the incarnations that a broker lists in its first hello. `kept` are the recent incarnations on its disk, and
/// `reported` is the incarnation that the peer has stored for it.
fn starts_in_hello(kept: std::ops::Range<u64>, reported: Option<u64>) -> Vec<u64> {
    let start = |incarnation| StartId { incarnation, nonce: incarnation * 10 };
    let reported = reported.map(|reported| (broker(1), start(reported))).into_iter().collect();
    let local = LocalBroker { starts: kept.map(start).collect(), reported, ..local(0) };
    let core = new_core(&local, &[], &PeerSettings::default(), 7);
    let mut story = Story { core, side: 0, now: 1_000_000 };
    story.step(SessionsEvent::Start);
    let effects = story.io(PeerEvent::Connected { channel: 0, attempt: 1, connection: 7 });
    let [(7, PeerFrame::Hello(hello))] = &frames(&effects)[..] else { panic!("{effects:?}") };
    assert!(hello.is_well_formed() && hello.starts.iter().all(|start| start.nonce == start.incarnation * 10));
    hello.starts.iter().map(|start| start.incarnation).collect()
}

#[test]
fn a_hello_contains_the_reported_start_however_old_it_is() {
    assert_eq!(starts_in_hello(90..93, None), [90, 91, 92]);
    assert_eq!(starts_in_hello(90..93, Some(3)), [3, 90, 91, 92]);
    assert_eq!(starts_in_hello(90..93, Some(91)), [90, 91, 92], "no start is listed twice");
}

#[test]
fn a_reported_start_is_written_only_once() {
    let mut story = Story::accepted(PeerSettings::default());
    story.io(PeerEvent::Closed { connection: 10 });
    let again = Hello { attempt: 2, ..hello(0, 0) };
    story.step(accepted(20, &again));
    let effects = story.keepalive(20);
    assert!(names(&effects).contains(&"up") && !names(&effects).contains(&"reported"), "{effects:?}");
}

#[test]
fn a_malformed_frame_closes_its_connection() {
    let mut story = Story::accepted(PeerSettings::default());
    let effects = story.io(PeerEvent::Frame { connection: 11, frame: Bytes::from_static(b"garbage").into() });
    assert_eq!(names(&effects), ["close"]);
    assert_eq!(story.core.peer().status().open, 3);
}
