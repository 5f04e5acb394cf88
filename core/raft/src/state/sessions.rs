//! The brokers that are reachable, and the newest incarnation of each replica.

use litemap::LiteMap;
use millrace_types::{BrokerId, Incarnation, Instant};

use crate::identity::{ReplicaInstance, ReplicaKey};

/// How an incarnation compares with those seen before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fence {
    /// An older incarnation: the process has restarted since, so its messages are ignored.
    Stale,
    /// The incarnation that is already known.
    Known,
    /// No incarnation of this replica has been seen before.
    First,
    /// A newer incarnation than the known one: the process has restarted.
    Newer,
}

#[derive(Debug, Clone, Copy)]
struct Session {
    replica: ReplicaInstance,
    /// When the last frame arrived before the session went down; `None` while the session is up.
    silent_since: Option<Instant>,
}

/// The sessions with other brokers, as the host reports them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    by_broker: LiteMap<BrokerId, Session>,
    newest: LiteMap<ReplicaKey, Incarnation>,
}

impl Sessions {
    /// Compares the replica's incarnation with the newest one seen so far, and remembers the newer of the two.
    pub(crate) fn observe(&mut self, replica: ReplicaInstance) -> Fence {
        match self.newest.get(&replica.key) {
            Some(known) if replica.incarnation < *known => Fence::Stale,
            Some(known) if replica.incarnation == *known => Fence::Known,
            known => {
                let fence = if known.is_some() { Fence::Newer } else { Fence::First };
                self.newest.insert(replica.key, replica.incarnation);
                fence
            }
        }
    }

    pub(crate) fn up(&mut self, replica: ReplicaInstance) {
        self.by_broker.insert(replica.key.broker, Session { replica, silent_since: None });
    }

    /// Ends the session with a broker. Returns whether it was reachable before.
    pub(crate) fn down(&mut self, broker: BrokerId, last_frame: Instant) -> bool {
        let Some(session) = self.by_broker.get_mut(&broker) else { return false };
        let was_up = session.silent_since.is_none();
        session.silent_since = Some(session.silent_since.unwrap_or(last_frame));
        was_up
    }

    /// Whether the session with the replica's broker is up.
    pub(crate) fn is_up(&self, key: ReplicaKey) -> bool {
        self.by_broker
            .get(&key.broker)
            .is_some_and(|session| session.replica.key == key && session.silent_since.is_none())
    }

    /// Whether the replica's broker has last been seen with another data directory.
    pub(crate) fn is_replaced(&self, key: ReplicaKey) -> bool {
        self.by_broker.get(&key.broker).is_some_and(|session| session.replica.key != key)
    }

    /// Returns when the last frame from replica `key` arrived before its session went down. Returns `None` if the
    /// session is up, or if there has never been a session.
    pub(crate) fn silent_since(&self, key: ReplicaKey) -> Option<Instant> {
        self.by_broker.get(&key.broker).filter(|session| session.replica.key == key)?.silent_since
    }
}
