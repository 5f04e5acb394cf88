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
    /// The partitions of which the next fetch has to tell.
    changed: BTreeSet<Slot>,
    /// The partitions that are not wanted for now, and since when the last of them is.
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
    /// Files a partition of this broker. It `has_moved` if the broker does not have its position.
    pub(super) fn file(&mut self, now: Instant, slot: Slot, is_wanted: bool, has_moved: bool) {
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

    /// Returns the contents of the next fetch, and takes it for sent.
    pub(super) fn take_changes(&mut self, opens: bool) -> Changes {
        let changed = std::mem::take(&mut self.changed);
        if std::mem::take(&mut self.needs_all) || self.id == 0 {
            self.known.clone_from(&self.wanted);
            self.topics.clear();
            self.epoch = OPEN_EPOCH;
            let id = self.id;
            let epoch = if opens { OPEN_EPOCH } else { SESSIONLESS_EPOCH };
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
