//! The messages between the brokers' logs.

use crate::ballot::{Ballot, Value};
use crate::chain::ChainHash;
use crate::command::Command;
use crate::outcome::CommandResult;

/// A message from one broker to another. The session identifies its sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Proposer to acceptor: promise to accept no lower ballot in this slot, and report the entry accepted so far.
    Prepare {
        /// The slot.
        slot: u64,
        /// The ballot.
        ballot: Ballot,
    },
    /// Acceptor to proposer: the promise is durable.
    Promise {
        /// The slot.
        slot: u64,
        /// The ballot of the request.
        ballot: Ballot,
        /// The entry that the acceptor has accepted last, with its ballot.
        accepted: Option<(Ballot, Value)>,
    },
    /// Acceptor to proposer: refused, since a higher ballot is promised.
    Nack {
        /// The slot.
        slot: u64,
        /// The ballot of the request.
        ballot: Ballot,
        /// The promised ballot.
        promised: Ballot,
    },
    /// Proposer to acceptor: accept this entry.
    Accept {
        /// The slot.
        slot: u64,
        /// The ballot.
        ballot: Ballot,
        /// The entry.
        value: Value,
    },
    /// Acceptor to proposer: the acceptance is durable.
    Accepted {
        /// The slot.
        slot: u64,
        /// The ballot.
        ballot: Ballot,
    },
    /// Chosen entries: the one that a round has just decided, missing ones, or the answer to a request about a decided
    /// slot.
    Chosen {
        /// Epoch of the first.
        first: u64,
        /// The entries.
        values: Vec<Value>,
        /// The hash chain after the last entry.
        hash: ChainHash,
    },
    /// Acceptor to proposer: entries before the slot are missing here.
    Behind {
        /// The slot of the request.
        slot: u64,
        /// Epoch of the acceptor's last entry.
        applied: u64,
    },
    /// The sender is not an acceptor of the slot.
    NotAcceptor {
        /// The slot.
        slot: u64,
    },
    /// The epoch that the sender has applied durably.
    Status {
        /// The epoch.
        applied: u64,
        /// The hash chain at this epoch.
        hash: ChainHash,
    },
    /// Proposer to acceptor: is the slot open? The query of a barrier.
    Query {
        /// Number of the barrier.
        id: u64,
        /// The slot.
        slot: u64,
    },
    /// Acceptor to proposer: the answer to [`Message::Query`].
    Head {
        /// Number of the barrier.
        id: u64,
        /// Epoch of the acceptor's last entry.
        applied: u64,
        /// Whether it has accepted an entry in the slot.
        undecided: bool,
    },
    /// Asks for the entries after this epoch.
    Fetch {
        /// The epoch.
        after: u64,
        /// Epoch of the snapshot that the sender is fetching, and the bytes that it has received.
        snapshot: Option<(u64, u64)>,
    },
    /// A part of a snapshot.
    Snapshot {
        /// Epoch of the snapshot.
        epoch: u64,
        /// Length of the whole snapshot in bytes.
        total: u64,
        /// Position of this part.
        offset: u64,
        /// The part.
        bytes: Value,
    },
    /// Asks the receiver to commit commands, since its higher ballot blocks the sender's.
    Forward {
        /// Number of the request. It grows within a process.
        id: u64,
        /// The slot in which the sender has proposed them.
        slot: u64,
        /// Number of that proposal.
        number: u64,
        /// The commands.
        commands: Vec<Command>,
    },
    /// The answer to [`Message::Forward`].
    Forwarded {
        /// Number of the request.
        id: u64,
        /// The epoch that explains the results, and the results; `None` when nothing was done.
        outcome: Option<(u64, Vec<CommandResult>)>,
    },
}
