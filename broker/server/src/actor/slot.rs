//! The resources that a client connection holds from its arrival on an arbiter until its end.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use super::arbiter::ArbiterState;
use crate::net::hang_up::HangUp;
use crate::net::limits::Permit;

/// Counts a connection against the limits and as load of its arbiter.
///
/// A connection counts during its TLS handshake too. Otherwise a burst of clients would all get the same arbiter.
pub(super) struct ConnectionSlot {
    local: Rc<ArbiterState>,
    _permit: Permit,
    _hang_up: HangUp,
}

impl ConnectionSlot {
    pub(super) fn take(local: &Rc<ArbiterState>, permit: Permit, hang_up: HangUp) -> Self {
        local.shared.arbiters.load(local.number).fetch_add(1, Ordering::Relaxed);
        Self { local: Rc::clone(local), _permit: permit, _hang_up: hang_up }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.local.shared.arbiters.load(self.local.number).fetch_sub(1, Ordering::Relaxed);
    }
}
