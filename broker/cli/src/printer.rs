//! Writes standard output on a separate thread, so that a slow reader delays neither heartbeats nor signal handling.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_server::output;
use millrace_server::terminal::Text;
use tokio::task::JoinHandle;

use super::error::CliError;

/// A buffered writer for standard output that writes on another thread.
#[derive(Debug, Default)]
pub struct Printer {
    /// Buffered text that has not been passed to the writing thread yet.
    pub text: Vec<u8>,
    writing: Option<JoinHandle<io::Result<()>>>,
    /// The number of bytes passed to the writing thread.
    given: u64,
    /// The number of bytes written to standard output.
    taken: Arc<AtomicU64>,
}

impl Printer {
    /// Adds `line` and a line end to the buffered text.
    pub fn line(&mut self, line: &Text) {
        self.text.extend(format!("{line}\n").into_bytes());
    }

    /// Returns the output position of the next byte: the total length of all text so far, written or not.
    pub fn position(&self) -> u64 {
        self.given + self.text.len() as u64
    }

    /// Returns the number of bytes actually written to standard output.
    pub(super) fn taken(&self) -> u64 {
        self.taken.load(Ordering::Acquire)
    }

    /// Starts writing the buffered text in the background. Does nothing if a write is already in progress.
    ///
    /// # Errors
    /// An earlier write failed.
    pub(super) async fn begin(&mut self) -> Result<(), CliError> {
        if self.writing.as_ref().is_some_and(|writing| !writing.is_finished()) {
            return Ok(());
        }
        self.written().await?;
        if !self.text.is_empty() {
            let text = std::mem::take(&mut self.text);
            self.given += text.len() as u64;
            let taken = Arc::clone(&self.taken);
            self.writing = Some(tokio::task::spawn_blocking(move || {
                output::write(io::stdout().as_fd(), &text, |part| {
                    taken.fetch_add(part as u64, Ordering::AcqRel);
                })
            }));
        }
        Ok(())
    }

    /// Writes the whole text. May be cancelled and called again.
    ///
    /// # Errors
    /// The disk is full, or the reader of standard output has closed it.
    pub async fn flush(&mut self) -> Result<(), CliError> {
        while self.writing.is_some() || !self.text.is_empty() {
            self.written().await?;
            self.begin().await?;
        }
        Ok(())
    }

    async fn written(&mut self) -> Result<(), CliError> {
        let Some(writing) = &mut self.writing else { return Ok(()) };
        let written = writing.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        self.writing = None;
        written.map_err(|error| {
            // It is not an error if a reader such as `head` closes the pipe early.
            let code = u8::from(error.kind() != io::ErrorKind::BrokenPipe);
            CliError::with_code(code, format!("standard output: {error}"))
        })
    }
}

/// Waits for `event`. Returns `None` if the reader of standard output closes it meanwhile, as `head` does.
pub async fn while_open<T>(event: impl Future<Output = T>) -> Option<T> {
    tokio::pin!(event);
    while !is_closed() {
        if let Ok(event) = tokio::time::timeout(Duration::from_millis(250), &mut event).await {
            return Some(event);
        }
    }
    None
}

/// Whether the reader of standard output has closed it.
pub(super) fn is_closed() -> bool {
    output::is_closed(io::stdout())
}

/// Prints a message on standard error. A failure is ignored, since there is no other place to report it.
pub fn complain(text: &str) {
    let _ignored = writeln!(io::stderr(), "millrace: {}", Text::message(&super::suggested::complete(text.to_owned())));
}
