//! Tests when gossip starts and stops, and which liveness, load and addresses it publishes.

use std::sync::Arc;

use millrace_cluster::Liveness;
use millrace_metadata::gossip::{Digest, Gossip, GossipEffect, GossipEvent, Location, Process};
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Change, Entry, Image, PeerAddress, apply};
use millrace_types::{BrokerId, DirectoryId, Instant};
use uuid::Uuid;

use super::recorder::Recorder;
use crate::host::GossipInput;
use crate::host::gossip::HostedGossip;
use crate::testing::{BROKER, World};

const OTHER: BrokerId = BrokerId(2);

fn decide(world: &World, change: MembershipChange) {
    let mut image = Image::clone(&world.shared.directory.image());
    apply(&mut image, &Entry { changes: vec![Change::Membership(change)] }).expect("it applies");
    world.shared.directory.publish_image(Arc::new(image));
}

/// Returns the first gossip datagram that broker 2 sends to this broker. The arguments are the incarnation, data
/// directory and peer port that broker 2 states in the datagram.
fn greeting(incarnation: u64, directory: DirectoryId, port: u16) -> GossipInput {
    let mut gossip = Gossip::new(Process { broker: OTHER, start: 1, incarnation }, 0);
    let mut effects = Vec::new();
    let location = Location { directory, address: PeerAddress { host: "moved".to_owned(), port } };
    let measured = GossipEvent::Measured(Digest { stored_bytes: 77, ..Digest::default() }, Some(location));
    for event in [measured, GossipEvent::SessionUp(BROKER), GossipEvent::Brokers([BROKER].into())] {
        gossip.step(Instant::ZERO, event, &mut effects);
    }
    let payload = |effect| if let GossipEffect::Send { payload, .. } = effect { Some(payload) } else { None };
    GossipInput::Datagram(effects.into_iter().find_map(payload).expect("a greeting"))
}

#[test]
fn gossip_runs_while_a_finalized_cluster_has_another_broker() {
    let mut world = World::new(1);
    world.neighbour(2, None);
    let directory = Arc::clone(&world.shared.directory);
    let now = Instant::ZERO;
    let disk = directory.image().broker(OTHER).expect("it is registered").directory;
    let mut host = Recorder::new(&world);
    let mut gossip = HostedGossip::new();
    gossip.session_changed(now, OTHER, true, &mut host);
    gossip.step(now, greeting(5, disk, 1), &mut host);
    assert_eq!((directory.observed().gossip(BROKER), directory.observed().gossip(OTHER)), (None, None));

    decide(&world, MembershipChange::SetFeature(FEATURE_LEVEL));
    gossip.follow(now, &mut host);
    let port = || directory.contacts().get(OTHER).map(|contact| contact.address.port);
    let before = port();
    gossip.step(now, greeting(5, DirectoryId(Uuid::max()), 1), &mut host);
    assert_eq!(port(), before, "only the registered directory may state an address");
    gossip.step(now, greeting(6, disk, 2), &mut host);
    assert_eq!(port(), Some(2));
    let other = directory.observed().gossip(OTHER).expect("it is listed");
    assert_eq!((other.liveness, other.load.map(|load| load.stored_bytes)), (Liveness::Alive, Some(77)));

    decide(&world, MembershipChange::RemoveBroker(OTHER));
    gossip.follow(now, &mut host);
    assert_eq!((directory.observed().gossip(BROKER), directory.observed().gossip(OTHER)), (None, None));
}
