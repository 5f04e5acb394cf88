//! Bounds the accepted connections that have not yet finished their handshake and sent their first frame.

use std::collections::BTreeMap;
use std::net::IpAddr;

use millrace_mutation::mutation;

/// The connections whose sender is still unidentified, each with a value of the host.
///
/// A new connection is always admitted, and displaces an older one if necessary. If new connections were refused
/// instead, a few stalled ones would keep all brokers out.
#[derive(Debug)]
pub struct PendingConnections<T> {
    capacity: usize,
    last_ticket: u64,
    waiting: BTreeMap<u64, (IpAddr, T)>,
}

impl<T> PendingConnections<T> {
    /// Creates an empty set for `capacity` connections.
    #[must_use]
    pub const fn new(capacity: usize) -> Self {
        Self { capacity, last_ticket: 0, waiting: BTreeMap::new() }
    }

    /// Adds a connection. Returns its ticket, and the value of the connection that the host must close to make room.
    pub fn enter(&mut self, from: IpAddr, value: T) -> (u64, Option<T>) {
        self.last_ticket += 1;
        self.waiting.insert(self.last_ticket, (from, value));
        let displaced = (self.waiting.len() > self.capacity).then(|| self.displaced()).flatten();
        (self.last_ticket, displaced.and_then(|ticket| self.waiting.remove(&ticket)).map(|(_, value)| value))
    }

    /// Removes a connection that has identified itself or has ended.
    pub fn leave(&mut self, ticket: u64) {
        self.waiting.remove(&ticket);
    }

    /// Chooses the oldest connection of the address that has the most. So a flood from one address displaces only its
    /// own connections.
    #[mutation(DisplaceNewest => Some(self.last_ticket))]
    fn displaced(&self) -> Option<u64> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        self.waiting.values().for_each(|(from, _)| *counts.entry(*from).or_default() += 1);
        let most = counts.values().max();
        self.waiting.iter().find(|(_, (from, _))| counts.get(from) == most).map(|(ticket, _)| *ticket)
    }
}
