//! Holds back the answer to a metadata command until every reachable broker has applied the change.
//!
//! A client may send its next request to any broker, and expects to see its change there. The wait is bounded, and a
//! slow broker fails only a command that an application needs confirmed.

use std::collections::VecDeque;

use millrace_metadata::log::Log;
use millrace_metadata::{Command, CommandResult, Image};
use millrace_replica::ReplyTo;
use millrace_types::{Instant, Now};

use super::{SPREAD_WAIT, apps};

/// The sender of a command.
#[derive(Debug)]
pub(super) struct Requester {
    to: ReplyTo,
    /// Whether the command fails unless the brokers of its topics confirm it.
    is_strict: bool,
}

impl Requester {
    pub(super) fn new(to: ReplyTo, command: &Command) -> Self {
        Self { to, is_strict: apps::needs_confirmation(command) }
    }

    /// Whether all brokers that matter have applied `epoch`. A degraded one matters only for a strict command.
    pub(super) fn is_spread(&self, log: &Log, image: &Image, epoch: u64, result: &CommandResult) -> bool {
        let is_confirmed = match result {
            CommandResult::SetConfigs(outcomes) if self.is_strict => {
                let mut changed = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
                changed.all(|(resource, _)| apps::unconfirmed(log, image, epoch, resource).is_none())
            }
            _ => true,
        };
        is_confirmed && epoch <= log.applied_everywhere()
    }

    /// Returns the answer to a command that was decided at `epoch`.
    pub(super) fn answer(
        self,
        log: &Log,
        image: &Image,
        epoch: u64,
        mut result: CommandResult,
    ) -> (ReplyTo, CommandResult) {
        if self.is_strict
            && let CommandResult::SetConfigs(outcomes) = &mut result
        {
            for (resource, outcome) in outcomes.iter_mut().filter(|(_, outcome)| outcome.is_ok()) {
                *outcome = apps::unconfirmed(log, image, epoch, resource).map_or(Ok(()), Err);
            }
        }
        (self.to, result)
    }
}

/// Command results held back until the other brokers have applied their entries. They are in arrival order, which is
/// also deadline order.
#[derive(Debug, Default)]
pub(super) struct AwaitingPropagation {
    waiting: VecDeque<(Instant, u64, Requester, CommandResult)>,
}

impl AwaitingPropagation {
    /// Holds an answer until all reachable brokers have applied metadata epoch `epoch`, or until the wait times out.
    pub(super) fn hold(&mut self, now: Now, epoch: u64, to: Requester, result: CommandResult) {
        self.waiting.push_back((now.instant.after(SPREAD_WAIT), epoch, to, result));
    }

    /// Removes and returns the answers that are ready or have timed out.
    pub(super) fn release(&mut self, now: Now, log: &Log, image: &Image) -> Vec<(ReplyTo, CommandResult)> {
        let (due, later): (VecDeque<_>, _) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(deadline, epoch, to, result)| {
                *deadline <= now.instant || to.is_spread(log, image, *epoch, result)
            });
        self.waiting = later;
        due.into_iter().map(|(_, epoch, to, result)| to.answer(log, image, epoch, result)).collect()
    }

    /// Returns the deadline of the first answer.
    pub(super) fn deadline(&self) -> Instant {
        self.waiting.front().map_or(Instant::NEVER, |(deadline, ..)| *deadline)
    }
}
