//! Counts the connections of each client, for operators.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The client id, the principal and the IP address of a client.
pub type ClientName = [Arc<str>; 3];

/// The number of connections by client. Invariant: no count is zero.
#[derive(Debug, Default)]
pub struct ClientCounts(Mutex<BTreeMap<ClientName, usize>>);

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ClientCountGuard(Arc<ClientCounts>, ClientName);

impl ClientCounts {
    pub(crate) fn add(self: &Arc<Self>, name: ClientName) -> ClientCountGuard {
        *self.0.lock().entry(name.clone()).or_default() += 1;
        ClientCountGuard(Arc::clone(self), name)
    }

    /// Returns the `most` clients with the most connections.
    pub fn busiest(&self, most: usize) -> Vec<(ClientName, usize)> {
        let mut all: Vec<_> = self.0.lock().iter().map(|(name, count)| (name.clone(), *count)).collect();
        all.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        all.truncate(most);
        all
    }
}

impl Drop for ClientCountGuard {
    fn drop(&mut self) {
        let Self(client_counts, name) = self;
        let mut counts = client_counts.0.lock();
        match counts.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(name)),
        }
    }
}
