//! The other brokers, and the queues to them.

use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_cluster::sessions::{PeerStatus, Shortcuts};
use millrace_replica::{SEND_BUDGET_BYTES, SendBudget};
use millrace_types::BrokerId;

use super::arbiters::ArbiterState;
use crate::calls::CallRouter;
use crate::config::Members;
use crate::peer::ends::SocketHandles;
use crate::peer::handoff::{SocketEventQueue, SocketQueue};
use crate::peer::outlet::Outlets;
use crate::peer::tls::PeerTls;

/// The other brokers, and the queues to them.
#[derive(Debug)]
pub struct PeerState {
    /// The brokers of the cluster file; `None` without one.
    pub(crate) members: Option<Arc<ArcSwap<Members>>>,
    /// The queues to and from the threads of the peer sockets; `None` if `peer.listener` is off.
    pub queues: Option<(Arc<SocketQueue>, Arc<SocketEventQueue>)>,
    /// Tells which messages of replicas may bypass the sessions actor.
    pub(crate) shortcuts: Arc<Shortcuts>,
    /// Takes the frames of those messages.
    pub(crate) outlets: Arc<Outlets>,
    /// The protection of connections to other brokers; `None` if `peer.listener` is off.
    pub(crate) tls: Option<PeerTls>,
    /// Lets any thread check whether a peer has closed its connections.
    pub(crate) ends: Arc<SocketHandles>,
    /// The memory budget for messages queued for other brokers.
    pub(crate) send_budget: Arc<SendBudget>,
    /// The calls to and from other brokers in the name of a user.
    pub calls: CallRouter,
    report: ArcSwap<PeerReport>,
}

impl PeerState {
    pub(super) fn new(
        members: Option<Members>,
        tls: Option<PeerTls>,
        arbiters: &ArbiterState,
        [windows, calls]: [usize; 2],
    ) -> Self {
        let placement = arbiters.placement;
        let inbox = arbiters.inbox(arbiters.placement.sessions());
        let queues = || (Arc::new(SocketQueue::new(placement.arbiters())), SocketEventQueue::new(Arc::clone(inbox)));
        let queues = tls.is_some().then(queues);
        let send_budget = Arc::new(SendBudget::new(SEND_BUDGET_BYTES).with_windows(windows.min(4 * SEND_BUDGET_BYTES)));
        Self {
            calls: CallRouter::new(queues.as_ref().map(|(_, arrivals)| Arc::clone(arrivals)), calls),
            members: members.map(|members| Arc::new(ArcSwap::from_pointee(members))),
            queues,
            tls,
            ends: Arc::default(),
            shortcuts: Arc::default(),
            outlets: Arc::new(Outlets::new(Arc::clone(&send_budget))),
            send_budget,
            report: ArcSwap::default(),
        }
    }

    /// Whether calls to and from other brokers may carry records and changes.
    pub(super) fn relays_everything(&self, has_acls: bool) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.relays_everything(has_acls))
    }

    /// Returns the latest report about the sessions with other brokers.
    pub fn report(&self) -> Arc<PeerReport> {
        self.report.load_full()
    }

    /// Publishes a report about the sessions with other brokers.
    pub(crate) fn set_report(&self, report: PeerReport) {
        self.report.store(Arc::new(report));
    }

    /// Whether the cluster has other brokers now, reachable or not.
    pub(crate) fn has_other_brokers(&self) -> bool {
        !self.report.load().sessions.is_empty()
    }
}

/// The latest report about the sessions with other brokers.
#[derive(Debug, Clone, Default)]
pub struct PeerReport {
    /// The session status of each peer broker.
    pub sessions: Vec<(BrokerId, PeerStatus)>,
    /// The number of replicas that have yet to be notified that their leader is unreachable.
    pub waiting: usize,
}
