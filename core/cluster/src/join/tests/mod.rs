//! Tests of joining and founding.

mod five;
mod members;
mod model;
mod races;
mod search;
mod wire;

use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Broker, BrokerRole, Change, Entry, Image, LocalState, PeerAddress, apply};
use millrace_types::{BrokerId, DirectoryId};
use uuid::Uuid;

use super::Member;
use crate::directory::Contact;

fn directory(number: u128) -> DirectoryId {
    DirectoryId(Uuid::from_u128(number))
}

fn address(place: usize) -> PeerAddress {
    PeerAddress { host: String::new(), port: u16::try_from(place).unwrap() }
}

/// The first process of broker `id` in the cluster "c". Its directory id and its port both equal `id`.
pub(crate) fn member(id: u16) -> Member {
    let broker = BrokerId(id.into());
    let address = address(id.into());
    let contact = Contact { broker, directory: directory(id.into()), incarnation: 1, address };
    Member { cluster_id: "c".to_owned(), founder: directory(0), contact }
}

fn registration(member: &Member) -> Change {
    let Contact { broker: id, directory, incarnation, address } = member.contact.clone();
    let role = BrokerRole::Data;
    let peer = Some(address);
    let feature_level = FEATURE_LEVEL;
    let endpoints = Vec::new();
    Change::RegisterBroker(Broker {
        id,
        rack: None,
        endpoints,
        directory,
        incarnation,
        role,
        peer,
        feature_level,
        policy: [].into(),
    })
}

/// The metadata of a cluster that `founder` has founded alone, at the current feature level.
pub(crate) fn founded(founder: &Member) -> Image {
    let genesis = Change::Genesis { cluster_id: founder.cluster_id.clone(), acceptors: Vec::new(), level: 0 };
    let level = Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
    let mut image = Image::new(LocalState::default());
    apply(&mut image, &Entry::new(vec![genesis, registration(founder), level])).unwrap();
    image
}
