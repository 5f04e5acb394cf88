//! Settings of a partition's consensus, and the topic settings that it follows.

use std::time::Duration;

/// Selects the replicas that the high watermark waits for, in addition to the majority that every record needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckPolicy {
    /// Wait for all in-sync replicas (`ack.policy=isr`), as in Kafka.
    InSync,
    /// Wait for `min.insync.replicas` replicas (`ack.policy=quorum`).
    Quorum,
}

/// When an appended record counts as durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlushMode {
    /// A record is durable once it is flushed (`flush.messages=1`).
    Durable,
    /// A record counts as durable once it is in the page cache. A crash of the machine may lose it. The replica's
    /// acknowledgements then do not count until it has refetched its records (rule R11).
    PageCache,
}

/// How a leader is elected when too many voters may have lost acknowledged records (`unclean.recovery.strategy`,
/// KIP-966).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UncleanRecovery {
    /// All data voters must vote, and the voter with the most up-to-date log becomes the leader.
    Unanimous,
    /// Like `Unanimous`, but after this long without a leader, the votes of a majority are enough. Records that only
    /// the missing voters hold are then lost.
    After(Duration),
    /// No leader is elected until an operator intervenes.
    Manual,
}

/// Settings of one partition's consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The replicas that the high watermark waits for, beyond a majority ([`AckPolicy`]).
    pub ack_policy: AckPolicy,
    /// `min.insync.replicas`, at least 1. The effective value is capped at the number of data voters.
    pub min_in_sync: usize,
    /// The least value of that cap, for a move that passes through fewer data voters than it begins and ends with.
    pub kept_copies: u8,
    /// Whether records must be flushed before they are acknowledged ([`FlushMode`]).
    pub flush: FlushMode,
    /// How a leader is elected when too many voters may have lost acknowledged records ([`UncleanRecovery`]).
    pub unclean_recovery: UncleanRecovery,
    /// Whether such an election skips many epochs, so that every later leader knows that records may be lost (rule C10).
    pub marks_losses: bool,
    /// How long a peer may be silent before the host reports its session as down.
    pub session_timeout: Duration,
    /// How long a candidate waits for votes. Also the base of the backoff after a lost election.
    pub election_timeout: Duration,
    /// Staggers elections. Before it starts an election, a voter waits this long for each reachable data voter that
    /// precedes it in the configuration.
    pub rank_delay: Duration,
    /// The maximum random delay added to the wait before an election.
    pub jitter: Duration,
    /// How long a new leader counts live voters as in sync before they have acknowledged its epoch.
    pub provisional: Duration,
    /// `replica.lag.time.max.ms`: how long an in-sync replica may be behind.
    pub lag_max: Duration,
    /// How long a leadership transfer may take before the leader abandons it. Appends are refused in the meantime.
    pub transfer_timeout: Duration,
    /// How long compaction keeps tombstones and transaction markers for a member that is behind and gets no further.
    pub copy_timeout: Duration,
    /// How long the high watermark of a busy partition may wait for records that carry it to the followers.
    pub watermark_delay: Duration,
    /// The bytes of records that a leader sends to a follower ahead of its fetches. With 0 there are no streams.
    pub stream_window: usize,
}

impl Settings {
    /// The time in which a peer that runs has answered. Messages are repeated after it. The rest of the session timeout
    /// is only there to outlast a peer's stall.
    pub(crate) fn answer_timeout(&self) -> Duration {
        self.session_timeout.min(Duration::from_millis(400))
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            ack_policy: AckPolicy::InSync,
            min_in_sync: 1,
            kept_copies: 0,
            flush: FlushMode::Durable,
            unclean_recovery: UncleanRecovery::Unanimous,
            marks_losses: false,
            session_timeout: Duration::from_secs(3),
            election_timeout: Duration::from_millis(300),
            rank_delay: Duration::from_millis(60),
            jitter: Duration::from_millis(20),
            provisional: Duration::from_millis(500),
            lag_max: Duration::from_secs(10),
            transfer_timeout: Duration::from_secs(1),
            copy_timeout: Duration::from_secs(30),
            watermark_delay: Duration::ZERO,
            stream_window: 8 << 20,
        }
    }
}
