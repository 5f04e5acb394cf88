//! The input of the core.

use std::ops::Range;

use millrace_types::{BrokerId, Instant, LeaderEpoch, Offset};

use crate::compacted::{Compacted, Prefix};
use crate::configuration::{Change, Configuration};
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::Envelope;
use crate::settings::Settings;
use crate::tiers::Tiers;

/// An input to the Raft state machine of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The log is open and the replica may join the consensus. Delivered once; earlier events produce no effects.
    Start,
    /// A message arrived. If it is a fetch response, the host has filled in `spans`: the offset ranges and epochs of
    /// the records that came with it.
    Receive(Envelope),
    /// The write with this `token`, and all earlier writes, are durable in the write-ahead log.
    WriteDone {
        /// The token of the `Write` effect.
        token: u64,
    },
    /// The host has appended records, either from producers (on a leader) or for an [`crate::Effect::Append`].
    Appended {
        /// The log end offset.
        end: Offset,
    },
    /// As [`Event::Appended`] on a follower, for so few bytes that the next fetch should wait for their flush. That
    /// fetch also acknowledges them, which saves a message.
    AppendedLittle {
        /// The log end offset.
        end: Offset,
    },
    /// An [`crate::Effect::Append`] failed because the disk is full. The log is unchanged.
    AppendRefused,
    /// The host has sent a response of a stream that [`crate::Effect::Serve`] asked for.
    Served {
        /// The follower.
        to: ReplicaKey,
        /// The offsets of the records in the response.
        offsets: Range<Offset>,
        /// Their size.
        bytes: usize,
    },
    /// All records below `upto` are flushed. If a flush began before a truncation, the host must not report that flush
    /// after the truncation is done.
    Flushed {
        /// The flushed offset.
        upto: Offset,
    },
    /// A truncation, reset or skip of the log is durable.
    TruncationDone {
        /// The new log end offset: the requested offset, rounded down to a batch boundary.
        end: Offset,
    },
    /// Retention or DeleteRecords has raised the log start offset, at most to the high watermark.
    LogStart {
        /// The new log start offset.
        start: Offset,
    },
    /// Reports how far the log is compacted.
    Compacted(Compacted),
    /// Reports whether the log is a partial copy that may go on from another source.
    Prefix(Option<Prefix>),
    /// Reports which records are on the disk, and which in the store.
    Tiers(Tiers),
    /// Sets whether records of the log are corrupt, or suspected of it.
    Corrupt(bool),
    /// The broker of the given replica has become reachable, for the first time or after an outage.
    SessionUp(ReplicaInstance),
    /// A broker has become unreachable: its frames have stopped arriving.
    SessionDown {
        /// The broker.
        broker: BrokerId,
        /// When the last frame arrived.
        last_frame: Instant,
    },
    /// The deadline returned by [`crate::Raft::deadline`] has been reached.
    Timer,
    /// With `true`, an election that is due waits until this event comes with `false`. The replica votes and follows
    /// meanwhile. A host uses it to limit the elections that run at once ([`crate::Raft::is_campaign_due`]).
    HoldCampaign(bool),
    /// Fetch again in a new stream, because responses are lost or were dropped.
    Refetch,
    /// The host waits for the probe [`Raft::next_probe`](crate::Raft::next_probe).
    Probe,
    /// Another broker reports which replica leads an epoch. The report may be out of date.
    Hint {
        /// The leader.
        leader: ReplicaKey,
        /// The leader's epoch.
        epoch: LeaderEpoch,
    },
    /// The remote store shows that another leader has had this epoch. A leader steps down, so that the next election
    /// passes it (rule B29).
    EpochUsed(LeaderEpoch),
    /// Hand leadership over.
    Transfer {
        /// The next leader, an in-sync data voter.
        to: ReplicaKey,
    },
    /// Add or remove one member. Only the leader does that, and only while [`crate::Raft::change_blocked`] returns
    /// `None`.
    Change(Change),
    /// Add the log end offset to the configuration as its cut. Ignored unless [`crate::Raft::may_cut`].
    Cut,
    /// An operator replaces the configuration, because a majority of the voters is lost for good. The event is ignored
    /// unless the new configuration has a greater generation number.
    Force(Configuration),
    /// The topic's settings changed.
    Configure(Settings),
    /// Sets whether this replica is ineligible to lead: its disk hangs or is full, its log is corrupt, or its broker is
    /// about to stop.
    Ineligible(bool),
    /// A write or flush failed. The replica drops out of the consensus until the process restarts.
    Poisoned,
    /// The process is about to stop: hand leadership over at once.
    Resign,
}
