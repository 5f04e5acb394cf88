//! Decides which records the handlers of `run` get, and when.
//!
//! A consumer lends records to the scheduler in *windows*: consecutive records of one partition, or one job of a queue.
//! The host starts the tasks that the scheduler names, and reports their ends.
//!
//! A window has `max_poll_records` or `concurrency` records, and more while all of them wait for records of their keys.
//! All windows have equal shares of memory. The batches of these records still count against the memory limit. A full
//! window forgets the records that have overtaken others, so one that fails stops only its own key. When a window is
//! given up, the partition's position moves back to the window's first record.

mod scheduler;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use self::scheduler::{Scheduler, Task};
pub(crate) use self::window::Window;
use crate::model::ConsumerRecord;
use crate::model::share::ShareRecord;

/// The argument of a handler.
pub(crate) trait Item: Clone {
    fn record(&self) -> &ConsumerRecord;

    fn record_mut(&mut self) -> &mut ConsumerRecord;
}

impl Item for ConsumerRecord {
    fn record(&self) -> &ConsumerRecord {
        self
    }

    fn record_mut(&mut self) -> &mut ConsumerRecord {
        self
    }
}

impl Item for ShareRecord {
    fn record(&self) -> &ConsumerRecord {
        &self.record
    }

    fn record_mut(&mut self) -> &mut ConsumerRecord {
        &mut self.record
    }
}
