//! The storage threads: all work that may block on the device, fed over bounded channels.
//!
//! | thread | does | queue |
//! |---|---|---|
//! | `flush` and its helpers | group commit: flushes the files of many partitions together | [`StorageHandle::flush`] |
//! | `checkpoint` and its helpers | flushes the segments that the shared journal has stood in for; writes idle write buffers | woken by `flush` |
//! | `wal` | writes and flushes the write-ahead log | [`StorageHandle::write_wal`] |
//! | `disk` | slow work that something waits for: preallocation, reads of uncached data | [`StorageHandle::run`] |
//! | `background` | work that nothing waits for: finishing sealed segments, removal of files | the same, by the kind of the job |
//!
//! No job waits for a job in another queue. A failed flush is reported to every job in its group and never retried
//! (rule W7). After a group flush, the new flushed offsets are appended to the WAL and become durable with
//! the next WAL flush. Acknowledgements do not wait for that WAL flush.

mod cost;
mod group;
mod handle;
mod job;
mod queues;
mod sleep;
mod stats;
#[cfg(test)]
mod tests;
mod threads;
mod waiting;
mod wal;

pub use handle::StorageHandle;
pub use job::{FlushJob, FlushListener, FlushedLog, JobCallback, QueueFull, StorageJob};
pub use stats::{StatsSnapshot, StorageStats};
pub use threads::{StorageOptions, StorageThreads};
pub use waiting::WaitingFlushes;
