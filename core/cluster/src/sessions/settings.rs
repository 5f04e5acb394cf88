//! The identity of this broker and the settings of its sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::{BrokerId, DirectoryId};

use super::codec::StartId;
use crate::directory::{ELECTIONS, Gaps};

/// The identity of this broker process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalBroker {
    /// Id of the cluster, at most 255 bytes.
    pub cluster_id: String,
    /// The broker's id.
    pub broker: BrokerId,
    /// The id of the broker's data directory.
    pub directory: DirectoryId,
    /// The most recent process starts on the data directory, oldest first. The last is the start of this process, which
    /// must already be stored durably.
    pub starts: Vec<StartId>,
    /// For each peer, the newest process start of this data directory that the peer is known to have stored.
    pub reported: BTreeMap<BrokerId, StartId>,
    /// The generation of the metadata log. A peer with a different one is refused.
    pub generation: u32,
}

/// The usual [`PeerSettings::frame_bytes`].
pub(super) const FRAME_BYTES: usize = 1 << 20;
/// The usual [`PeerSettings::frame_messages`].
pub(super) const FRAME_MESSAGES: usize = 4_096;
/// The usual [`PeerSettings::queue_bytes`].
pub const QUEUE_BYTES: usize = 256 << 20;

/// Timeouts, size limits and rate limits of the session with a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerSettings {
    /// `num.replica.fetchers`: the number of channels per peer that carry records, 1 to 64. The control and
    /// catch-up connections are extra. The value of the dialing broker applies.
    pub channels: u8,
    /// A connection is closed after receiving nothing for this long. Closing the control connection ends the session.
    pub session_timeout: Duration,
    /// The interval between keepalives on each connection.
    pub keepalive: Duration,
    /// The interval between WAL heartbeats, each of which is a write to the write-ahead log; `None` for no WAL
    /// heartbeats.
    pub wal_heartbeat: Option<Duration>,
    /// Whether the broker measures disks, links and clocks (rule V1). The disk needs WAL heartbeats for that.
    pub has_vitals: bool,
    /// The time limit of a dial or a handshake. A session also ends if one of its channels is disconnected for this
    /// long, or for the session timeout if that is longer.
    pub handshake_timeout: Duration,
    /// The initial backoff between two dials; it doubles with each failure. The actual pause is random, between half of
    /// the backoff and all of it.
    pub backoff_min: Duration,
    /// The longest pause between two dials.
    pub backoff_max: Duration,
    /// The pause before dialing again after a refused hello. It is long because the cause usually persists.
    pub refused_pause: Duration,
    /// `replica.catch.up.bytes.per.second`: the rate limit of the connection for followers that are far behind, 1 or
    /// more.
    pub catch_up_rate: u64,
    /// The limit of bytes passed to a socket but not yet written. Even the most urgent message waits behind these
    /// bytes.
    pub window: usize,
    /// The maximum bytes in a frame. A single message may exceed it.
    pub frame_bytes: usize,
    /// The maximum number of messages in a frame, at most [`super::MAX_MESSAGES`].
    pub frame_messages: usize,
    /// The memory limit of a connection's send queue, including records. A single message may exceed the limit. The
    /// queue must hold several messages for each partition that both brokers host, or the session would end whenever
    /// all partitions send at once.
    pub queue_bytes: usize,
    /// The number of elections that run at once, at least 1.
    pub elections: usize,
}

impl PeerSettings {
    /// A peer is *silent* after this long without a byte. Its session outlasts that, since the peer may only stall.
    pub(crate) fn silence(&self) -> Duration {
        self.session_timeout.min(4 * self.keepalive)
    }

    /// A peer's last keepalive may be one interval older than the beginning of a stall.
    pub(crate) fn gaps(&self) -> Gaps {
        Gaps {
            absence: self.silence().saturating_sub(self.keepalive),
            session: self.session_timeout.saturating_sub(self.keepalive),
        }
    }
}

impl Default for PeerSettings {
    fn default() -> Self {
        Self {
            channels: 2,
            session_timeout: Duration::from_secs(3),
            keepalive: Duration::from_millis(100),
            wal_heartbeat: None,
            has_vitals: false,
            handshake_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(250),
            refused_pause: Duration::from_secs(1),
            catch_up_rate: 100 << 20,
            window: 1 << 20,
            frame_bytes: FRAME_BYTES,
            frame_messages: FRAME_MESSAGES,
            queue_bytes: QUEUE_BYTES,
            elections: ELECTIONS,
        }
    }
}
