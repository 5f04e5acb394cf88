//! Waits for a channel without yielding first.

use std::time::Instant;

use crossbeam_channel::{Receiver, RecvTimeoutError, Select};

/// Receives a message, or gives up at `deadline`.
///
/// [`Receiver::recv`] yields before it sleeps. On a busy core the thread then stands behind the others for milliseconds,
/// and a message cannot wake it.
pub(super) fn receive<T>(queue: &Receiver<T>, deadline: Option<Instant>) -> Result<T, RecvTimeoutError> {
    let mut select = Select::new();
    select.recv(queue);
    let ready = match deadline {
        Some(deadline) => select.select_deadline(deadline).map_err(|_| RecvTimeoutError::Timeout)?,
        None => select.select(),
    };
    Ok(ready.recv(queue)?)
}
