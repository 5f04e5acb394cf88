//! The state and the time limits that the tasks of a run share.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use millrace_driver::tally::Tally;

/// Time without new output after which the missing records count as lost.
pub(super) const TIMEOUT: Duration = Duration::from_secs(90);

/// Time between two looks at the copiers.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// The state that the tasks of a run share.
#[derive(Debug)]
pub(super) struct Progress {
    pub(super) tally: Tally,
    /// The number of input records so far.
    pub(super) sent: AtomicU64,
    /// The number of distinct input records that were read from the output.
    pub(super) copied: AtomicU64,
    pub(super) are_copiers_gone: AtomicBool,
}
