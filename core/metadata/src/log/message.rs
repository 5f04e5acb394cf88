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
    /// Carries chosen entries. Sent after a round has decided an entry, to a broker that lacks entries, or in answer to
    /// a request for a slot that is already decided.
    Chosen {
        /// The metadata epoch of the first entry in `values`.
        first: u64,
        /// The entries.
        values: Vec<Value>,
        /// The hash chain after the last entry.
        hash: ChainHash,
    },
    /// Acceptor to proposer: the acceptor cannot vote, because it lacks entries before this slot.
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
    /// Proposer to acceptor: asks whether the slot is still undecided. The proposer uses this as a read barrier, to
    /// confirm that its image is current.
    Query {
        /// Identifies the read barrier. The answer carries the same id.
        id: u64,
        /// The slot.
        slot: u64,
    },
    /// Acceptor to proposer: the answer to [`Message::Query`].
    Head {
        /// The id of the query that this message answers.
        id: u64,
        /// Epoch of the acceptor's last entry.
        applied: u64,
        /// Whether the acceptor has accepted an entry in the queried slot.
        undecided: bool,
    },
    /// Asks for the entries after this epoch.
    Fetch {
        /// The last metadata epoch that the sender has.
        after: u64,
        /// Epoch of the snapshot that the sender is fetching, and the number of bytes received so far.
        snapshot: Option<(u64, u64)>,
    },
    /// A part of a snapshot.
    Snapshot {
        /// Epoch of the snapshot.
        epoch: u64,
        /// Length of the whole snapshot in bytes.
        total: u64,
        /// The byte position of this part in the snapshot.
        offset: u64,
        /// The content of this part of the snapshot.
        bytes: Value,
    },
    /// Asks the receiver to commit commands on the sender's behalf, because the receiver holds a higher ballot.
    Forward {
        /// The request id, which increases with each request of the sending process.
        id: u64,
        /// The slot in which the sender has proposed the commands.
        slot: u64,
        /// The number of the sender's own proposal of these commands.
        number: u64,
        /// The commands.
        commands: Vec<Command>,
    },
    /// The answer to [`Message::Forward`].
    Forwarded {
        /// The id of the `Forward` request.
        id: u64,
        /// The metadata epoch on which the results are based, and the results; `None` if the commands were not
        /// executed.
        outcome: Option<(u64, Vec<CommandResult>)>,
    },
    /// Asks for the end of the receiver's log, on an operator's request. Release 0.1.3 drops this message.
    Survey {
        /// Identifies the request. The answer carries the same id.
        id: u64,
        /// The epoch that the sender has applied durably.
        applied: u64,
        /// The hash chain at this epoch.
        hash: ChainHash,
    },
    /// The answer to [`Message::Survey`].
    Surveyed {
        /// The id of the request.
        id: u64,
        /// The end of the sender's log.
        standing: Standing,
    },
}

/// The end of a broker's log, and whether the log can go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// Epoch of the last entry.
    pub applied: u64,
    /// The hash chain at this epoch.
    pub hash: ChainHash,
    /// The number of topics at this epoch.
    pub topics: u64,
    /// The entry that the broker has accepted last in the next slot, with its ballot.
    pub accepted: Option<(Ballot, Value)>,
    /// Whether the log has halted at another history.
    pub is_split: bool,
    /// Whether the broker reaches enough acceptors to decide an entry.
    pub has_majority: bool,
    /// Whether its entries are known to include all of the asking broker.
    pub has_same_history: bool,
}
