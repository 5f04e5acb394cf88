//! The forms of a command on its way through the log: queued, proposed and answered.

use millrace_types::{ErrorCode, Instant};

use crate::ballot::Value;
use crate::command::Command;
use crate::identity::Proposer;
use crate::outcome::{CommandResult, ItemError};

/// Where commands come from, and where their results go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A command submitted on this broker, with the ticket that the host assigned to it.
    Local(u64),
    /// This broker's own registration.
    Registration,
    /// A maintenance command that the log has submitted by itself, such as a change of acceptors (`maintenance.rs`).
    Maintenance,
    /// Commands that the process `from` has forwarded as its request `id`. Before that, it had proposed them itself in
    /// `slot`, under its proposal number `number`.
    Forwarded { from: Proposer, id: u64, slot: u64, number: u64 },
}

/// Commands that are answered together.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) origin: Origin,
    pub(super) commands: Vec<Command>,
    pub(super) deadline: Instant,
}

/// The requests that are proposed in one slot.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) slot: u64,
    pub(super) number: u64,
    /// The encoded entry to propose; `None` when the commands change nothing, and only wait for a read barrier to
    /// confirm that their results are current.
    pub(super) value: Option<Value>,
    /// Whether an acceptor may have received the entry.
    pub(super) sent: bool,
    pub(super) requests: Vec<(Request, Vec<CommandResult>)>,
    pub(super) deadline: Instant,
}

/// An answer that is held back until the entry of `epoch` is durable on this broker.
#[derive(Debug)]
pub(super) struct PendingAnswer {
    pub(super) epoch: u64,
    pub(super) origin: Origin,
    pub(super) results: Vec<CommandResult>,
}

pub(super) fn storage_failed() -> CommandResult {
    let text = "The metadata change could not be written to the disk.";
    CommandResult::Failed(ItemError::new(ErrorCode::KafkaStorageError, text))
}

pub(super) fn timed_out() -> CommandResult {
    let text = "The metadata change was not decided in time; it may still take effect.";
    CommandResult::Failed(ItemError::new(ErrorCode::RequestTimedOut, text))
}
