//! The links between the brokers of a simulated cluster.

use std::collections::{BTreeMap, VecDeque};

/// The links between brokers with ids of type `N`. A link `(from, to)` has one direction, and is open until it is
/// blocked.
///
/// A cluster with a clock keeps its messages in a [`Scheduler`](crate::Scheduler), and asks here whether their link is
/// blocked. A test that chooses each delivery itself keeps its messages, of type `M`, on the links.
///
/// The network draws no random numbers. Each cluster draws loss, duplicates and delay in its own order, on which its
/// stored seeds depend.
#[derive(Debug, Default)]
pub struct Network<N, M = ()> {
    /// The blocked links, with the time at which each was blocked.
    blocked: BTreeMap<(N, N), u64>,
    in_flight: BTreeMap<(N, N), VecDeque<M>>,
}

impl<N: Copy + Ord, M> Network<N, M> {
    /// Blocks a link, and drops the messages on it.
    pub fn block(&mut self, link: (N, N)) {
        self.block_at(link, 0);
    }

    /// Like [`Network::block`], and records `now` for [`Network::blocked_since`]. A blocked link keeps its time.
    pub fn block_at(&mut self, link: (N, N), now: u64) {
        self.blocked.entry(link).or_insert(now);
        self.in_flight.remove(&link);
    }

    /// Opens a link.
    pub fn unblock(&mut self, link: (N, N)) {
        self.blocked.remove(&link);
    }

    /// Opens or blocks the links between two brokers, in both directions.
    pub fn set_connected(&mut self, one: N, other: N, is_connected: bool) {
        for link in [(one, other), (other, one)] {
            if is_connected { self.unblock(link) } else { self.block(link) }
        }
    }

    /// Opens all links.
    pub fn heal(&mut self) {
        self.blocked.clear();
    }

    /// Whether a link is blocked.
    pub fn is_blocked(&self, link: (N, N)) -> bool {
        self.blocked.contains_key(&link)
    }

    /// The time at which a link was blocked, or `None` if it is open.
    pub fn blocked_since(&self, link: (N, N)) -> Option<u64> {
        self.blocked.get(&link).copied()
    }

    /// Whether the links between two brokers are open in both directions.
    pub fn is_connected(&self, one: N, other: N) -> bool {
        !self.is_blocked((one, other)) && !self.is_blocked((other, one))
    }

    /// Puts a message on a link. A blocked link drops it.
    pub fn send(&mut self, link: (N, N), message: M) {
        if !self.is_blocked(link) {
            self.in_flight.entry(link).or_default().push_back(message);
        }
    }

    /// Takes the oldest message from a link.
    pub fn receive(&mut self, link: (N, N)) -> Option<M> {
        self.in_flight.get_mut(&link)?.pop_front()
    }

    /// The messages on a link, oldest first.
    pub fn in_flight(&self, link: (N, N)) -> impl Iterator<Item = &M> {
        self.in_flight.get(&link).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_blocked_in_one_direction() {
        let mut network = Network::<i32>::default();
        network.block((1, 2));
        assert!(network.is_blocked((1, 2)) && !network.is_blocked((2, 1)));
        assert!(!network.is_connected(2, 1) && network.is_connected(1, 3));
        network.set_connected(2, 1, true);
        assert!(network.is_connected(1, 2));
        network.set_connected(1, 3, false);
        assert!(network.is_blocked((1, 3)) && network.is_blocked((3, 1)));
        network.heal();
        assert!(network.is_connected(1, 3));
    }

    #[test]
    fn a_blocked_link_keeps_its_first_time() {
        let mut network = Network::<i32>::default();
        network.block_at((1, 2), 5);
        network.block_at((1, 2), 9);
        assert_eq!(network.blocked_since((1, 2)), Some(5));
        network.unblock((1, 2));
        assert_eq!(network.blocked_since((1, 2)), None);
    }

    #[test]
    fn a_link_delivers_in_order_until_it_is_blocked() {
        let mut network = Network::<i32, char>::default();
        network.send((1, 2), 'a');
        network.send((1, 2), 'b');
        network.send((2, 1), 'c');
        assert_eq!(network.in_flight((1, 2)).collect::<String>(), "ab");
        assert_eq!(network.receive((1, 2)), Some('a'));
        network.block((1, 2));
        network.send((1, 2), 'd');
        network.heal();
        assert_eq!(network.receive((1, 2)), None);
        assert_eq!(network.receive((2, 1)), Some('c'));
    }
}
