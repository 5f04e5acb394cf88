//! Holds back the answer to a metadata command until every reachable broker has applied the change.
//!
//! A client may send its next request to any broker, and expects to see its change there. The wait is bounded, and a
//! slow broker fails only a command that switches conditions on (rule C1).

use std::collections::VecDeque;

use millrace_metadata::config::CONDITIONAL_APPEND_ENABLE;
use millrace_metadata::log::Log;
use millrace_metadata::{Command, CommandResult, ConfigResource, Image, ItemError, ResourceChange};
use millrace_mutation::mutation;
use millrace_replica::ReplyTo;
use millrace_types::{ErrorCode, Instant, Now};

use super::SPREAD_WAIT;

/// The sender of a command.
#[derive(Debug)]
pub(super) struct Requester {
    to: ReplyTo,
    /// Whether the command names `conditional.append.enable`.
    sets_conditions: bool,
}

impl Requester {
    pub(super) fn new(to: ReplyTo, command: &Command) -> Self {
        let names_key = |change: &ResourceChange| change.operation.names(CONDITIONAL_APPEND_ENABLE.name);
        let sets_conditions =
            matches!(command, Command::SetConfigs(set) if !set.validate_only && set.resources.iter().any(names_key));
        Self { to, sets_conditions }
    }

    /// Whether all brokers that matter have applied `epoch`. A degraded one matters only for its conditions.
    pub(super) fn is_spread(&self, log: &Log, image: &Image, epoch: u64, result: &CommandResult) -> bool {
        let is_confirmed = match result {
            CommandResult::SetConfigs(outcomes) if self.sets_conditions => {
                let mut changed = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
                changed.all(|(resource, _)| unconfirmed(log, image, epoch, resource).is_none())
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
        if self.sets_conditions
            && let CommandResult::SetConfigs(outcomes) = &mut result
        {
            for (resource, outcome) in outcomes.iter_mut().filter(|(_, outcome)| outcome.is_ok()) {
                *outcome = unconfirmed(log, image, epoch, resource).map_or(Ok(()), Err);
            }
        }
        (self.to, result)
    }
}

/// Returns an error while a replica's broker could lead the topic without checking its conditions.
#[mutation(ConfirmConditionsEarly => None)]
fn unconfirmed(log: &Log, image: &Image, epoch: u64, resource: &ConfigResource) -> Option<ItemError> {
    let ConfigResource::Topic(name) = resource else { return None };
    let topic = image.topic(name).filter(|topic| topic.settings.conditional_bytes.is_some())?;
    let slow = topic.partitions.iter().flat_map(|one| &one.replicas).find(|broker| log.peer_lacks(**broker, epoch))?;
    let text = format!(
        "The change is stored, but broker {slow} has not confirmed it and may ignore conditions. Repeat the command \
         until it succeeds, or stop that broker."
    );
    Some(ItemError::new(ErrorCode::RequestTimedOut, text))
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
