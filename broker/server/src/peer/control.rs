//! The state of the control thread, which opens every connection and chooses the thread that serves it.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_cluster::Directory;
use millrace_cluster::sessions::LinkId;
use millrace_types::BrokerId;
use tokio::sync::mpsc;

use super::common::PeerContext;
use super::handoff::{CONTROL_THREAD, SocketQueue};
use super::links::Links;
use super::names::DnsCache;
use super::opened::OpenedConnection;
use super::peer_acceptor::{InboundConnection, PeerAcceptor};
use crate::config::{Members, PeerAddress};

/// The state that the tasks of the control thread share.
pub(super) struct Io {
    pub(super) members: Option<Arc<ArcSwap<Members>>>,
    pub(super) inbound_connections: mpsc::Sender<InboundConnection>,
    pub(super) names: DnsCache,
    pub(super) common: PeerContext,
    /// Accepted connections that have not sent a hello yet.
    pub(super) peer_acceptor: PeerAcceptor,
    pub(super) cluster_id: String,
    pub(super) links: Rc<Links>,
    pub(super) queue: Arc<SocketQueue>,
    /// The number of connections so far.
    pub(super) opened: Cell<u64>,
    pub(super) broker: BrokerId,
    pub(super) channels: u8,
}

/// Returns the peer address of `broker`. An address in the cluster file (`members`) overrides the one that the broker
/// announced, since the file may deliberately name a relay or another interface.
pub(crate) fn address_of(
    members: Option<&ArcSwap<Members>>,
    directory: &Directory,
    broker: BrokerId,
) -> Option<PeerAddress> {
    let listed = members.and_then(|members| members.load().address(broker).cloned());
    listed.or_else(|| directory.contacts().get(broker)?.address.to_string().parse().ok())
}

impl Io {
    pub(super) fn address_of(&self, broker: BrokerId) -> Option<PeerAddress> {
        address_of(self.members.as_deref(), &self.common.directory, broker)
    }

    /// Returns the id for a new connection with `broker`. It is never reused, and decides the connection's thread.
    pub(super) fn new_link(&self, broker: BrokerId, channel: u8) -> LinkId {
        let thread = thread_for(self.broker, broker, channel, self.channels, self.queue.record_threads());
        self.opened.set(self.opened.get() + 1);
        self.queue.link_id(thread, self.opened.get())
    }

    /// Has a new connection served by its thread.
    pub(super) fn hand_over(&self, opened: OpenedConnection) {
        match self.queue.thread_of(opened.id) {
            CONTROL_THREAD => self.links.open(opened),
            thread => self.queue.of_thread(thread).send_opened(opened),
        }
    }
}

/// Returns the thread for a channel of the session with `peer`. The channels of peers with consecutive ids go round the
/// record threads, so that few peers still use all threads.
fn thread_for(me: BrokerId, peer: BrokerId, channel: u8, channels: u8, record_threads: usize) -> usize {
    let Some(number) = usize::from(channel).checked_sub(1) else { return CONTROL_THREAD };
    let rank = (peer.0.unsigned_abs() as usize).saturating_sub(usize::from(peer > me));
    1 + (rank % record_threads * usize::from(channels) + number) % record_threads
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_three_brokers_uses_four_record_threads() {
        for me in 1..=3 {
            let peers = (1..=3).filter(|peer| *peer != me);
            let of = |peer, channel| thread_for(BrokerId(me), BrokerId(peer), channel, 2, 4);
            let mut threads: Vec<usize> = peers.flat_map(|peer| [of(peer, 0), of(peer, 1), of(peer, 2)]).collect();
            threads.sort_unstable();
            assert_eq!(threads, [CONTROL_THREAD, CONTROL_THREAD, 1, 2, 3, 4], "broker {me}");
        }
    }
}
