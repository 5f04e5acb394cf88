//! Limits the unauthenticated clients: the connections that have not finished their TLS handshake and login (security
//! S24).
//!
//! A new connection is never refused because of these limits. Instead, the unauthenticated client that has made no
//! progress for the longest time is closed. So stalled connections cannot lock out a client, even one with the same
//! address.
//!
//! On an SSL listener that requires no client certificates, a connection stops counting when its handshake is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{
    BrokerConfig, BrokerKey, CONNECTION_AUTHENTICATION_TIMEOUT_MS, MAX_UNAUTHENTICATED_CONNECTIONS,
    MAX_UNAUTHENTICATED_CONNECTIONS_PER_IP, Share,
};
use millrace_pools::Owner;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The limit on the buffers of all unauthenticated clients together, unless the budget is small. Above it,
/// the unauthenticated client with the largest buffers is closed.
const MAX_BYTES: usize = 64 << 20;

/// The number of an unauthenticated client's steps that count as progress. A TLS handshake and a SCRAM login together
/// have fewer.
const MAX_PROGRESS_STEPS: u32 = 10;

/// Unauthenticated clients may always have this many connections, so that a few clients that start together do not
/// close each other.
const MIN_SHARE: usize = 8;

/// The limit because of which an unauthenticated client is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    Time,
    Total,
    PerAddress,
    Memory,
}

impl Limit {
    /// Returns the limit's configuration key, or a word if it has none.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Time => CONNECTION_AUTHENTICATION_TIMEOUT_MS.name,
            Self::Total => MAX_UNAUTHENTICATED_CONNECTIONS.name,
            Self::PerAddress => MAX_UNAUTHENTICATED_CONNECTIONS_PER_IP.name,
            Self::Memory => "memory",
        }
    }
}

/// Yields the limit because of which an unauthenticated client must be closed. It fails once the
/// [`UnauthenticatedGuard`] is dropped.
pub(crate) type Eviction = oneshot::Receiver<Limit>;

/// The unauthenticated clients of a broker.
#[derive(Debug)]
pub struct UnauthenticatedConnections {
    /// The time that an unauthenticated client has for its handshake and its login.
    pub(crate) timeout: Duration,
    total: usize,
    per_address: usize,
    max_bytes: usize,
    table: Mutex<Table>,
}

/// Invariant: `by_address` has exactly the keys of `entries` and no empty set, and `bytes` is the sum over `entries`.
#[derive(Debug, Default)]
struct Table {
    /// The unauthenticated clients in the order of their last progress. Each progress gives an unauthenticated client a
    /// new key.
    entries: BTreeMap<u64, Entry>,
    by_address: BTreeMap<IpAddr, BTreeSet<u64>>,
    bytes: usize,
    last_key: u64,
}

#[derive(Debug)]
struct Entry {
    address: IpAddr,
    bytes: usize,
    dismiss: oneshot::Sender<Limit>,
}

impl Table {
    fn insert(&mut self, entry: Entry) -> u64 {
        self.last_key += 1;
        self.bytes += entry.bytes;
        self.by_address.entry(entry.address).or_default().insert(self.last_key);
        self.entries.insert(self.last_key, entry);
        self.last_key
    }

    fn remove(&mut self, key: u64) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        self.bytes -= entry.bytes;
        if self.by_address.get_mut(&entry.address).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
            self.by_address.remove(&entry.address);
        }
        Some(entry)
    }

    /// The client that has stalled longest. An address with a crowd loses its own, so it ends no other's login.
    fn next_to_dismiss(&self) -> Option<u64> {
        let crowd = self.by_address.values().filter(|keys| keys.len() > MIN_SHARE / 2).max_by_key(|keys| keys.len());
        crowd.and_then(BTreeSet::first).or_else(|| self.entries.keys().next()).copied()
    }

    fn dismiss(&mut self, key: u64, limit: Limit) {
        if let Some(entry) = self.remove(key) {
            // An error means that the connection has ended already.
            let _ended = entry.dismiss.send(limit);
        }
    }
}

