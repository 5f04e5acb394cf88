//! The process of a store's user: it has clocks of its own, and can be paused.

use bytes::Bytes;
use millrace_client::ClientError;
use millrace_client::core::kv::StoreCore;
use millrace_client::core::{ConnectionId, NetOutput};
use millrace_types::{Instant, Now, ScramMechanism};

use crate::accounts::Account;
use crate::broker::Clock;
use crate::workload::Wire;

/// A [`Wire`] in true time around a core in the time of `clock`.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) core: StoreCore,
    pub(super) clock: Clock,
    /// The true time until which the process sends nothing, and its timers wait.
    pub(super) paused_until: Option<Instant>,
}

impl Host {
    pub(super) fn own(&self, now: Now) -> Now {
        self.clock.now(now.instant.as_micros())
    }
}

impl Wire for Host {
    fn opened(&mut self, now: Now, connection: ConnectionId) {
        self.core.opened(self.own(now), connection);
    }

    fn frame(&mut self, now: Now, connection: ConnectionId, frame: Bytes) {
        self.core.frame(self.own(now), connection, frame);
    }

    fn closed(&mut self, now: Now, connection: ConnectionId) {
        self.core.closed(self.own(now), connection);
    }

    fn advance(&mut self, now: Now) {
        self.paused_until.take_if(|until| *until <= now.instant);
        if self.paused_until.is_none() {
            self.core.advance(self.own(now));
        }
    }

    fn deadline(&self, now: Now) -> Instant {
        self.paused_until.unwrap_or_else(|| match self.core.deadline(self.own(now)) {
            Instant::NEVER => Instant::NEVER,
            own => Instant::from_micros(self.clock.moment(own)),
        })
    }

    fn output(&mut self) -> Option<NetOutput> {
        if self.paused_until.is_some() { None } else { self.core.output() }
    }

    fn log_in_core(
        &mut self,
        account: Account,
        mechanism: ScramMechanism,
        entropy: [u8; 32],
    ) -> Result<(), ClientError> {
        self.core.log_in_core(account, mechanism, entropy)
    }
}
