//! Tracks how much one connection contributes to the totals of requests in flight.

use std::rc::Rc;

use millrace_node::connection::ConnectionLoad;

use super::arbiter::Local;

/// One connection's contribution to the totals of requests in flight. It is subtracted when the connection ends.
pub(super) struct Counted {
    local: Rc<Local>,
    counted: ConnectionLoad,
}

impl Counted {
    /// Starts counting for a connection that has no requests in flight.
    pub(super) fn new(local: &Rc<Local>) -> Self {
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

impl Drop for Counted {
    fn drop(&mut self) {
        self.set(ConnectionLoad::default());
    }
}