impl UnauthenticatedConnections {
    pub(crate) fn of(config: &BrokerConfig) -> Arc<Self> {
        let count = |key: BrokerKey<i64>| usize::try_from(config.get(key)).unwrap_or(1);
        let timeout = Duration::from_millis(config.get(CONNECTION_AUTHENTICATION_TIMEOUT_MS).unsigned_abs());
        let total = count(MAX_UNAUTHENTICATED_CONNECTIONS);
        let per_address = count(MAX_UNAUTHENTICATED_CONNECTIONS_PER_IP);
        let max_bytes = MAX_BYTES.min(config.memory(Share::Connections) / 2);
        Arc::new(Self { timeout, total, per_address, max_bytes, table: Mutex::default() })
    }

    /// Adds a new connection from `address`, and dismisses another unauthenticated client if a limit is reached.
    ///
    /// `connections` has the limits on client connections, in total and from one address. Unauthenticated clients get
    /// at most half of each, since a new client is refused at those limits.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        connections: [usize; 2],
    ) -> (UnauthenticatedGuard, Eviction) {
        let [total, per_address] = connections.map(|limit| MIN_SHARE.max(limit / 2));
        let total = self.total.min(total);
        let per_address = self.per_address.min(per_address);
        let address = address.to_canonical();
        let mut table = self.table.lock();
        let same = table.by_address.get(&address).filter(|keys| keys.len() >= per_address);
        if let Some(&oldest) = same.and_then(BTreeSet::first) {
            table.dismiss(oldest, Limit::PerAddress);
        }
        while table.entries.len() >= total
            && let Some(oldest) = table.next_to_dismiss()
        {
            table.dismiss(oldest, Limit::Total);
        }
        let (dismiss, eviction) = oneshot::channel();
        let key = table.insert(Entry { address, bytes: 0, dismiss });
        (UnauthenticatedGuard { all: Arc::clone(self), address, key, bytes: 0, steps: 0 }, eviction)
    }

    /// Returns the number of unauthenticated clients, and the bytes of their buffers.
    pub fn load(&self) -> (usize, usize) {
        let table = self.table.lock();
        (table.entries.len(), table.bytes)
    }
}

/// Counts one connection as an unauthenticated client until it is dropped.
#[derive(Debug)]
pub(crate) struct UnauthenticatedGuard {
    all: Arc<UnauthenticatedConnections>,
    address: IpAddr,
    key: u64,
    bytes: usize,
    steps: u32,
}

impl UnauthenticatedGuard {
    /// The owner of the work for the handshake.
    pub(crate) fn owner(&self) -> Owner {
        Owner::Address(self.address.to_string().into())
    }

    /// Records a step of the handshake or the login. The unauthenticated client becomes the last one to be closed for a
    /// new one.
    pub(crate) fn progress(&mut self) {
        if self.steps < MAX_PROGRESS_STEPS {
            self.steps += 1;
            let mut table = self.all.table.lock();
            if let Some(entry) = table.remove(self.key) {
                self.key = table.insert(entry);
            }
        }
    }

    /// Records that the connection's buffers have `bytes` now.
    pub(crate) fn holds(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.bytes, bytes) == bytes {
            return;
        }
        let table = &mut *self.all.table.lock();
        let Some(entry) = table.entries.get_mut(&self.key) else { return };
        table.bytes = table.bytes - std::mem::replace(&mut entry.bytes, bytes) + bytes;
        while table.bytes > self.all.max_bytes
            && let Some((&largest, _)) = table.entries.iter().rev().max_by_key(|(_, entry)| entry.bytes)
        {
            table.dismiss(largest, Limit::Memory);
        }
    }
}

