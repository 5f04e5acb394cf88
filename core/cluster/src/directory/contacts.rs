//! The brokers that this broker keeps sessions with, and their addresses.
//!
//! A broker that was down for long may find none of the current members in its metadata log. So it also learns
//! addresses from discovery requests. Of two addresses for one data directory,
//! the one with the higher incarnation (count of process starts) wins (membership G6, G7).
//!
//! A broker that runs on a copy of a disk may report a higher incarnation than the original broker, and so replace the
//! original's address. The original restores its address when it sends a discovery request, begins a session or
//! registers.
//!
//! A broker learns the addresses of its peers from registrations, admissions, discovery requests and gossip.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::{Broker, Image, PeerAddress};
use millrace_raft::ReplicaInstance;
use millrace_types::{BrokerId, DirectoryId, Incarnation};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

/// The maximum number of contacts. Once it is reached, contacts of further brokers are ignored.
const MAX_CONTACTS: usize = 4_096;

/// The address of one broker process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The broker.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// The incarnation (count of process starts) of the process at this address. It is 0 for a broker that is admitted
    /// but not yet registered.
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

    /// Adds a contact that a broker has reported about itself. It can replace the contact of another process with that
    /// broker id, so the caller must first check that the broker is unreachable.
    ///
    /// Returns whether anything changed.
    pub fn introduce(&self, contact: Contact) -> bool {
        self.put(contact, |old, new| is_newer(old, new) || old.directory != new.directory || has_moved(old, new))
    }

    /// Adds a contact that one broker has reported about another. It only replaces the contact of an earlier process on
    /// the same data directory. Returns whether anything changed.
    pub fn hear_of(&self, contact: Contact) -> bool {
        self.put(contact, is_newer)
    }

    /// Notes that a session has begun with `process`. If the stored contact has a higher incarnation than `process`, it
    /// came from a copy of the disk. The address registered in `image` then replaces it.
    pub fn confirm(&self, image: &Image, process: ReplicaInstance) {
        let registered = image.broker(process.key.broker).filter(|broker| broker.directory == process.key.directory);
        if let Some(contact) = registered.and_then(contact_of) {
            self.put(contact, |old, new| old.directory == new.directory && old.incarnation > process.incarnation);
        }
    }

    /// Stores `contact` if its broker has no contact yet, or if `replaces(old, new)` is true. Returns whether anything
    /// changed.
    fn put(&self, contact: Contact, replaces: impl FnOnce(&Contact, &Contact) -> bool) -> bool {
        let mut known = self.known.write();
        let is_changed = match known.get(&contact.broker) {
            None => known.len() < MAX_CONTACTS,
            Some(old) => *old != contact && replaces(old, &contact),
        };
        if is_changed {
            known.insert(contact.broker, contact);
        }
        is_changed
    }

    /// Updates the contacts after the metadata has changed from `before` to `image`: stores the addresses in `image`
    /// unless newer ones are known, and drops the brokers that have left the cluster.
    pub fn follow(&self, before: &Image, image: &Image) {
        let old = contacts(before);
        let new = contacts(image);
        let has_left = |contact: &Contact| {
            let was_named = old.get(&contact.broker).is_some_and(|named| named.directory == contact.directory);
            image.membership().has_removed(contact.directory) || (was_named && !new.contains_key(&contact.broker))
        };
        self.known.write().retain(|_, contact| !has_left(contact));
        for contact in new.values() {
            let has_changed = old.get(&contact.broker) != Some(contact);
            // The metadata log wins even if the incarnations are equal. A copy of the disk may have reported the same
            // incarnation with a different address.
            self.put(contact.clone(), |known, new| {
                if known.directory == new.directory { known.incarnation <= new.incarnation } else { has_changed }
            });
        }
    }
}

/// Whether `new` is a later process on the same data directory. An `old` incarnation of 0 is always replaced: that
/// broker was only admitted, and may have been admitted again at another address.
fn is_newer(old: &Contact, new: &Contact) -> bool {
    old.directory == new.directory && (old.incarnation < new.incarnation || old.incarnation == 0)
}

/// Whether the address has changed. A broker's own report of its address counts even with a lower incarnation.
///
/// Otherwise a copy of the broker's disk could win by restarting more often than the original. The copy's address would
/// stay here, and the original would never be dialed. If a late report from a dead process sets a wrong address, the
/// next report corrects it.
fn has_moved(old: &Contact, new: &Contact) -> bool {
    old.address != new.address
}

fn contact_of(broker: &Broker) -> Option<Contact> {
    let directory = broker.directory;
    let incarnation = broker.incarnation;
    Some(Contact { broker: broker.id, directory, incarnation, address: broker.peer.clone()? })
}

/// The contacts in `image`. One broker id can appear twice: registered with its old data directory, and admitted with a
/// new one. The new directory then wins.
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
