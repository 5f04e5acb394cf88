//! Tests of sessions with brokers that join, are removed, or speak only the older peer protocol 2.

use millrace_metadata::membership::MembershipChange;
use millrace_metadata::{Broker, BrokerRole, Change, Entry, PeerAddress, apply};

use super::*;
use crate::directory::Contact;
use crate::mutation::{Mutation, assert_noticed};

fn address(host: &str) -> PeerAddress {
    PeerAddress { host: host.to_owned(), port: 9792 }
}

fn registration(id: i32, incarnation: u64, host: &str) -> Change {
    Change::RegisterBroker(Broker {
        id: BrokerId(id),
        rack: None,
        endpoints: Vec::new(),
        directory: directory_of(id),
        incarnation,
        role: BrokerRole::Data,
        peer: Some(address(host)),
        feature_level: 1,
        policy: [].into(),
    })
}

fn publish(directory: &Directory, changes: Vec<Change>) {
    let mut image = Image::clone(&directory.image());
    apply(&mut image, &Entry::new(changes)).expect("it applies");
    directory.publish_image(Arc::new(image));
}

fn hello(from: i32, to: i32, protocol: u16) -> SessionsEvent {
    let hello = Hello {
        cluster_id: CLUSTER.to_owned(),
        protocol,
        broker: BrokerId(from),
        to: BrokerId(to),
        directory: directory_of(from),
        starts: vec![StartId { incarnation: 1, nonce: 1 }],
        generation: 0,
        channel: 0,
        channels: 2,
        attempt: 1,
    };
    SessionsEvent::Accepted { connection: 9, frame: hello_frame(&hello).slice(LENGTH_LEN..) }
}

fn step(side: &mut Side, event: SessionsEvent) -> Vec<SessionsEffect> {
    let mut out = Vec::new();
    side.core.step(at_ms(0), event, &mut out);
    out
}

/// Returns broker 2 with an established session to broker 1, whose newest protocol version is `protocol`.
fn greeted(protocol: u16) -> Side {
    let mut side = Side::new(2, 1);
    step(&mut side, hello(1, 2, protocol));
    let keepalive = PeerEvent::Frame { connection: 9, frame: keepalive_frame(1).slice(LENGTH_LEN..).into() };
    for event in [PeerEvent::Remembered { token: 1 }, keepalive] {
        step(&mut side, SessionsEvent::Peer { broker: BrokerId(1), event });
    }
    assert!(side.core.peer().session().is_some());
    side
}

#[test]
fn a_broker_that_the_log_names_is_dialed() {
    let mut side = Side::new(2, 1);
    assert!(step(&mut side, SessionsEvent::Start).is_empty());
    publish(&side.directory, vec![registration(2, 1, "two"), registration(3, 1, "three")]);
    let effects = step(&mut side, SessionsEvent::BrokersChanged);
    assert!(
        matches!(effects[0], SessionsEffect::Socket(SocketEffect::Dial { broker: BrokerId(3), .. })),
        "{effects:?}"
    );
}

#[test]
fn a_removed_broker_loses_its_session_and_learns_why() {
    let mut side = greeted(PROTOCOL);
    publish(&side.directory, vec![registration(2, 1, "two"), registration(1, 1, "one")]);
    publish(&side.directory, vec![Change::Membership(MembershipChange::RemoveBroker(BrokerId(1)))]);
    let effects = step(&mut side, SessionsEvent::BrokersChanged);
    assert!(effects.iter().any(|effect| matches!(effect, SessionsEffect::Unreachable(BrokerId(1)))), "{effects:?}");
    assert!(side.core.is_alone(), "although the cluster file still lists it");
    let effects = step(&mut side, hello(1, 2, PROTOCOL));
    assert!(matches!(effects[0], SessionsEffect::Refused { reason: Refusal::Removed, .. }), "{effects:?}");
}

#[test]
fn the_newest_process_start_decides_the_address() {
    let directory = Side::new(1, 1).directory;
    let contact = |incarnation, host| Contact {
        broker: BrokerId(2),
        directory: directory_of(2),
        incarnation,
        address: address(host),
    };
    let host = || directory.contacts().get(BrokerId(2)).expect("known").address.host;
    assert!(directory.contacts().introduce(contact(3, "announced")));
    publish(&directory, vec![registration(2, 2, "logged")]);
    assert!(!directory.contacts().hear_of(contact(1, "rumoured")));
    assert_eq!(host(), "announced");
    publish(&directory, vec![registration(2, 4, "moved")]);
    assert_eq!(host(), "moved");
    let wiped = Contact { directory: directory_of(9), ..contact(1, "wiped") };
    assert!(!directory.contacts().hear_of(wiped.clone()), "a third broker may know an older directory");
    assert!(directory.contacts().introduce(wiped));
    publish(&directory, vec![registration(1, 1, "one")]);
    assert_eq!(host(), "wiped", "an unchanged registration is no news");
}

