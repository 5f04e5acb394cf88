//! The data directory and its threads.

use std::sync::Arc;

use millrace_storage::{Disk, OpenSegments, Scrubber, StorageHandle};

/// The data directory and its threads.
#[derive(Debug)]
pub struct StorageState {
    /// The storage threads.
    pub threads: StorageHandle,
    /// The capacity of each storage queue, in jobs.
    pub bound: usize,
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// The bound on open segment files.
    pub(crate) open_segments: OpenSegments,
    /// The rate of the scrub (the background check of old segments), and the counts of corrupt and repaired records.
    pub integrity: Scrubber,
}
