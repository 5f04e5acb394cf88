//! The events that the log handles, and the effects that its host carries out.

use millrace_types::BrokerId;

use crate::chain::ChainHash;
use crate::command::Command;
use crate::entry::Entry;
use crate::identity::Proposer;
use crate::image::Image;
use crate::outcome::CommandResult;

use super::message::Message;

/// An event for the log.
#[derive(Debug, Clone)]
pub enum Event {
    /// The first event, delivered once: the log may begin to send and to write.
    Start,
    /// A command of this broker or of one of its clients.
    Commit {
        /// The host's number for the command, which the answer repeats.
        ticket: u64,
        /// The command.
        command: Command,
    },
    /// A message has arrived.
    Receive {
        /// The process at the other end of the session.
        from: Proposer,
        /// The message.
        message: Message,
    },
    /// An [`Effect::Persist`] or [`Effect::Replace`] is durable.
    Persisted {
        /// The token of the effect.
        token: u64,
    },
    /// The disk was full, and nothing of the effect was written.
    Refused {
        /// The token of the effect.
        token: u64,
    },
    /// A write or a flush has failed. The log stops until the process restarts.
    Poisoned,
    /// There is a session with this process.
    SessionUp(Proposer),
    /// The session with this broker has ended.
    SessionDown(BrokerId),
    /// [`super::Log::deadline`] has passed.
    Timer,
}

/// Work for the host of the log.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Append the records to the journal and flush it. Then replace the journal's content by the snapshot, if there is
    /// one. The effect succeeds even if only the snapshot fails.
    Persist {
        /// Identifies the effect in the event that completes it.
        token: u64,
        /// The records, in order.
        records: Vec<Vec<u8>>,
        /// Records that can replace all records up to the last of these.
        snapshot: Option<Vec<Vec<u8>>>,
    },
    /// Replace the journal's content durably by a snapshot from another broker.
    Replace {
        /// Identifies the effect in the event that completes it.
        token: u64,
        /// The records of the snapshot.
        snapshot: Vec<Vec<u8>>,
    },
    /// Send a message.
    Send {
        /// The receiver.
        to: BrokerId,
        /// The message.
        message: Message,
    },
    /// Publish the state after entries that are durable.
    Applied {
        /// The state after the last entry.
        image: Image,
        /// The entries, in order.
        entries: Vec<Entry>,
    },
    /// Publish the state of a snapshot from another broker, which is durable. Any number of entries may lie between it
    /// and the published state.
    Replaced {
        /// The state of the snapshot.
        image: Image,
    },
    /// Answer a command.
    Answer {
        /// The host's number for the command.
        ticket: u64,
        /// The epoch whose state explains the result; 0 when the outcome of the command is unknown.
        epoch: u64,
        /// The result.
        result: CommandResult,
    },
    /// The log has stopped until the process restarts.
    Halted(Halt),
}

/// Why the log has stopped until the process restarts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Halt {
    /// A write or a flush has failed.
    #[error("writing the metadata journal failed")]
    Poisoned,
    /// A chosen entry cannot be read or applied here: a later release has written it, or the state differs.
    #[error("metadata entry {epoch} cannot be applied: {reason}")]
    Entry {
        /// The entry's epoch.
        epoch: u64,
        /// The defect of the entry.
        reason: String,
    },
    /// The hash chain of another broker differs at an epoch that both have.
    #[error("the hash of metadata epoch {epoch} is {own} on this broker and {other} on {from}")]
    Hash {
        /// The epoch.
        epoch: u64,
        /// The hash on this broker.
        own: ChainHash,
        /// The hash on the other broker.
        other: ChainHash,
        /// The other broker.
        from: Proposer,
    },
}
