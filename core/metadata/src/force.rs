//! An operator's order to continue without a lost or split majority of the acceptors, and its result (M16).

use millrace_types::BrokerId;
use serde::{Deserialize, Serialize};

/// The epochs of generation *g* begin at *g* times this number. So every message and file with an epoch shows its
/// generation, and an earlier release takes a forced log for one that is far ahead.
pub(crate) const GENERATION_EPOCHS: u64 = 1_000_000_000;

/// The number of starts of each broker, and of ranges of producer ids, that a generation skips. The lost entries may
/// have given them out.
pub(crate) const SKIPPED_NUMBERS: u64 = 2_048;

/// The last generation. Producer ids have no room for the starts that many more would skip.
pub(crate) const MAX_GENERATION: u64 = 100;

/// The generation that `epoch` belongs to.
pub(crate) const fn generation_of(epoch: u64) -> u64 {
    epoch / GENERATION_EPOCHS
}

/// The order to begin a new generation of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceOrder {
    /// All reachable brokers that run on their registered data directories.
    pub survivors: Vec<BrokerId>,
    /// For a split log: the broker whose history is kept.
    pub history_of: Option<BrokerId>,
    /// Whether retention and compaction go on. Otherwise they are turned off, since a lost entry may have changed them.
    pub keeps_deleting: bool,
}

/// The result of [`crate::Command::Force`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForceResult {
    /// The logs of this broker and of the reachable ones, by id. Nothing has changed.
    Compared(Vec<ComparedLog>),
    /// The first state of the new generation is durable on this broker.
    Forced {
        /// The new generation.
        generation: u64,
        /// The last epoch that is kept.
        kept_epoch: u64,
        /// The first acceptors of the generation.
        acceptors: Vec<BrokerId>,
        /// A sentence for each topic whose retention or compaction is turned off.
        held: Vec<String>,
    },
    /// Nothing has changed.
    Refused(ForceRefusal),
}

/// The metadata log of one broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedLog {
    /// The broker.
    pub broker: BrokerId,
    /// Whether it runs on its registered data directory, so that an order must name it.
    pub is_survivor: bool,
    /// Whether it is an acceptor.
    pub is_acceptor: bool,
    /// The end of its log; `None` if it has not answered.
    pub end: Option<LogEnd>,
}

/// The end of a broker's metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The epoch of its last entry.
    pub epoch: u64,
    /// The hash chain at that epoch.
    pub hash: String,
    /// The number of topics at that epoch.
    pub topics: u64,
    /// Whether it has accepted a further entry.
    pub has_accepted: bool,
    /// Whether it has stopped at another history.
    pub is_split: bool,
}

/// The reason why no generation begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ForceRefusal {
    /// The broker compares the logs for another request.
    #[error("another request compares or forces the metadata log; ask again when it has ended")]
    UnderWay,
    /// The asked broker is no survivor.
    #[error("this broker's data directory is not registered; ask a broker that has kept its disk")]
    NotHere,
    /// A survivor has not reported its log, or not sent its later entries.
    #[error("broker {0} is reachable, but does not send its metadata log: restart it with this release, or stop it")]
    Silent(BrokerId),
    /// The log works.
    #[error("broker {0} reaches a majority of the acceptors: nothing is lost")]
    MajorityReachable(BrokerId),
    /// The majority has not been missing for long.
    #[error("the majority of the acceptors has only just gone, and may return; ask again after {0} s")]
    Recent(u64),
    /// The log is split, and the order names no history.
    #[error("the metadata log is split: name the broker whose history to keep")]
    Split,
    /// The order keeps the history of another broker.
    #[error("only broker {0} can continue its history: send the request to its admin address")]
    OtherHistory(BrokerId),
    /// The order keeps a history of which another broker has more.
    #[error("broker {0} has later entries of this history: keep its history, or stop it")]
    LongerHistory(BrokerId),
    /// A named broker is no survivor.
    #[error("broker {0} is unreachable, or has lost its data directory")]
    Unknown(BrokerId),
    /// A survivor is not named.
    #[error("broker {0} is reachable and has the metadata log: name it too, or stop it")]
    LeftOut(BrokerId),
    /// The log is in its last generation.
    #[error("the metadata log has been forced {MAX_GENERATION} times, which is the limit")]
    Exhausted,
}
