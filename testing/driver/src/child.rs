//! Runs the command line of `millrace`, and wraps the I/O errors of brokers.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::error::BenchError;
use crate::owned;

/// Runs `command`, which is `millrace {name}`, and returns how long it took. Its standard output goes to the file
/// "output" in `folder`.
pub fn run(command: &mut Command, name: &str, folder: &Path, limit: Duration) -> Result<Duration, BenchError> {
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
pub fn failed(broker: impl Into<i32>, operation: &'static str) -> impl FnOnce(io::Error) -> BenchError {
    let broker = broker.into();
    move |source| BenchError::Io { address: format!("broker {broker}"), operation, source }
}
