//! Creates the jobs that check flushed records for corruption. `integrity.rs` decides when they run.

use millrace_storage::{IntegrityJob, ScrubPosition, SegmentCheck};
use millrace_types::{Now, Offset};

use super::LogWriter;

impl LogWriter {
    /// Returns the job for the next step of the scrub, the background search for corruption. Returns `None` if the log
    /// has no flushed records.
    pub(crate) fn scrub(&mut self) -> Option<IntegrityJob> {
        self.log.scrub()
    }

    /// Records that the scrub has advanced to `next`.
    pub(crate) fn scrubbed(&mut self, next: &ScrubPosition) {
        self.log.scrubbed(next);
    }

    /// Prepares a corruption check of the segment that holds `offset`. The check resumes at `next` if given, and
    /// otherwise begins at `offset`. An active segment is sealed first.
    pub(crate) fn check_from(&mut self, offset: Offset, next: Option<&ScrubPosition>, now: Now) -> SegmentCheck {
        self.log.check_from(offset, next, now)
    }
}
