//! Options of the runs in which a restore or a promotion carries a queue.
//!
//! With `--carry`, a queue with short, long, delayed and failing jobs goes through restores and an undo, or through a
//! checked promotion. All clocks are exact.

use millrace_metadata::adoption::Promotion;
use millrace_support::SeededRng;

use super::{Drift, Kinds, LONG_RETENTION_MS, Options, Source};

/// The broker settings of all clusters of such a run.
pub(super) const BROKER: [(&str, u64); 7] = [
    ("group.share.min.record.lock.duration.ms", 1_000),
    ("group.share.record.lock.duration.ms", 1_500),
    ("group.share.min.session.timeout.ms", 100),
    ("group.share.session.timeout.ms", 700),
    ("group.share.min.heartbeat.interval.ms", 10),
    ("group.share.heartbeat.interval.ms", 200),
    ("offsets.topic.segment.bytes", 16 * 32_768),
];

impl Options {
    /// Draws a restore whose only application is a queue, or the checked promotion of a cluster with one.
    pub(super) fn draw_carry(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        if rng.chance(50) {
            self.draw_restore(rng, kinds);
        } else {
            self.draw_adoption(rng, kinds);
        }
        self.safety_ms += 1_500;
        if let Some(own) = &mut self.restore {
            own.has_queue = true;
            own.is_careless = false;
            own.backs_up_all = false;
            own.retention_ms = 86_400_000;
        }
        if let Some(own) = &mut self.adoption {
            own.has_queue = true;
            own.fences = false;
            own.promotion = Some(Promotion::Checked);
            own.source = Source::Cluster(rng.pick(&[1, 1, 3]));
            own.delete_retention_ms = LONG_RETENTION_MS;
            own.writes_ms = own.head_start_ms + 1_200;
        }
        self.keep_disks_and_clocks();
    }

    /// Ends the faults that would excuse a lost or an early job.
    pub(super) fn keep_disks_and_clocks(&mut self) {
        self.cluster.drift = Drift(0);
        self.cluster.replaced = None;
        self.faults.clock_ms = 0;
        self.faults.replace_ms = 0;
    }
}
