//! The consumer and the producer of one application, which share the application's place in the simulated network.

use bytes::Bytes;
use millrace_client::ClientError;
use millrace_client::core::consumer::ConsumerCore;
use millrace_client::core::{ConnectionId, NetOutput};
use millrace_types::{Instant, Now, ScramMechanism};

use super::session::Session;
use crate::accounts::Account;
use crate::workload::wire::{Wire, interleaved};

/// Two clients as one [`Wire`]. The consumer's connections get the even ids, and the producer's the odd ones.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) consumer: ConsumerCore,
    pub(super) session: Session,
    /// Until this time the application hangs, as in a long garbage collection. It sends nothing, not even heartbeats.
    pub(super) hangs_until: Instant,
    /// Whether the application was hanging at the last call of `advance`.
    pub(super) hangs: bool,
}

impl Pair {
    fn owner(&mut self, ConnectionId(id): ConnectionId) -> (&mut dyn Wire, ConnectionId) {
        let wire: &mut dyn Wire = if id % 2 == 0 { &mut self.consumer } else { &mut self.session.core };
        (wire, ConnectionId(id / 2))
    }
}

impl Wire for Pair {
    fn opened(&mut self, now: Now, connection: ConnectionId) {
        let (wire, connection) = self.owner(connection);
        wire.opened(now, connection);
    }

    fn frame(&mut self, now: Now, connection: ConnectionId, frame: Bytes) {
        let (wire, connection) = self.owner(connection);
        wire.frame(now, connection, frame);
    }

    fn closed(&mut self, now: Now, connection: ConnectionId) {
        let (wire, connection) = self.owner(connection);
        wire.closed(now, connection);
    }

    fn advance(&mut self, now: Now) {
        self.hangs = now.instant < self.hangs_until;
        if !self.hangs {
            self.consumer.advance(now);
            self.session.core.advance(now);
        }
    }

    fn deadline(&self, now: Now) -> Instant {
        self.consumer.deadline(now).min(self.session.core.deadline(now)).max(self.hangs_until)
    }

    fn output(&mut self) -> Option<NetOutput> {
        if self.hangs {
            return None;
        }
        let of_consumer = self.consumer.output().map(|output| interleaved(output, 0));
        of_consumer.or_else(|| self.session.core.output().map(|output| interleaved(output, 1)))
    }

    fn log_in_core(
        &mut self,
        account: Account,
        mechanism: ScramMechanism,
        entropy: [u8; 32],
    ) -> Result<(), ClientError> {
        self.consumer.log_in_core(account, mechanism, entropy)?;
        self.session.core.log_in_core(account, mechanism, entropy.map(|byte| !byte))
    }
}
