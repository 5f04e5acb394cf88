//! The output of the core: requests and reports to its host.

use millrace_types::{LeaderEpoch, Offset, Tiered};

use crate::configuration::{Change, Configuration};
use crate::identity::ReplicaKey;
use crate::message::{FetchResponse, Message};
use crate::position::EpochStart;

/// A record for the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The replica's current epoch and its vote in that epoch.
    Vote {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The candidate that this replica voted for.
        voted_for: Option<ReplicaKey>,
    },
    /// An epoch begins at an offset.
    Epoch(EpochStart),
    /// The log is truncated. This cancels earlier `Epoch` records with an epoch above `epoch` or a start above `to`.
    Truncated {
        /// The log end offset.
        to: Offset,
        /// The last epoch that remains in the log.
        epoch: LeaderEpoch,
    },
    /// The log is emptied and begins at `start`. This cancels all earlier `Epoch` records.
    Reset {
        /// The log start offset and log end offset.
        start: Offset,
        /// The epoch of the last deleted record.
        below: Option<EpochStart>,
    },
    /// The configuration.
    Configuration(Configuration),
    /// The volatile flag: whether this replica may acknowledge records before they are flushed.
    Volatile(bool),
    /// The recovering flag: whether this replica may have lost acknowledged records and has yet to refetch them (rule
    /// R11).
    Recovering(bool),
    /// The log end offset of a witness. A witness is a voter without a log, so it keeps this offset in the write-ahead
    /// log.
    WitnessEnd(Offset),
}

/// A request of the core to its host. Effects are carried out in the order given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Append the records to the write-ahead log, after all earlier ones. [`crate::Event::WriteDone`] reports that they
    /// are durable.
    Write {
        /// Identifies the write. Later writes have higher tokens.
        token: u64,
        /// The records.
        records: Vec<Record>,
    },
    /// Send a message that is already complete. A fetch response that still needs records from the log uses `Serve`
    /// instead.
    Send {
        /// The receiver.
        to: ReplicaKey,
        /// The message.
        message: Message,
    },
    /// Send a fetch response with the records from its `position` to its `upto`. A host that sends fewer records must
    /// call [`FetchResponse::limit`]. [`crate::FetchBody::Tail`] gets a producer snapshot instead. A stream goes on
    /// after [`crate::Event::Served`].
    Serve {
        /// The receiver.
        to: ReplicaKey,
        /// The response.
        response: FetchResponse,
    },
    /// Immediately append the records of the fetch response that the host has just delivered. The host's next event
    /// must be [`crate::Event::Appended`], [`crate::Event::AppendedLittle`] or [`crate::Event::AppendRefused`].
    Append {
        /// The log end offset before the append.
        from: Offset,
        /// The log end offset after the append.
        upto: Offset,
    },
    /// Truncate the log and drop later epochs, durably. [`crate::Event::TruncationDone`] reports completion. Nothing is
    /// appended until then.
    Truncate {
        /// The log end offset after the truncation.
        to: Offset,
        /// The last epoch to keep.
        epoch: LeaderEpoch,
    },
    /// Empty the log, durably. [`crate::Event::TruncationDone`] reports completion.
    Reset {
        /// The new log start offset.
        start: Offset,
        /// The epoch of the last deleted record.
        below: Option<EpochStart>,
    },
    /// Durably continue the log at `tail`, with the producer snapshot of the fetch response that the host has just
    /// delivered. [`crate::Event::TruncationDone`] reports completion, [`crate::Event::AppendRefused`] a failure.
    Skip {
        /// The new local start and log end offset.
        tail: Tiered,
        /// The epochs that begin on the way.
        epoch_markers: Vec<EpochStart>,
    },
    /// Delete the records below `start`, because another replica has deleted them. [`crate::Event::LogStart`] reports
    /// that the deletion is durable; a follower does not fetch until then.
    RaiseLogStart {
        /// The new log start offset.
        start: Offset,
    },
    /// The high watermark moved.
    HighWatermark(Offset),
    /// Epoch, leader or role changed: see [`crate::Raft::status`].
    Leadership {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The leader of that epoch, if known.
        leader: Option<ReplicaKey>,
    },
    /// The leader's in-sync replicas changed.
    InSync(Vec<ReplicaKey>),
    /// This configuration has taken effect.
    Configured(Configuration),
    /// The membership change is not possible right now. The host may retry.
    ChangeRefused(Change),
    /// The leadership transfer was refused or abandoned.
    TransferRefused {
        /// The intended new leader.
        to: ReplicaKey,
    },
    /// The replica is no longer recovering, so its votes and acknowledgements count again.
    ///
    /// Either it has refetched all records that it may have lost, or an unclean recovery has elected a leader and
    /// accepted their loss.
    Recovered,
}
