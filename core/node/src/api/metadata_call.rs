//! A request that waits for one command of the metadata core.

use std::task::Poll;

use millrace_metadata::{Command, CommandResult, DeleteTopics, ItemError};
use millrace_pools::Owner;
use millrace_types::{ErrorCode, Instant};

use super::apps::guard::{self, Withheld};
use super::mutation_quota::Charges;
use super::referral::{self, Refusal};
use super::{Context, Event, Progress, Step, Waiting};
use crate::call::{Answer, Call};
use crate::wire::{Frame, WireError};
use crate::{deadline, fidelity};

const STUCK: &str = "this broker is degraded, and leaves changes of the metadata to others";
const UNENCODABLE: &str = "the response cannot be encoded";

/// Builds the response from the result of the command.
pub(super) type Finish = Box<dyn FnOnce(&Context<'_>, CommandResult) -> Result<Frame, WireError> + Send>;

/// Sends `command` to the metadata core; `finish` turns the result into the response. If no result arrives within
/// `timeout_ms`, `finish` gets `REQUEST_TIMED_OUT`, although the command may still take effect.
pub(super) fn send(cx: &mut Context<'_>, command: Command, timeout_ms: i32, finish: Finish) -> Step {
    then(cx, command, timeout_ms, Box::new(|cx, result| finish(cx, result).map(Step::Reply)))
}

/// Like [`send`], with the timeout that the client has put into its request.
pub(super) fn send_timed(
    cx: &mut Context<'_>,
    command: Command,
    asked_ms: i32,
    finish: Finish,
) -> Result<Step, WireError> {
    match fidelity::check_timeout(cx.fidelity(), asked_ms) {
        Ok(()) => Ok(send(cx, command, deadline::of_change(asked_ms), finish)),
        Err(error) => finish(cx, CommandResult::Failed(error)).map(Step::Reply),
    }
}

/// Continues a request with the result of the command.
pub(super) type Continue = Box<dyn FnOnce(&mut Context<'_>, CommandResult) -> Result<Step, WireError> + Send>;

/// Like [`send`], for a request that has further steps after the command.
pub(super) fn then(cx: &mut Context<'_>, command: Command, timeout_ms: i32, finish: Continue) -> Step {
    match referral::refuse_change(cx, &command) {
        Some(Refusal::Error) => {
            return finish(cx, failed(ErrorCode::NotController)).unwrap_or(Step::Close(STUCK));
        }
        Some(Refusal::Close) => return Step::Close(STUCK),
        None => {}
    }
    if let Err(error) = fidelity::check_size(cx.fidelity(), &cx.image(), &command) {
        return finish(cx, CommandResult::Failed(error)).unwrap_or(Step::Close(UNENCODABLE));
    }
    if !cx.lacks_metadata() {
        return submit_guarded(cx, command, timeout_ms, finish);
    }
    // The permission was checked without the cluster's ACLs. A command that changes nothing waits for the metadata, and
    // a client that those restrict has to ask again.
    let next: Continue = Box::new(move |cx, result| match result {
        CommandResult::Failed(_) => finish(cx, result),
        _ if cx.lacks_metadata() || cx.viewer().is_some() => finish(cx, failed(ErrorCode::RequestTimedOut)),
        _ => Ok(submit_guarded(cx, command, timeout_ms, finish)),
    });
    submit(cx, Command::DeleteTopics(DeleteTopics::default()), timeout_ms, next)
}

/// Submits the items of `command` that the guard of the applications lets pass.
fn submit_guarded(cx: &mut Context<'_>, mut command: Command, timeout_ms: i32, finish: Continue) -> Step {
    let step = guard::of_command(&cx.image(), &command).check(cx, move |cx, refused| {
        let withheld = Withheld::take(&mut command, refused);
        Ok(submit(cx, command, timeout_ms, Box::new(move |cx, result| finish(cx, withheld.complete(result)))))
    });
    step.unwrap_or(Step::Close(UNENCODABLE))
}

fn submit(cx: &mut Context<'_>, mut command: Command, timeout_ms: i32, finish: Continue) -> Step {
    let charges = Charges::of(cx, &mut command);
    let is_audited = matches!(command, Command::Security(_));
    let image = cx.image();
    let command = match command {
        Command::CreateTopics(request)
            if image.has_passable_limits() && matches!(cx.connection.owner(&image), Owner::Administrator(_)) =>
        {
            Command::CreateTopicsInReserve(request)
        }
        other => other,
    };
    let token = cx.call(Call::Metadata(command));
    let deadline = deadline::after_ms(cx.now, timeout_ms);
    Step::Wait(Box::new(PendingCommand { token, deadline, charges, is_audited, finish: Some(finish) }))
}

/// Extracts the metadata command's result from `answer`. Any other kind of answer becomes a failure.
pub(super) fn result(answer: Answer) -> CommandResult {
    match answer {
        Answer::Metadata(result) => result,
        Answer::Gone(code) => failed(code),
        Answer::Partition(_) | Answer::Group(_) | Answer::Transaction(_) | Answer::Elected(_) | Answer::Routed(_) => {
            failed(ErrorCode::UnknownServerError)
        }
    }
}

/// Returns the result of a command that failed as a whole.
pub(super) fn failed(code: ErrorCode) -> CommandResult {
    CommandResult::Failed(ItemError::new(code, code.message()))
}

/// Extracts the error from a `Failed` result. Callers match their own success variant first, so every other variant is
/// unexpected and maps to `UNKNOWN_SERVER_ERROR`.
pub(super) fn error_of(result: CommandResult) -> ItemError {
    match result {
        CommandResult::Failed(error) => error,
        _ => ItemError::new(ErrorCode::UnknownServerError, ErrorCode::UnknownServerError.message()),
    }
}

struct PendingCommand {
    token: u64,
    deadline: Instant,
    charges: Option<Charges>,
    /// Whether `finish` writes the change to the audit log.
    is_audited: bool,
    finish: Option<Continue>,
}

impl PendingCommand {
    fn finish(&mut self, cx: &mut Context<'_>, mut result: CommandResult) -> Progress {
        cx.shared.logs.count_refusals(&result);
        if let Some(charges) = self.charges.take() {
            charges.settle(cx, &mut result);
        }
        // A request whose last step has closed the connection is still abandoned.
        match self.finish.take() {
            Some(finish) => finish(cx, result).map(Poll::Ready),
            None => Ok(Poll::Pending),
        }
    }
}

impl Waiting for PendingCommand {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } if token == self.token => self.finish(cx, result(answer)),
            Event::Expired => self.finish(cx, failed(ErrorCode::RequestTimedOut)),
            _ => Ok(Poll::Pending),
        }
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    /// The command takes effect without its client, so closing the connection must not keep it out of the audit log.
    fn abandon(&mut self, cx: &mut Context<'_>) {
        if self.is_audited {
            let _nobody_reads_it = self.finish(cx, failed(ErrorCode::RequestTimedOut));
        }
    }
}
