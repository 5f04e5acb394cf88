//! Tracks how much one connection contributes to the totals of requests in flight.

use std::rc::Rc;

use millrace_node::connection::ConnectionLoad;

use super::arbiter::ArbiterState;

/// One connection's contribution to the totals of requests in flight. It is subtracted when the connection ends.
pub(super) struct InFlightGuard {
    local: Rc<ArbiterState>,
    counted: ConnectionLoad,
}

impl InFlightGuard {
    /// Starts counting for a connection that has no requests in flight.
    pub(super) fn new(local: &Rc<ArbiterState>) -> Self {
        Self { local: Rc::clone(local), counted: ConnectionLoad::default() }
    }

    /// Sets the requests that the connection has in flight.
    pub(super) fn set(&mut self, load: ConnectionLoad) {
        if load != self.counted {
            self.local.connections.exchange_load(self.counted, load);
            self.counted = load;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.set(ConnectionLoad::default());
    }
}
