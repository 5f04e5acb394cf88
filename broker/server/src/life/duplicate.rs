//! Keeps a copy of the only acceptor's data directory from registering and from serving clients.
//!
//! A copy of any other directory serves nothing, since it cannot register without the brokers that refuse it. The only
//! acceptor needs no other broker to register, so its copy would acknowledge writes that the cluster never has.
//! A copy that knows that it is one first waits in `restored.rs`. A timer can end that wait, so it passes here too.
//!
//! At its start, the only acceptor waits up to a second for a session with a peer. If a peer refuses it because another
//! process runs with its id, it serves no client until it has a session. If that refusal comes after it has begun to
//! serve, it exits with code 1. It also exits if a peer refuses it as *stale*, which means that the peer knows a later
//! start of its directory.

use std::sync::Arc;
use std::time::Duration;

use millrace_node::metadata_core::{MetadataCore, MetadataEvent};
use millrace_raft::ReplicaKey;
use millrace_types::Instant;

use super::reminder::WarningTimer;
use crate::inbox::message::ArbiterMessage;
use crate::state::{PeerState, RemovalReason, ServerState};

/// How long the only acceptor waits at startup for another broker to accept or refuse it. The others may be down.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How often that wait checks the sessions.
const INTERVAL: Duration = Duration::from_millis(5);

/// How often a broker checks the sessions if it has begun to serve without one.
const SERVING_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the broker `me` is the only acceptor of a cluster with other brokers, according to its stored metadata.
pub(super) fn needs_acceptance(stored: &MetadataCore, me: ReplicaKey) -> bool {
    stored.started_with_others() && stored.image().is_only_acceptor(me.directory)
}

/// Delays the start until another broker has a session with this one. Without a session the start continues after
/// [`TIMEOUT`], unless this broker was refused as a duplicate. A refusal that comes later stops the broker.
pub(super) async fn until_accepted(shared: &Arc<ServerState>) {
    let start = shared.clock.instant();
    let mut reminder = WarningTimer::new(start);
    while !is_accepted(&shared.peers) {
        let now = shared.clock.instant();
        if !shared.life.was_refused_as_duplicate() && now >= start.after(TIMEOUT) {
            actix_rt::spawn(stop_if_refused(Arc::clone(shared)));
            return;
        }
        if reminder.is_due(now) {
            tracing::error!(
                "not serving clients: the other broker takes this data directory for a copy. If it is one, start on an \
                 empty directory. If it must replace its original, stop both and run `millrace restore declare DIR` on it"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Lets the only acceptor register once it has a session, or from [`TIMEOUT`] after its `start` while no broker has
/// refused it. The registration of a copy would split its metadata log from that of the cluster.
pub(super) async fn release_registration(shared: Arc<ServerState>, start: Instant) {
    let hold = |is_held| {
        let inbox = shared.arbiters.inbox(shared.arbiters.placement.metadata());
        inbox.send(ArbiterMessage::Message(MetadataEvent::HoldRegistration(is_held).into()));
    };
    let mut was_refused = None;
    while !is_accepted(&shared.peers) {
        let is_refused = shared.life.was_refused_as_duplicate() || shared.life.removal_reason().is_some();
        let is_due = is_refused || shared.clock.instant() >= start.after(TIMEOUT);
        if is_due && was_refused.replace(is_refused) != Some(is_refused) {
            hold(is_refused);
            if is_refused {
                tracing::warn!("not registering: another broker refuses this data directory");
            }
        }
        tokio::time::sleep(if is_due { SERVING_INTERVAL } else { INTERVAL }).await;
    }
    hold(false);
}

async fn stop_if_refused(shared: Arc<ServerState>) {
    while !is_accepted(&shared.peers) {
        if shared.life.was_refused_as_duplicate() {
            return shared.life.expel(RemovalReason::Superseded);
        }
        tokio::time::sleep(SERVING_INTERVAL).await;
    }
}

/// Whether this process has ever had a session with another broker.
pub(super) fn is_accepted(peers: &PeerState) -> bool {
    peers.report().sessions.iter().any(|(_, status)| status.sessions > 0)
}
