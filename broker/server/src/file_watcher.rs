//! Reads files again while the broker runs, so that keys and certificates can be replaced without a restart.

use std::sync::{OnceLock, Weak};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

/// How often the files are read again. Changes are detected by comparing contents. Watching a file would miss the
/// update of a mounted Kubernetes secret, which swaps a symbolic link.
const RELOAD_INTERVAL: Duration = Duration::from_millis(500);

/// A value that is loaded from files.
pub(crate) trait Reloadable: Send + Sync + 'static {
    /// Loads the files again. After an error, the previous value stays in use.
    fn reread(&self) -> Result<(), String>;

    /// Logs an error of [`Reloadable::reread`]. An error that persists is logged only once.
    fn warn(&self, reason: &str);
}

/// The thread that rereads the files of one value. Dropping the `FileWatcher` ends the thread.
#[derive(Debug, Default)]
pub(crate) struct FileWatcher(OnceLock<Sender<()>>);

impl FileWatcher {
    /// Starts the thread under the name `name`, unless it runs already. Returns whether this was the first call.
    pub(crate) fn start(&self, name: &str, value: Weak<dyn Reloadable>) -> bool {
        let (running, end) = crossbeam_channel::bounded(0);
        if self.0.set(running).is_err() {
            return false;
        }
        if let Err(error) = crate::metrics::spawn(name, move || follow(&value, &end)) {
            tracing::warn!(%error, name, "cannot start a thread: changed keys and certificates need a restart");
        }
        true
    }
}

fn follow(value: &Weak<dyn Reloadable>, end: &Receiver<()>) {
    let mut reported = None;
    while end.recv_timeout(RELOAD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let Some(value) = value.upgrade() else { return };
        let failure = value.reread().err();
        if let Some(reason) = failure.as_ref().filter(|_| failure != reported) {
            value.warn(reason);
        }
        reported = failure;
    }
}