#[test]
fn a_copy_of_a_disk_does_not_keep_the_address_of_the_original() {
    let directory = Side::new(1, 1).directory;
    let key = millrace_raft::ReplicaKey { broker: BrokerId(2), directory: directory_of(2) };
    let contact = |incarnation, host| Contact {
        broker: key.broker,
        directory: key.directory,
        incarnation,
        address: address(host),
    };
    let host = || directory.contacts().get(key.broker).expect("known").address.host;
    assert!(directory.contacts().introduce(contact(3, "copy")));
    publish(&directory, vec![registration(2, 3, "original")]);
    assert_eq!(host(), "original", "the log decides about a start that both have stated");
    assert!(directory.contacts().introduce(contact(9, "copy")));
    assert!(directory.contacts().introduce(contact(3, "original")), "its own request counts");
    assert!(directory.contacts().introduce(contact(9, "copy")));
    directory.contacts().confirm(&directory.image(), millrace_raft::ReplicaInstance { key, incarnation: 3 });
    assert_eq!(host(), "original", "its session counts");
    assert!(directory.contacts().introduce(contact(4, "moved")));
    directory.contacts().confirm(&directory.image(), millrace_raft::ReplicaInstance { key, incarnation: 4 });
    assert_eq!(host(), "moved", "the session is with the process that has asked");
}

#[test]
fn a_call_is_lost_at_once_if_the_peer_does_not_know_its_subsystem() {
    let is_lost = |protocol| {
        let message = SubsystemMessage { subsystem: Subsystem::BrokerCalls, body: Bytes::from_static(b"body") };
        let effects = step(&mut greeted(protocol), SessionsEvent::SendToSubsystem { to: BrokerId(1), message });
        effects.iter().any(|effect| matches!(effect, SessionsEffect::CallsLost(BrokerId(1))))
    };
    assert_eq!([3, PROTOCOL].map(is_lost), [true, false]);
}

fn the_first_release_gets_only_subsystems_that_it_knows() {
    let is_sent = |protocol, subsystem| {
        let mut side = greeted(protocol);
        let message = SubsystemMessage { subsystem, body: Bytes::from_static(b"body") };
        let mut effects = step(&mut side, SessionsEvent::SendToSubsystem { to: BrokerId(1), message });
        effects.extend(step(&mut side, SessionsEvent::TurnEnded));
        effects.iter().any(|effect| matches!(effect, SessionsEffect::Socket(SocketEffect::Write { .. })))
    };
    assert!(is_sent(OLDEST_PROTOCOL, Subsystem::Metadata) && is_sent(PROTOCOL, Subsystem::Operations));
    assert!(!is_sent(OLDEST_PROTOCOL, Subsystem::Operations) && !is_sent(OLDEST_PROTOCOL, Subsystem::Calls));
}

#[test]
fn a_new_subsystem_is_not_sent_to_the_first_release() {
    the_first_release_gets_only_subsystems_that_it_knows();
    let scenario: fn() = the_first_release_gets_only_subsystems_that_it_knows;
    assert_noticed("sessions/tests/membership.rs", &[(Mutation::SendUnknownSubsystem, scenario)]);
}

#[test]
fn a_restored_copy_does_not_end_the_session_of_its_original() {
    let mut side = greeted(PROTOCOL);
    let original = side.core.peer().session();
    let SessionsEvent::Accepted { frame, .. } = hello(1, 2, PROTOCOL) else { unreachable!("a hello") };
    let Ok(crate::sessions::PeerFrame::Hello(hello)) = crate::sessions::decode(frame) else { unreachable!("a hello") };
    let copy = Hello { starts: vec![StartId { incarnation: 1 << millrace_types::START_BITS, nonce: 2 }], ..hello };
    step(&mut side, SessionsEvent::Accepted { connection: 10, frame: hello_frame(&copy).slice(LENGTH_LEN..) });
    assert_eq!(side.core.peer().session(), original);
}

#[test]
fn a_copy_that_displaces_its_original_is_noticed() {
    assert_noticed(
        "a_copy_that_displaces_its_original_is_noticed",
        &[(Mutation::CopyDisplacesOriginal, a_restored_copy_does_not_end_the_session_of_its_original)],
    );
}
