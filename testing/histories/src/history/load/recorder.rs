//! Writes the operations to the history file, in chronological order.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use millrace_driver::clock;

use super::super::event::{Event, Key, Op, Phase, write};

/// The history file, and summaries of the events written to it so far.
#[derive(Debug)]
struct Written {
    out: BufWriter<File>,
    error: Option<io::Error>,
    /// The highest offset that was acknowledged or read, by partition.
    highest: BTreeMap<Key, i64>,
    /// The group's assignments in chronological order: the member's process number, and how many partitions it got.
    rebalances: Vec<(u32, usize)>,
}

/// A history file that is being written.
#[derive(Debug)]
pub(crate) struct Recorder(Mutex<Written>);

impl Recorder {
    /// Creates the history file.
    ///
    /// # Errors
    /// The file cannot be created.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let out = BufWriter::new(File::create(path)?);
        let written = Written { out, error: None, highest: BTreeMap::new(), rebalances: Vec::new() };
        Ok(Self(Mutex::new(written)))
    }

    fn lock(&self) -> MutexGuard<'_, Written> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an event of an operation.
    pub(crate) fn record(&self, process: u32, phase: Phase, op: Op) {
        self.write(process, phase, op, None);
    }

    /// Records an event of an operation together with its error.
    pub(crate) fn record_error(&self, process: u32, phase: Phase, op: Op, error: &dyn std::fmt::Display) {
        self.write(process, phase, op, Some(error.to_string()));
    }

    fn write(&self, process: u32, phase: Phase, op: Op, error: Option<String>) {
        let mut written = self.lock();
        // The clock is read under the lock, so that the lines are in chronological order.
        let event = Event { process, at: clock::now_ns(), phase, op, error };
        written.update(&event);
        if let Err(error) = write(&event, &mut written.out) {
            written.error.get_or_insert(error);
        }
    }

    /// The highest offset that was acknowledged or read, by partition.
    pub(crate) fn highest(&self) -> BTreeMap<Key, i64> {
        self.lock().highest.clone()
    }

    /// The group's assignments in chronological order: the member's process number, and how many partitions it got.
    pub(crate) fn rebalances(&self) -> Vec<(u32, usize)> {
        self.lock().rebalances.clone()
    }

    /// Flushes the buffer to the file.
    ///
    /// # Errors
    /// This write or an earlier one has failed.
    pub(crate) fn finish(&self) -> io::Result<()> {
        let mut written = self.lock();
        let flushed = written.out.flush();
        written.error.take().map_or(flushed, Err)
    }
}

impl Written {
    fn update(&mut self, event: &Event) {
        match (&event.op, event.phase) {
            (Op::Send { sends }, Phase::Ok) => {
                for sent in sends {
                    self.raise(&sent.key, sent.offset);
                }
            }
            (Op::Poll { polls }, Phase::Ok) => {
                for (key, records) in polls {
                    self.raise(key, records.iter().map(|(offset, _)| *offset).max());
                }
            }
            (Op::Rebalance { keys }, _) => self.rebalances.push((event.process, keys.len())),
            _ => {}
        }
    }

    fn raise(&mut self, key: &Key, offset: Option<i64>) {
        let Some(offset) = offset else { return };
        let highest = self.highest.entry(key.clone()).or_insert(offset);
        *highest = offset.max(*highest);
    }
}
