//! The reachable brokers, and how far each has applied the log.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use crate::identity::Proposer;

/// A reachable broker.
#[derive(Debug, Clone)]
pub(super) struct Session {
    /// The process at the other end.
    pub(super) peer: Proposer,
    /// The last metadata epoch that the peer has reported as durably applied.
    pub(super) applied: Option<u64>,
    /// The metadata epoch up to which the peer can serve entries.
    pub(super) reaches: u64,
    /// The id of the last request that the peer forwarded to this broker.
    pub(super) forwarded: u64,
    /// This broker's durable epoch when the session began.
    began_at: u64,
}

impl Session {
    /// Whether the peer has applied the entries that this broker had when the session began.
    pub(super) fn has_caught_up(&self) -> bool {
        self.applied.is_some_and(|applied| applied >= self.began_at)
    }

    /// Whether a command is answered only after this peer has applied the command's entry. A peer that is still
    /// catching up is not waited for, because it would delay every answer (membership J14).
    #[mutation(WaitForNewcomers => true)]
    fn is_awaited(&self) -> bool {
        self.has_caught_up()
    }

    /// Whether the forwarded request `id` counts as a duplicate: this id or a higher one has already arrived. The
    /// request ids of a process only increase (M11).
    #[mutation(ForwardTwice => false)]
    pub(super) fn has_forwarded(&self, id: u64) -> bool {
        id <= self.forwarded
    }
}

/// The sessions that the host has reported.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    live: BTreeMap<BrokerId, Session>,
    /// For each broker whose session has ended: its process, and the id of the last request that it forwarded. Kept to
    /// detect duplicate requests if the same process reconnects.
    ended: BTreeMap<BrokerId, (Proposer, u64)>,
    /// Reachable processes with another history. They take part only in a forced recovery.
    apart: BTreeMap<BrokerId, Proposer>,
}

impl Sessions {
    pub(super) fn up(&mut self, peer: Proposer, epoch: u64) {
        self.apart.remove(&peer.broker);
        let known = self.live.get(&peer.broker).map(|session| (session.peer, session.forwarded));
        let forwarded = known.or_else(|| self.ended.get(&peer.broker).copied());
        let forwarded = forwarded.filter(|(process, _)| *process == peer).map_or(0, |(_, last)| last);
        self.live.insert(peer.broker, Session { peer, applied: None, reaches: 0, forwarded, began_at: epoch });
    }

    pub(super) fn down(&mut self, broker: BrokerId) {
        self.apart.remove(&broker);
        if let Some(session) = self.live.remove(&broker) {
            self.ended.insert(broker, (session.peer, session.forwarded));
        }
    }

    /// Ends the session with `peer`, which stays reachable.
    pub(super) fn set_apart(&mut self, peer: Proposer) {
        self.down(peer.broker);
        self.apart.insert(peer.broker, peer);
    }

    pub(super) fn take_apart(&mut self) -> Vec<Proposer> {
        std::mem::take(&mut self.apart).into_values().collect()
    }

    /// The reachable processes, including those that are set apart.
    pub(super) fn processes(&self) -> impl Iterator<Item = Proposer> + '_ {
        self.live.values().map(|session| session.peer).chain(self.apart.values().copied())
    }

    /// Whether `peer` is among [`Self::processes`].
    pub(super) fn knows(&self, peer: Proposer) -> bool {
        self.has(peer) || self.apart.get(&peer.broker) == Some(&peer)
    }

    /// Returns the session with the process `peer`, if there is one.
    pub(super) fn of(&mut self, peer: Proposer) -> Option<&mut Session> {
        self.live.get_mut(&peer.broker).filter(|session| session.peer == peer)
    }

    /// Whether there is a session with the process `peer`.
    pub(super) fn has(&self, peer: Proposer) -> bool {
        self.live.get(&peer.broker).is_some_and(|session| session.peer == peer)
    }

    /// The process of the present session with `broker`, or else of the last one.
    pub(super) fn last_process(&self, broker: BrokerId) -> Option<Proposer> {
        self.live.get(&broker).map(|session| session.peer).or_else(|| self.ended.get(&broker).map(|ended| ended.0))
    }

    pub(super) fn get(&self, broker: BrokerId) -> Option<&Session> {
        self.live.get(&broker)
    }

    pub(super) fn get_mut(&mut self, broker: BrokerId) -> Option<&mut Session> {
        self.live.get_mut(&broker)
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.live.keys().copied()
    }

    /// Returns the broker that is furthest ahead, if any can serve entries after `epoch`.
    pub(super) fn ahead_of(&self, epoch: u64) -> Option<BrokerId> {
        let farthest = self.live.iter().max_by_key(|(_, session)| session.reaches)?;
        (farthest.1.reaches > epoch).then_some(*farthest.0)
    }

    /// Whether `broker` is reachable, and has not reported `epoch` as applied.
    pub(super) fn lacks(&self, broker: BrokerId, epoch: u64) -> bool {
        self.live.get(&broker).is_some_and(|session| session.applied.unwrap_or(0) < epoch)
    }

    /// Returns the lowest durably applied epoch among the peers, ignoring those that are still catching up or
    /// `degraded`. Returns `None` if no peer is left.
    pub(super) fn least_applied(&self, degraded: &[BrokerId]) -> Option<u64> {
        let fit = self.live.values().filter(|session| !degraded.contains(&session.peer.broker));
        fit.filter(|session| session.is_awaited()).map(|session| session.applied.unwrap_or(0)).min()
    }
}
