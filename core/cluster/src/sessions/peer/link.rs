//! One channel of a session. A session has several connections, called channels, each with its own send queue.

use millrace_types::Instant;

use super::queue::Queue;
use super::responses::Responses;
use crate::sessions::event::LinkId;

/// The state of a channel's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// There is no connection. The dialing broker retries at `again`; the accepting broker waits.
    Idle { again: Instant },
    /// A dial is in progress.
    Dialing { until: Instant },
    /// The dialer has sent its hello, and waits for the peer's.
    Greeting { connection: LinkId, until: Instant },
    /// The peer's hello is valid. The link waits until the peer's incarnation and nonce are stored durably. Every
    /// connection except the control connection also waits for the session to be up.
    Waiting { connection: LinkId, until: Instant },
    /// The accepting broker has answered the hello. The next frame confirms that the dialer has accepted the answer.
    Confirming { connection: LinkId, until: Instant },
    /// The handshake is complete, and the connection carries messages.
    Open { connection: LinkId },
}

/// The local end of one channel of a session: its connection state and its send queue.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) state: LinkState,
    /// The number of the latest connection attempt. On the accepting broker, the highest attempt number received from
    /// the peer's current process.
    pub(crate) attempt: u64,
    /// The number of consecutive failures, which determines the backoff.
    pub(crate) failures: u32,
    pub(crate) queue: Queue,
    pub(crate) responses: Responses,
    /// Bytes passed to the host that it has not reported as written.
    pub(crate) unwritten: usize,
    /// The time at which the last bytes arrived on the open connection.
    pub(crate) last_received: Instant,
    /// When this channel lost its connection, or when the session began if the channel has not connected since.
    pub(crate) missing_since: Instant,
    /// Whether messages may have been lost since replicas were last asked to fetch again.
    pub(crate) lost: bool,
    /// Whether the open connection has yet to become a shortcut for senders.
    pub(crate) awaits_shortcut: bool,
}

impl Link {
    pub(crate) fn new(again: Instant) -> Self {
        Self {
            state: LinkState::Idle { again },
            attempt: 0,
            failures: 0,
            queue: Queue::default(),
            responses: Responses::default(),
            unwritten: 0,
            last_received: Instant::ZERO,
            missing_since: Instant::NEVER,
            lost: false,
            awaits_shortcut: false,
        }
    }

    pub(crate) const fn connection(&self) -> Option<LinkId> {
        match self.state {
            LinkState::Idle { .. } | LinkState::Dialing { .. } => None,
            LinkState::Greeting { connection, .. }
            | LinkState::Waiting { connection, .. }
            | LinkState::Confirming { connection, .. }
            | LinkState::Open { connection } => Some(connection),
        }
    }

    /// Returns the connection if its handshake is complete.
    pub(crate) const fn open(&self) -> Option<LinkId> {
        match self.state {
            LinkState::Open { connection } => Some(connection),
            _ => None,
        }
    }

    /// Whether the peer has sent a valid hello on this connection.
    pub(crate) const fn is_greeted(&self) -> bool {
        matches!(self.state, LinkState::Waiting { .. } | LinkState::Confirming { .. } | LinkState::Open { .. })
    }

    /// The deadline of the dial or handshake in progress.
    pub(crate) const fn until(&self) -> Instant {
        match self.state {
            LinkState::Dialing { until }
            | LinkState::Greeting { until, .. }
            | LinkState::Waiting { until, .. }
            | LinkState::Confirming { until, .. } => until,
            LinkState::Idle { .. } | LinkState::Open { .. } => Instant::NEVER,
        }
    }
}
