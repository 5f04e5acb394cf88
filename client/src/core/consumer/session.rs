//! The partitions that are fetched from one broker, and the fetch session that spares repeating them (KIP-227).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;
use uuid::Uuid;

use super::readers::{Slot, put};
use crate::core::cluster::RequestId;

/// The session epoch that opens a session, and closes the one whose id it names.
const OPEN_EPOCH: i32 = 0;
/// The session epoch of a fetch without a session.
const SESSIONLESS_EPOCH: i32 = -1;
/// The shortest time for which a fetch lets the broker wait.
const LEAST_WAIT: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct Session {
    /// The broker's id of the session, or 0 while it has granted none.
    id: i32,
    epoch: i32,
    /// Whether the broker's state is unknown or obsolete, so that the next fetch must name all partitions.
    needs_all: bool,
    /// The fetch in flight, and whether it names all partitions.
    pub(super) in_flight: Option<(RequestId, bool)>,
    /// The partitions to fetch.
    pub(super) wanted: BTreeSet<Slot>,
    /// The partitions that the broker fetches.
    pub(super) known: BTreeSet<Slot>,
    /// The partitions that the next fetch must name or forget, because the broker has outdated facts about them.
    changed: BTreeSet<Slot>,
    /// `held.0` has the partitions of this broker that are not wanted for now, but are expected back. `held.1` is the
    /// time at which a partition was last added to them.
    held: (BTreeSet<Slot>, Instant),
    /// The partitions of which the broker is a follower.
    pub(super) followed: BTreeSet<Slot>,
    /// Until this time, a partition must be served by its leader.
    pub(super) at_leader_until: Instant,
    /// The names of the topics, because newer responses have only their ids.
    pub(super) topics: BTreeMap<Uuid, Arc<str>>,
}

/// The contents of a fetch.
pub(super) struct Changes {
    pub(super) id: i32,
    pub(super) epoch: i32,
    pub(super) named: Vec<Slot>,
    pub(super) forgotten: Vec<Slot>,
}

impl Changes {
    pub(super) const fn names_all(&self) -> bool {
        self.epoch <= OPEN_EPOCH
    }
}

impl Session {
    /// Puts a partition of this broker into `wanted` if it `is_wanted`, and otherwise into `held`. `has_moved` tells
    /// that the broker does not have the partition's current position.
    pub(super) fn set_wanted(&mut self, now: Instant, slot: Slot, is_wanted: bool, has_moved: bool) {
        // `put` inserts the slot if its last argument is true, and otherwise removes it. It returns whether the set has
        // changed.
        if put(&mut self.wanted, slot, is_wanted) || (is_wanted && has_moved) {
            self.changed.insert(slot);
        }
        if put(&mut self.held.0, slot, !is_wanted) && !is_wanted {
            self.held.1 = now;
        }
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.changed.extend(self.wanted.take(&slot));
        self.held.0.remove(&slot);
        self.followed.remove(&slot);
    }

    /// Forgets all partitions, since their slots have changed.
    pub(super) fn clear(&mut self) {
        let topics = std::mem::take(&mut self.topics);
        *self = Self { id: self.id, in_flight: self.in_flight, needs_all: true, topics, ..Self::default() };
    }

    pub(super) const fn restart(&mut self) {
        self.needs_all = true;
    }

    /// How long the broker may hold a fetch. No other partition can join meanwhile. So the wait is short while one is
    /// expected back, and grows with the time for which that one has stayed away.
    pub(super) fn wait(&self, now: Instant, longest: Duration) -> Duration {
        if self.held.0.is_empty() { longest } else { (now.since(self.held.1) / 2).max(LEAST_WAIT).min(longest) }
    }

    /// Returns the contents of the next fetch, and updates the session as if that fetch were sent.
    ///
    /// A fetch that names all partitions asks the broker for a new session if `opens_session`, and otherwise for none.
    pub(super) fn take_changes(&mut self, opens_session: bool) -> Changes {
        let changed = std::mem::take(&mut self.changed);
        if std::mem::take(&mut self.needs_all) || self.id == 0 {
            self.known.clone_from(&self.wanted);
            self.topics.clear();
            self.epoch = OPEN_EPOCH;
            let id = self.id;
            let epoch = if opens_session { OPEN_EPOCH } else { SESSIONLESS_EPOCH };
            return Changes { id, epoch, named: self.wanted.iter().copied().collect(), forgotten: Vec::new() };
        }
        let (named, mut forgotten): (Vec<_>, Vec<_>) = changed.into_iter().partition(|it| self.wanted.contains(it));
        forgotten.retain(|slot| self.known.remove(slot));
        self.known.extend(&named);
        Changes { id: self.id, epoch: self.epoch, named, forgotten }
    }

    /// Notes a response without an error of the whole fetch.
    pub(super) fn answered(&mut self, id: i32) {
        self.id = id;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }
}
