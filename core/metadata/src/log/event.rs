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
        /// An id that the host assigns to the command. The answer carries the same id.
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
        /// The token of the completed `Persist` or `Replace` effect.
        token: u64,
    },
    /// A `Persist` or `Replace` effect wrote nothing, because the disk was full.
    Refused {
        /// The token of the failed `Persist` or `Replace` effect.
        token: u64,
    },
    /// A write or a flush has failed. The log stops until the process restarts.
    Poisoned,
    /// A session with the given peer process has begun.
    SessionUp(Proposer),
    /// The session with the given broker has ended.
    SessionDown(BrokerId),
    /// [`super::Log::deadline`] has passed.
    Timer,
}

/// Work for the host of the log.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Append `records` to the journal and flush it. Then, if `snapshot` is set, replace the journal's content with the
    /// snapshot. Report success if the records are durable, even if writing the snapshot fails.
    Persist {
        /// Identifies the effect in the event that completes it.
        token: u64,
        /// The records, in order.
        records: Vec<Vec<u8>>,
        /// A snapshot that can replace the whole journal, up to and including `records`.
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
    /// Publish the new image, now that these entries are durable.
    Applied {
        /// The image after the last entry.
        image: Image,
        /// The entries, in order.
        entries: Vec<Entry>,
    },
    /// Publish the image from another broker's snapshot, which is now durable here. It may be any number of entries
    /// ahead of the previously published image.
    Replaced {
        /// The image restored from the snapshot.
        image: Image,
    },
    /// Answer a command.
    Answer {
        /// The ticket of the `Commit` event that submitted the command.
        ticket: u64,
        /// The metadata epoch on which the result is based; 0 when the outcome of the command is unknown.
        epoch: u64,
        /// The result.
        result: CommandResult,
    },
    /// The log has stopped.
    Halted(HaltReason),
}

/// Why the log has stopped. It runs again after a restart, or in a new generation unless a write has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HaltReason {
    /// A write or a flush has failed.
    #[error("writing the metadata journal failed")]
    Poisoned,
    /// This broker cannot decode or apply a chosen entry. Either a later release wrote the entry, or this broker's
    /// image has diverged from the proposer's.
    #[error("metadata entry {epoch} cannot be applied: {reason}")]
    Entry {
        /// The entry's epoch.
        epoch: u64,
        /// Why the entry cannot be read or applied.
        reason: String,
    },
    /// This broker and another have different hashes for the same epoch, so their metadata has diverged.
    #[error("the metadata log is split: the hash of epoch {epoch} is {own} on this broker and {other} on {from}")]
    Hash {
        /// The metadata epoch at which the hashes differ.
        epoch: u64,
        /// The hash on this broker.
        own: ChainHash,
        /// The hash on the other broker.
        other: ChainHash,
        /// The other broker.
        from: Proposer,
    },
}
