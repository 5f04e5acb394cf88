//! The thread that writes the metadata journal.
//!
//! The thread writes one batch at a time; meanwhile the metadata actor collects the next batch. Writing a snapshot can
//! be slow, so the journal does not share a thread with partition flushes.

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use crossbeam_channel::{Sender, bounded};
use millrace_node::host::{JournalWrite, write_journal};
use millrace_storage::Journal;

use crate::inbox::Inbox;

/// The thread of the metadata journal.
#[derive(Debug)]
pub(crate) struct JournalThread {
    batches: Option<Sender<Vec<JournalWrite>>>,
    thread: Option<JoinHandle<()>>,
}

impl JournalThread {
    /// Starts the thread; completions go to `inbox`.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub(crate) fn start(mut journal: Journal, inbox: Arc<Inbox>) -> io::Result<Self> {
        // One slot is enough: the metadata actor sends the next batch only after the previous one has completed.
        let (batches, jobs) = bounded::<Vec<JournalWrite>>(1);
        let run = move || {
            for batch in jobs {
                write_journal(&mut journal, &batch, |done| inbox.complete(done.into()));
            }
        };
        let thread = Builder::new().name("metadata-journal".to_owned()).spawn(run)?;
        Ok(Self { batches: Some(batches), thread: Some(thread) })
    }

    /// Passes a batch of writes to the journal thread, which reports a separate completion for each write.
    pub(super) fn write(&self, batch: Vec<JournalWrite>) {
        let Some(batches) = &self.batches else { return };
        let refused = batches.try_send(batch).is_err();
        debug_assert!(!refused, "the previous batch is not done");
    }
}

impl Drop for JournalThread {
    fn drop(&mut self) {
        self.batches = None;
        if let Some(thread) = self.thread.take() {
            let _panicked = thread.join();
        }
    }
}
