//! Counts the connections of each client, for operators.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The client id, the principal and the IP address of a client.
pub type ClientName = [Arc<str>; 3];

/// The number of connections by client. Invariant: no count is zero.
#[derive(Debug, Default)]
pub struct Roster(Mutex<BTreeMap<ClientName, usize>>);

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct Listed(Arc<Roster>, ClientName);

impl Roster {
    pub(crate) fn add(self: &Arc<Self>, name: ClientName) -> Listed {
        *self.0.lock().entry(name.clone()).or_default() += 1;
        Listed(Arc::clone(self), name)
    }

    /// Returns the `most` clients with the most connections.
    pub fn busiest(&self, most: usize) -> Vec<(ClientName, usize)> {
        let mut all: Vec<_> = self.0.lock().iter().map(|(name, count)| (name.clone(), *count)).collect();
        all.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        all.truncate(most);
        all
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let Self(roster, name) = self;
        let mut counts = roster.0.lock();
        match counts.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(name)),
        }
    }
}
