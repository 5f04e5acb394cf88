//! The brokers that this broker keeps sessions with, and their addresses.
//!
//! A broker that was away may know none of the present members from its log. So addresses also come from knocks, and
//! the newest process start of a data directory wins (membership G6, G7).

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::{Image, PeerAddress};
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

    /// Adds a contact that its own broker has stated. It replaces the contact of another data directory, so the caller
    /// must check that the broker is unreachable. Returns whether anything changed.
    pub fn introduce(&self, contact: Contact) -> bool {
        self.put(contact, true)
    }

    /// Adds a contact that a third broker has passed on. Returns whether anything changed.
    pub fn hear_of(&self, contact: Contact) -> bool {
        self.put(contact, false)
    }

    fn put(&self, contact: Contact, may_change_directory: bool) -> bool {
        let mut known = self.known.write();
        let is_news = match known.get(&contact.broker) {
            None => known.len() < MAX_CONTACTS,
            Some(old) if old.directory == contact.directory => {
                // A broker that is admitted again at another address has no incarnation yet.
                old.incarnation < contact.incarnation || (old.incarnation == 0 && *old != contact)
            }
            Some(_) => may_change_directory,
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
            self.put(contact.clone(), old.get(&contact.broker) != Some(contact));
        }
    }
}

/// The contacts in `image`. An admission replaces the registration of an older directory with the same id.
fn contacts(image: &Image) -> BTreeMap<BrokerId, Contact> {
    let registered = image.brokers().values().filter_map(|broker| {
        let (directory, incarnation) = (broker.directory, broker.incarnation);
        Some(Contact { broker: broker.id, directory, incarnation, address: broker.peer.clone()? })
    });
    let admitted = image.membership().admitted.iter().map(|(id, admission)| Contact {
        broker: *id,
        directory: admission.directory,
        incarnation: 0,
        address: admission.peer.clone(),
    });
    registered.chain(admitted).map(|contact| (contact.broker, contact)).collect()
}
