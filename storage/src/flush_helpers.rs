//! Helper threads, which write back or flush many files side by side.
//!
//! The group commit and the checkpoints have one thread each. Most of their processor time is the kernel's work for each
//! file, so doing that work themselves would limit the number of cores that a broker can use.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::disk::{DiskError, FileRef};

/// A helper is woken for this many write-backs. For fewer, its wake-up would take about as long as their work.
const WRITE_BACKS_PER_HELPER: usize = 4;

type Outcome = Result<(), DiskError>;

/// The helpers of one thread, which exit when this value is dropped. The default has none: the caller does all work.
#[derive(Debug, Default)]
pub(crate) struct Helpers {
    invitations: Option<Sender<Invitation>>,
    count: usize,
}

/// Asks one helper to take part in a task. The task may have ended before the helper wakes.
#[derive(Debug)]
pub(crate) struct Invitation(Weak<Task>);

/// One operation on each of several files.
#[derive(Debug)]
struct Task {
    operation: fn(&FileRef) -> Outcome,
    files: Vec<(FileRef, OnceLock<Outcome>)>,
    /// The index of the first file that no thread has taken.
    next: AtomicUsize,
}

/// Write-backs that helpers are starting.
#[derive(Debug)]
#[must_use = "the helpers drop a task for which nobody waits"]
pub(crate) struct WriteBacks(Arc<Task>);

impl Helpers {
    /// Returns `count` helpers, and the queue that the caller must let each of their threads serve.
    pub(crate) fn new(count: usize) -> (Self, Receiver<Invitation>) {
        let (invitations, queue) = bounded(count);
        (Self { invitations: Some(invitations), count }, queue)
    }

    /// Starts the write-back of each file. Writes that are under way together share one commit of the filesystem's
    /// journal. A failure is reported by the file's next flush.
    pub(crate) fn write_back<'a>(&self, files: impl Iterator<Item = &'a FileRef>) -> WriteBacks {
        let task = Task::new(files, |file| {
            file.write_back(0..file.len());
            Ok(())
        });
        let wanted = task.files.len() / WRITE_BACKS_PER_HELPER;
        // A single helper would be no faster than the caller.
        if wanted < 2 || self.invite(&task, wanted) == 0 {
            task.work();
        }
        WriteBacks(task)
    }

    /// Flushes every file, on this thread and on the helpers. Returns the outcomes in the order of the files.
    pub(crate) fn flush<'a>(&self, files: impl Iterator<Item = &'a FileRef>) -> Vec<Outcome> {
        let task = Task::new(files, |file| file.flush());
        self.invite(&task, task.files.len().saturating_sub(1));
        task.work();
        task.wait();
        task.files.iter().map(|(_, outcome)| outcome.wait().clone()).collect()
    }

    /// Wakes up to `wanted` helpers, and returns their number.
    fn invite(&self, task: &Arc<Task>, wanted: usize) -> usize {
        let Some(invitations) = &self.invitations else { return 0 };
        let invite = |_| invitations.send(Invitation(Arc::downgrade(task))).ok();
        (0..wanted.min(self.count)).map_while(invite).count()
    }
}

impl Invitation {
    /// Works on the task until all of its files are taken.
    pub(crate) fn accept(self) {
        if let Some(task) = self.0.upgrade() {
            task.work();
        }
    }
}

impl WriteBacks {
    /// Waits until all write-backs are under way.
    pub(crate) fn wait(self) {
        self.0.wait();
    }
}

impl Task {
    fn new<'a>(files: impl Iterator<Item = &'a FileRef>, operation: fn(&FileRef) -> Outcome) -> Arc<Self> {
        let files = files.map(|file| (Arc::clone(file), OnceLock::new())).collect();
        Arc::new(Self { operation, files, next: AtomicUsize::new(0) })
    }

    fn work(&self) {
        while let Some((file, outcome)) = self.files.get(self.next.fetch_add(1, Ordering::Relaxed)) {
            outcome.get_or_init(|| (self.operation)(file));
        }
    }

    /// Begins with the last file, which usually ends last, so that the caller sleeps only once or twice.
    fn wait(&self) {
        for (_, outcome) in self.files.iter().rev() {
            outcome.wait();
        }
    }
}
