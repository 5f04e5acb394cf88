//! The brokers that this broker keeps sessions with, and their addresses.
//!
//! A broker that was away may know none of the present members from its log. So addresses also come from knocks, and
//! the newest process start of a data directory wins (membership G6, G7). A copy of a disk can state a start that
//! the original never had, so the original's knocks, sessions and registrations correct that.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::{Broker, Image, PeerAddress};
use millrace_raft::ReplicaInstance;
use millrace_types::{BrokerId, DirectoryId, Incarnation};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

/// The most contacts that are kept for brokers which the metadata log does not name.
const MAX_CONTACTS: usize = 4_096;

/// The address of one broker process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The broker.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// The process start that has the address; 0 for a broker that was only admitted.
    pub incarnation: Incarnation,
    /// The peer address.
    pub address: PeerAddress,
}

/// The newest known contact of each broker. Any thread reads and adds contacts.
#[derive(Debug, Default)]
pub struct Contacts {
    known: RwLock<BTreeMap<BrokerId, Contact>>,
}

impl Contacts {
    /// The contact of `broker`.
    #[must_use]
    pub fn get(&self, broker: BrokerId) -> Option<Contact> {
        self.known.read().get(&broker).cloned()
    }

    /// All contacts, by broker id. They may include this broker.
    #[must_use]
    pub fn all(&self) -> Vec<Contact> {
        self.known.read().values().cloned().collect()
    }

    /// The brokers that have a contact.
    #[must_use]
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        self.known.read().keys().copied().collect()
    }

    /// Adds a contact that its own broker has stated. It replaces any other, so the caller must check that the broker
    /// is unreachable. Returns whether anything changed.
    pub fn introduce(&self, contact: Contact) -> bool {
        self.put(contact, |old, new| is_newer(old, new) || old.directory != new.directory || has_moved(old, new))
    }

    /// Adds a contact that a third broker has passed on. Returns whether anything changed.
    pub fn hear_of(&self, contact: Contact) -> bool {
        self.put(contact, is_newer)
    }

    /// Notes that a session has begun with `process`. A contact with a later start came from a copy of its disk, so the
    /// registered address takes its place.
    pub fn confirm(&self, image: &Image, process: ReplicaInstance) {
        let registered = image.broker(process.key.broker).filter(|broker| broker.directory == process.key.directory);
        if let Some(contact) = registered.and_then(contact_of) {
            self.put(contact, |old, new| old.directory == new.directory && old.incarnation > process.incarnation);
        }
    }

    /// Stores `contact` if its broker has none, or if `replaces` holds for the old and the new one.
    fn put(&self, contact: Contact, replaces: impl FnOnce(&Contact, &Contact) -> bool) -> bool {
        let mut known = self.known.write();
        let is_news = match known.get(&contact.broker) {
            None => known.len() < MAX_CONTACTS,
            Some(old) => *old != contact && replaces(old, &contact),
        };
        if is_news {
            known.insert(contact.broker, contact);
        }
        is_news
    }

    /// Takes over the addresses that `image` has and `before` had not, and drops brokers that have left the image.
    pub fn follow(&self, before: &Image, image: &Image) {
        let (old, new) = (contacts(before), contacts(image));
        let has_left = |contact: &Contact| {
            let was_named = old.get(&contact.broker).is_some_and(|named| named.directory == contact.directory);
            image.membership().has_removed(contact.directory) || (was_named && !new.contains_key(&contact.broker))
        };
        self.known.write().retain(|_, contact| !has_left(contact));
        for contact in new.values() {
            let has_changed = old.get(&contact.broker) != Some(contact);
            // The log also wins for the same start, which a copy of the disk may have stated with its own address.
            self.put(contact.clone(), |known, new| {
                if known.directory == new.directory { known.incarnation <= new.incarnation } else { has_changed }
            });
        }
    }
}

/// Whether `new` is a later process on the same data directory. A broker that is admitted again at another address has
/// no incarnation yet.
fn is_newer(old: &Contact, new: &Contact) -> bool {
    old.directory == new.directory && (old.incarnation < new.incarnation || old.incarnation == 0)
}

/// A broker's own knock counts even with an earlier start. Otherwise a copy of its disk that has started more often
/// would keep the dials away from it for ever. A late knock of an ended process is corrected by the next knock.
fn has_moved(old: &Contact, new: &Contact) -> bool {
    old.address != new.address
}

fn contact_of(broker: &Broker) -> Option<Contact> {
    let (directory, incarnation) = (broker.directory, broker.incarnation);
    Some(Contact { broker: broker.id, directory, incarnation, address: broker.peer.clone()? })
}

/// The contacts in `image`. An admission replaces the registration of an older directory with the same id.
fn contacts(image: &Image) -> BTreeMap<BrokerId, Contact> {
    let registered = image.brokers().values().filter_map(contact_of);
    let admitted = image.membership().admitted.iter().map(|(id, admission)| Contact {
        broker: *id,
        directory: admission.directory,
        incarnation: 0,
        address: admission.peer.clone(),
    });
    registered.chain(admitted).map(|contact| (contact.broker, contact)).collect()
}
