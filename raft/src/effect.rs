//! The output of the core: requests and reports to its host.

use millrace_types::{LeaderEpoch, Offset};

use crate::configuration::{Change, Configuration};
use crate::identity::ReplicaKey;
use crate::message::{FetchResponse, Message};
use crate::position::EpochStart;

/// A record for the write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The epoch that the replica is in, and its vote there.
    Vote {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The candidate that has the vote.
        voted_for: Option<ReplicaKey>,
    },
    /// An epoch begins at an offset.
    Epoch(EpochStart),
    /// The log is truncated. Every earlier `Epoch` record above `epoch`, or that begins above `to`, is void.
    Truncated {
        /// The log end offset.
        to: Offset,
        /// The last epoch.
        epoch: LeaderEpoch,
    },
    /// The log is emptied and begins at `start`. Every earlier `Epoch` record is void.
    Reset {
        /// The log start offset and log end offset.
        start: Offset,
        /// The epoch of the last deleted record.
        below: Option<EpochStart>,
    },
    /// The configuration.
    Configuration(Configuration),
    /// Whether records may be acknowledged that were never flushed.
    Volatile(bool),
    /// Whether acknowledged records may be lost and have not been fetched again (rule R11).
    Recovering(bool),
    /// The log end offset of a witness, which has no log to read it from.
    WitnessEnd(Offset),
}

/// A request of the core to its host. Effects are carried out in the order given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Append the records to the write-ahead log, after all earlier ones. [`crate::Event::WriteDone`] reports that they
    /// are durable.
    Write {
        /// Number of the write; it grows.
        token: u64,
        /// The records.
        records: Vec<Record>,
    },
    /// Send a message. A fetch response of this kind carries no records.
    Send {
        /// The receiver.
        to: ReplicaKey,
        /// The message.
        message: Message,
    },
    /// Send a fetch response with records from its position up to its `upto`. With fewer, call
    /// [`FetchResponse::limit`].
    Serve {
        /// The receiver.
        to: ReplicaKey,
        /// The response.
        response: FetchResponse,
    },
    /// Append the records of the fetch response that is being delivered, at once. The next event is
    /// [`crate::Event::Appended`] or [`crate::Event::AppendRefused`].
    Append {
        /// The log end offset before.
        from: Offset,
        /// The log end offset after.
        upto: Offset,
    },
    /// Truncate the log and drop later epochs, durably. [`crate::Event::TruncationDone`] reports it; nothing is
    /// appended before.
    Truncate {
        /// The next log end offset.
        to: Offset,
        /// The last epoch that stays.
        epoch: LeaderEpoch,
    },
    /// Empty the log, durably. [`crate::Event::TruncationDone`] reports it.
    Reset {
        /// The next log start offset.
        start: Offset,
        /// The epoch of the last deleted record.
        below: Option<EpochStart>,
    },
    /// Delete records below this offset, as the leader has. [`crate::Event::LogStart`] reports that this is durable; a
    /// follower does not fetch before.
    RaiseLogStart {
        /// The next log start offset.
        start: Offset,
    },
    /// The high watermark moved.
    HighWatermark(Offset),
    /// Epoch, leader or role changed: see [`crate::Raft::status`].
    Leadership {
        /// The epoch.
        epoch: LeaderEpoch,
        /// Its leader, where known.
        leader: Option<ReplicaKey>,
    },
    /// The leader's in-sync replicas changed.
    InSync(Vec<ReplicaKey>),
    /// The configuration is in force.
    Configured(Configuration),
    /// The members cannot be changed like this now. The host may ask again.
    ChangeRefused(Change),
    /// Leadership is not handed over.
    TransferRefused {
        /// The replica that was to lead.
        to: ReplicaKey,
    },
    /// The replica has fetched all records that it may have lost, or leads because no voter has a longer log. Its votes
    /// and acknowledgements count again.
    Recovered,
}
