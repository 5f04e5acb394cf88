//! Helpers to signal the processes that this tool has started, to run the command line, and to wrap their I/O errors.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use millrace_kit::launch::log_to;
use millrace_kit::{Process, Signal};

use crate::error::BenchError;
use crate::owned;

/// Starts a broker's process, and appends its log to the file `log`.
pub(crate) fn start(broker: impl Into<i32> + Copy, command: &mut Command, log: &Path) -> Result<Process, BenchError> {
    owned::start(log_to(command, log).map_err(failed(broker, "open the log of"))?).map_err(failed(broker, "start"))
}

/// Sends a signal to a broker's process. Fails if the process has exited.
pub(crate) fn signal(broker: impl Into<i32>, process: &mut Process, signal: Signal) -> Result<(), BenchError> {
    process.ended().and_then(|_| process.signal(signal)).map_err(failed(broker, "signal"))
}

/// Waits until a broker's process has exited.
pub(crate) fn await_exit(broker: i32, process: &mut Process, limit: Duration) -> Result<ExitStatus, BenchError> {
    let late = || BenchError::Timeout { what: format!("broker {broker} has not exited"), seconds: limit.as_secs() };
    process.wait(limit).map_err(failed(broker, "wait for"))?.ok_or_else(late)
}

/// Runs `command`, which is `millrace {name}`, and returns how long it took. Its standard output goes to the file
/// "output" in `folder`.
pub(crate) fn run(command: &mut Command, name: &str, folder: &Path, limit: Duration) -> Result<Duration, BenchError> {
    let io = |source| BenchError::Io { address: format!("millrace {name}"), operation: "run", source };
    let file = |name| File::create(folder.join(name)).map_err(io);
    command.stdout(file("output")?).stderr(file("errors")?);
    let begun = Instant::now();
    match owned::start(command).and_then(|mut process| process.wait(limit)).map_err(io)? {
        Some(status) if status.success() => Ok(begun.elapsed()),
        Some(status) => {
            let errors = std::fs::read_to_string(folder.join("errors")).map_err(io)?;
            let said = errors.lines().collect::<Vec<_>>().join(" ");
            Err(BenchError::Options(format!("`millrace {name}` failed with {status}: {said}")))
        }
        None => Err(BenchError::Timeout { what: format!("`millrace {name}`"), seconds: limit.as_secs() }),
    }
}

/// Returns a closure for `map_err` that wraps an I/O error in a [`BenchError`] naming `broker` and `operation`.
pub(crate) fn failed(broker: impl Into<i32>, operation: &'static str) -> impl FnOnce(io::Error) -> BenchError {
    let broker = broker.into();
    move |source| BenchError::Io { address: format!("broker {broker}"), operation, source }
}
