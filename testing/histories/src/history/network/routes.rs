//! The faults on each route from one node to another.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;

/// A node of the network: the id of a broker, or [`CLIENTS`].
pub(crate) type Node = u8;

/// The node number that all clients share.
pub(crate) const CLIENTS: Node = 0;

/// The faults on the route from one node to another. The opposite direction is a separate `Route`.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct Route {
    /// Whether the route blocks all traffic.
    pub(crate) is_cut: bool,
    /// The delay that is added to each packet, or to each chunk that a relay forwards.
    pub(crate) delay: Duration,
    /// Share of lost packets or chunks, from 0 to 1.
    pub(crate) loss: f64,
}

type Faulty = BTreeMap<(Node, Node), Route>;

/// All faulty routes. Those without an entry work normally.
#[derive(Debug)]
pub(crate) struct Routes(watch::Sender<Faulty>);

impl Default for Routes {
    fn default() -> Self {
        Self(watch::Sender::new(Faulty::new()))
    }
}

impl Routes {
    /// Sets the state of a route.
    pub(crate) fn set(&self, from: Node, to: Node, route: Route) {
        self.0.send_modify(|faulty| {
            faulty.insert((from, to), route);
        });
    }

    /// Repairs all routes.
    pub(crate) fn heal(&self) {
        self.0.send_modify(Faulty::clear);
    }

    /// Returns the state of a route.
    pub(crate) fn get(&self, from: Node, to: Node) -> Route {
        self.0.borrow().get(&(from, to)).copied().unwrap_or_default()
    }

    /// Waits until the route is not cut.
    pub(crate) async fn wait_until_open(&self, from: Node, to: Node) {
        let is_open = |faulty: &Faulty| !faulty.get(&(from, to)).is_some_and(|route| route.is_cut);
        // The wait cannot fail, since `self` holds the sender.
        let mut changes = self.0.subscribe();
        let _open = changes.wait_for(is_open).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_route_has_one_direction_and_heals() {
        let routes = Routes::default();
        routes.set(1, 2, Route { is_cut: true, ..Route::default() });
        assert!(routes.get(1, 2).is_cut && !routes.get(2, 1).is_cut);
        routes.wait_until_open(2, 1).await;
        let (waited, ()) = tokio::join!(routes.wait_until_open(1, 2), async { routes.heal() });
        assert_eq!((waited, routes.get(1, 2)), ((), Route::default()));
    }
}
