//! Measures how far one mirror is behind, and how fast it catches up.
//!
//! Compaction in an old Kafka can remove the last records of a log. The mirror then gets no batch that reaches the
//! source's end offset, and counts as behind until the next write.

use std::time::Duration;

use millrace_types::{Instant, Offset, Timestamp};

/// The time over which a rate is measured.
const WINDOW: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The source's high watermark.
    pub(super) source_end: Option<Offset>,
    /// All records that the source had at this time are committed here.
    pub(super) level_at: Timestamp,
    /// An end of the source with its time. It stays until it is reached, since the newest one never is under load.
    goal: Option<(Offset, Timestamp)>,
    /// The start of the window, with our end and the source's.
    window: Option<(Instant, Offset, Offset)>,
    pub(super) copied_per_second: u64,
    pub(super) added_per_second: u64,
}

impl Progress {
    /// Takes our high watermark, and a time at which the source's was at most `source_end`.
    pub(super) fn compare(&mut self, end: Offset, heard_at: Timestamp) {
        let Some(source_end) = self.source_end else { return };
        let reached = self.goal.take_if(|(goal, _)| *goal <= end).map_or(0, |(_, at)| at);
        self.level_at = self.level_at.max(if source_end <= end { heard_at } else { reached });
        if source_end > end {
            self.goal.get_or_insert((source_end, heard_at));
        }
    }

    /// Updates the rates with our position.
    pub(super) fn measure(&mut self, now: Instant, end: Offset) {
        let Some(source_end) = self.source_end else { return };
        let (since, ours, theirs) = *self.window.get_or_insert((now, end, source_end));
        if now.since(since) >= WINDOW {
            let rate = |offsets: Offset| (offsets as f64 / now.since(since).as_secs_f64()).ceil() as u64;
            self.copied_per_second = rate(end - ours);
            self.added_per_second = rate(source_end - theirs);
            self.window = Some((now, end, source_end));
        }
    }
}