impl Drop for UnauthenticatedGuard {
    fn drop(&mut self) {
        self.all.table.lock().remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unauthenticated_clients(total: usize, per_address: usize) -> Arc<UnauthenticatedConnections> {
        let limits = [(Limit::Total, total), (Limit::PerAddress, per_address)];
        UnauthenticatedConnections::of(
            &BrokerConfig::new(limits.map(|(limit, value)| (limit.name(), value.to_string()))).unwrap(),
        )
    }

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn the_unauthenticated_client_that_has_stalled_longest_makes_room() {
        let all = unauthenticated_clients(3, 2);
        let [mut other, mut first, mut second] = [2, 1, 1].map(|last| all.admit(address(last), [100; 2]));
        first.0.progress();
        let mut third = all.admit("::ffff:10.0.0.1".parse().unwrap(), [100; 2]);
        assert_eq!(second.1.try_recv(), Ok(Limit::PerAddress));
        assert!(other.1.try_recv().is_err() && first.1.try_recv().is_err());
        let _fourth = all.admit(address(3), [100; 2]);
        assert_eq!(other.1.try_recv(), Ok(Limit::Total));
        assert!(third.1.try_recv().is_err());
    }

    #[test]
    fn unauthenticated_clients_leave_half_of_the_connections_to_known_clients() {
        for (connections, expected) in [([40, 1_000], 20), ([1_000, 30], 15), ([2, 2], MIN_SHARE)] {
            let all = unauthenticated_clients(500, 500);
            let _crowd: Vec<_> = (0..50).map(|_| all.admit(address(1), connections)).collect();
            assert_eq!(all.load().0, expected);
        }
    }

    #[test]
    fn a_flood_from_one_address_ends_no_login_from_another() {
        let all = unauthenticated_clients(10, 500);
        let mut calm = all.admit(address(2), [100; 2]);
        let _crowd: Vec<_> = (0..50).map(|_| all.admit(address(1), [100; 2])).collect();
        assert!(calm.1.try_recv().is_err());
    }

    #[test]
    fn endless_steps_are_no_progress() {
        let all = unauthenticated_clients(2, 2);
        let [mut busy, mut calm] = [1, 2].map(|last| all.admit(address(last), [100; 2]));
        (0..MAX_PROGRESS_STEPS).for_each(|_| busy.0.progress());
        calm.0.progress();
        busy.0.progress();
        let _new = all.admit(address(3), [100; 2]);
        assert_eq!(busy.1.try_recv(), Ok(Limit::Total));
    }

    #[test]
    fn a_random_walk_keeps_the_bounds_and_counts_exactly_the_live_unauthenticated_clients() {
        let all = unauthenticated_clients(20, 6);
        let mut live = Vec::<(UnauthenticatedGuard, Eviction, u8)>::new();
        let mut numbers = millrace_types::Random::new(7);
        let mut random = |below| numbers.below(below);
        for _ in 0..5_000 {
            let at = random(live.len().max(1));
            let last = u8::try_from(random(5)).unwrap();
            match (random(5), live.get_mut(at)) {
                (0, Some(_)) => drop(live.swap_remove(at)),
                (1, Some(one)) => one.0.progress(),
                (2, Some(one)) => one.0.holds(random(32) << 20),
                _ => {
                    let (unauthenticated_client, eviction) = all.admit(address(last), [100; 2]);
                    live.push((unauthenticated_client, eviction, last));
                }
            }
            let largest = live.iter().map(|one| one.0.bytes).max().unwrap_or(0);
            let mut for_memory = Vec::new();
            live.retain_mut(|one| {
                let limit = one.1.try_recv().ok();
                for_memory.extend((limit == Some(Limit::Memory)).then_some(one.0.bytes));
                limit.is_none()
            });
            let bytes = live.iter().map(|one| one.0.bytes).sum();
            assert_eq!(all.load(), (live.len(), bytes));
            assert!(live.len() <= 20 && bytes <= MAX_BYTES && live.iter().filter(|one| one.2 == last).count() <= 6);
            assert!(for_memory.iter().all(|bytes| *bytes == largest), "only the largest is closed for memory");
        }
        drop(live);
        assert!(all.table.lock().by_address.is_empty());
    }
}
