//! Decides which parts of the broker to notify when a partition's leader or in-sync replicas change.

use std::sync::Arc;

#[cfg(doc)]
use millrace_cluster::Directory;
#[cfg(doc)]
use millrace_cluster::leaders::LeadersEvent;
#[cfg(doc)]
use millrace_cluster::sessions::SessionsEvent;
use millrace_metadata::Image;
use millrace_replica::PartitionView;

#[cfg(doc)]
use crate::coordinator::CoordinatorEvent;
use crate::coordinator::CoordinatorId;
#[cfg(doc)]
use crate::metadata_core::MetadataEvent;

/// A notification about one replica, from its host to other parts of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Announcement {
    /// The leader or the in-sync replicas have changed. The host wakes the requests that waited for a leader
    /// ([`Directory::settle`]).
    ///
    /// In a cluster, two more cores are notified. The core that manages the sessions with other brokers gets
    /// [`SessionsEvent::Leader`], and the table of partition leaders gets [`LeadersEvent::View`].
    Leader,
    /// The partition has its first leader: the metadata core receives [`MetadataEvent::ReplicaLed`].
    FirstLeader,
    /// Start the partition's coordinator. If the partition's previous coordinator is still stopping, the start is
    /// deferred until it has stopped.
    StartCoordinator(CoordinatorId),
    /// The partition's coordinator receives [`CoordinatorEvent::View`].
    TellCoordinator(CoordinatorId),
}

/// Turns changes in a replica's published state (`PartitionView`) into notifications.
///
/// The replica itself only updates that state, so the host polls [`Announcer::announce`] after the replica has handled
/// events.
#[derive(Debug)]
pub(super) struct Announcer {
    view: Arc<PartitionView>,
    /// The coordinator that keeps its state in this partition, if there is one.
    coordinator: Option<CoordinatorId>,
    /// The view's change counter at the last call to `announce`.
    announced_changes: u64,
    /// Whether [`Announcement::FirstLeader`] was returned.
    led: bool,
    /// Whether [`Announcement::StartCoordinator`] was returned.
    coordinates: bool,
}

impl Announcer {
    /// Creates the announcer for a replica that has not handled any event yet.
    #[must_use]
    pub(super) fn new(view: Arc<PartitionView>, image: &Image) -> Self {
        let coordinator = CoordinatorId::of(image, view.partition);
        Self { view, coordinator, announced_changes: 0, led: false, coordinates: false }
    }

    pub(super) const fn view(&self) -> &Arc<PartitionView> {
        &self.view
    }

    /// Whether the partition has had a leader, here or elsewhere, since the replica started.
    #[must_use]
    pub(super) const fn has_been_led(&self) -> bool {
        self.led
    }

    /// Returns the notifications that are due, in the order to send them.
    pub(super) fn announce(&mut self) -> Vec<Announcement> {
        let changes = self.view.changes();
        if std::mem::replace(&mut self.announced_changes, changes) == changes {
            return Vec::new();
        }
        let mut news = vec![Announcement::Leader];
        // Announce the first leader even if it is on another broker, because this broker can now direct clients to it.
        if self.view.leader().is_some() && !std::mem::replace(&mut self.led, true) {
            news.push(Announcement::FirstLeader);
        }
        let Some(id) = self.coordinator else { return news };
        // Start the coordinator only the first time this broker leads. If the leadership then moves away, the
        // coordinator keeps running, because the leadership may return. Meanwhile it answers `NOT_COORDINATOR`.
        if self.view.leader_epoch().is_some() && !std::mem::replace(&mut self.coordinates, true) {
            news.push(Announcement::StartCoordinator(id));
        }
        if self.coordinates {
            news.push(Announcement::TellCoordinator(id));
        }
        news
    }
}
