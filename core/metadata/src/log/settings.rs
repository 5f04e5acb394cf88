//! Timeouts and limits of the log.

use std::time::Duration;

/// Timeouts and limits of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The minimum backoff after another proposer's ballot has blocked a round. The backoff is random, and its upper
    /// bound doubles with each retry.
    pub backoff_min: Duration,
    /// The maximum backoff after another proposer's ballot has blocked a round, unless rounds are slow.
    pub backoff_max: Duration,
    /// How long the proposer waits for an answer before it asks again. Doubles each time, up to `backoff_max`.
    pub resend: Duration,
    /// The maximum interval between the `Status` messages in which a broker reports its epoch to its peers.
    pub status: Duration,
    /// How long a command waits for its decision, unless votes are slow.
    pub commit_timeout: Duration,
    /// How long the answer to forwarded commands may take.
    pub forward_timeout: Duration,
    /// How long another broker may take to send missing entries.
    pub fetch_timeout: Duration,
    /// The delay before retrying after a failed registration or a full disk.
    pub register_retry: Duration,
    /// How long the desired set of acceptors must stay the same before the log switches to it.
    pub acceptors_settle: Duration,
    /// How long an acceptor may be unreachable before another broker replaces it.
    pub acceptor_timeout: Duration,
    /// How long a joining broker may take to register after it has been given its id.
    pub admission_timeout: Duration,
    /// How long all brokers must support a feature level before it is finalized; `None` to wait for the operator.
    pub finalize_after: Option<Duration>,
    /// The maximum number of queued commands. Further ones are answered `REQUEST_TIMED_OUT`, which clients retry.
    pub max_queued: usize,
    /// The maximum number of commands in one batch.
    pub max_batch_commands: usize,
    /// Size of a batch, in bytes, at which no further command is added.
    pub max_batch_bytes: usize,
    /// The largest entry, in bytes, in a cluster with one acceptor. With several acceptors, the message size limits an
    /// entry instead.
    pub max_entry_bytes: usize,
    /// The maximum size of the entries or the snapshot part in one message, in bytes.
    pub message_bytes: usize,
    /// A snapshot is written after this many journal records.
    pub snapshot_entries: usize,
    /// A snapshot is written after this many bytes of journal records.
    pub snapshot_bytes: usize,
    /// The maximum number of entries kept in memory for brokers that are behind. A broker that misses more gets a
    /// snapshot.
    pub tail_entries: usize,
    /// The maximum total size, in bytes, of the entries kept in memory for brokers that are behind.
    pub tail_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            backoff_min: Duration::from_millis(5),
            backoff_max: Duration::from_millis(400),
            resend: Duration::from_millis(100),
            status: Duration::from_millis(500),
            commit_timeout: Duration::from_secs(10),
            forward_timeout: Duration::from_secs(2),
            fetch_timeout: Duration::from_millis(500),
            register_retry: Duration::from_secs(1),
            acceptors_settle: Duration::from_secs(5),
            acceptor_timeout: Duration::from_secs(300),
            admission_timeout: Duration::from_secs(600),
            finalize_after: Some(Duration::from_secs(86_400)),
            max_queued: 4_096,
            max_batch_commands: 1_000,
            max_batch_bytes: 1024 * 1024,
            max_entry_bytes: 7 * 1024 * 1024,
            message_bytes: 1024 * 1024 - 2048,
            snapshot_entries: 256,
            snapshot_bytes: 1024 * 1024,
            tail_entries: 1_024,
            tail_bytes: 16 * 1024 * 1024,
        }
    }
}
