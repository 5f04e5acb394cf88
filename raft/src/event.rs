//! The input of the core.

use millrace_types::{BrokerId, Instant, LeaderEpoch, Offset};

use crate::configuration::{Change, Configuration};
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::Envelope;
use crate::settings::Settings;

/// Everything that can happen to a replica's consensus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The log is open and the replica may take part. Delivered once, before any other event has an effect.
    Start,
    /// A message arrived. For a fetch response the host has filled in the spans of its records.
    Receive(Envelope),
    /// The records written under `token`, and all before them, are durable.
    WriteDone {
        /// Token of the effect.
        token: u64,
    },
    /// The log ends at `end`: the leader's host has appended, or an [`crate::Effect::Append`] is carried out.
    Appended {
        /// The log end offset.
        end: Offset,
    },
    /// An [`crate::Effect::Append`] failed because the disk is full. The log is unchanged.
    AppendRefused,
    /// Everything below `upto` is flushed. After a truncation is done, never reported for a flush that began before it.
    Flushed {
        /// The offset.
        upto: Offset,
    },
    /// A truncation or reset of the log is durable.
    TruncationDone {
        /// The log end offset: the one asked for, or a lower one where a batch begins.
        end: Offset,
    },
    /// Retention or DeleteRecords has raised the log start offset, at most to the high watermark.
    LogStart {
        /// The offset.
        start: Offset,
    },
    /// Frames of this replica's broker arrive again, or for the first time.
    SessionUp(ReplicaInstance),
    /// No more frames of the broker arrive.
    SessionDown {
        /// The broker.
        broker: BrokerId,
        /// When the last frame arrived.
        last_frame: Instant,
    },
    /// The time of [`crate::Raft::deadline`] has come.
    Timer,
    /// Send the fetch again: its session is new, or the response is overdue.
    Refetch,
    /// Another broker reports the leader. This is only a hint.
    Hint {
        /// The leader.
        leader: ReplicaKey,
        /// Its epoch.
        epoch: LeaderEpoch,
    },
    /// Hand leadership over.
    Transfer {
        /// The next leader, an in-sync data voter.
        to: ReplicaKey,
    },
    /// Change the members by one replica. Only the leader does that, and only while [`crate::Raft::change_blocked`]
    /// returns `None`.
    Change(Change),
    /// An operator forces a configuration of a greater generation, since a majority is lost for good.
    Force(Configuration),
    /// The topic's settings changed.
    Configure(Settings),
    /// Whether another replica should lead: the disk hangs or is full, the log is corrupt, or the broker is about to
    /// stop.
    Unfit(bool),
    /// A write or flush failed. The replica takes no part until the process restarts.
    Poisoned,
    /// The process is about to stop: hand leadership over at once.
    Resign,
}
