//! Finds the size of an append at which the shared journal costs as much as a flush of the log's own file.

use std::time::Duration;

/// The limits of that size.
const SIZES: [usize; 2] = [8 << 10, 128 << 10];

/// The size is chosen again after segments have had flushes of so many bytes.
const WINDOW: f64 = (64 << 20) as f64;

/// A smaller commit, or a flush of fewer files, mostly shows the latency of the device, which both ways pay.
const LEAST_COMMIT: u64 = 256 << 10;
const LEAST_FILES: usize = 4;

/// The kernel has written a part of a larger file by itself.
const MOST_PER_FILE: u64 = 1 << 20;

/// After so many windows without a commit to measure, the journal gets all that it may take for one window.
const STALE: u32 = 16;

/// The bytes for which a checkpoint flushes a file, which an entry pays in part.
const PER_CHECKPOINT: f64 = (192 << 10) as f64;

#[derive(Debug, Default)]
struct Sums {
    seconds: f64,
    bytes: f64,
    files: f64,
}

/// The measured times of a disk.
#[derive(Debug, Default)]
pub(super) struct Costs {
    journal: Sums,
    segments: Sums,
    /// The seconds for a byte of the journal.
    per_byte: Option<f64>,
    /// The further seconds for each file.
    per_file: Option<f64>,
    unmeasured: u32,
}

fn smooth(average: &mut Option<f64>, new: f64) -> f64 {
    *average.insert(average.map_or(new, |old| old.midpoint(new)))
}

impl Costs {
    /// Notes that `bytes` were made durable in the journal and in `files` segments. Returns the size when it is chosen.
    #[allow(clippy::cast_precision_loss, clippy::cast_sign_loss, reason = "an estimate, which is not negative")]
    pub(super) fn note(&mut self, time: Duration, files: usize, bytes: u64) -> Option<usize> {
        let sums = match files {
            0 if bytes >= LEAST_COMMIT => &mut self.journal,
            LEAST_FILES.. if bytes <= files as u64 * MOST_PER_FILE => &mut self.segments,
            _ => return None,
        };
        sums.seconds += time.as_secs_f64();
        sums.bytes += bytes as f64;
        sums.files += files as f64;
        if self.segments.bytes < WINDOW {
            return None;
        }
        let (journal, segments) = (std::mem::take(&mut self.journal), std::mem::take(&mut self.segments));
        self.unmeasured = (self.unmeasured + 1) % (STALE + 1);
        if journal.bytes >= WINDOW / 16.0 {
            smooth(&mut self.per_byte, journal.seconds / journal.bytes);
            self.unmeasured = 0;
        }
        let Some(per_byte) = self.per_byte.filter(|_| self.unmeasured < STALE) else { return Some(SIZES[1]) };
        let rest = per_byte.mul_add(-segments.bytes, segments.seconds).max(0.0);
        let per_file = smooth(&mut self.per_file, rest / segments.files);
        Some(((per_file / (per_byte + per_file / PER_CHECKPOINT)) as usize).clamp(SIZES[0], SIZES[1]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of groups that use the journal, if each has `size` bytes for 100 logs. The costs are nanoseconds.
    fn journaled(costs: &mut Costs, size: u64, per_byte: u64, per_file: u64) -> usize {
        let (mut limit, mut backlog, mut count) = (32 << 10, 0, 0);
        for _ in 0..10_000 {
            let is_journaled = size <= limit as u64;
            let mut flush = |files: usize, bytes: u64| {
                let time = Duration::from_nanos(200_000 + files as u64 * per_file + bytes * per_byte);
                limit = costs.note(time, files, bytes).unwrap_or(limit);
            };
            flush(if is_journaled { 0 } else { 100 }, 100 * size);
            (backlog, count) = (backlog + u64::from(is_journaled) * size, count + usize::from(is_journaled));
            if backlog >= 192 << 10 {
                flush(100, 100 * std::mem::take(&mut backlog));
            }
        }
        count / 100
    }

    #[test]
    fn each_disk_gets_the_cheaper_way_and_a_change_is_noticed() {
        let mut costs = Costs::default();
        for (size, per_byte, per_file, is_cheaper) in
            [(40_000, 1, 100_000, true), (24_000, 8, 100_000, false), (40_000, 1, 100_000, true), (3_000, 8, 0, true)]
        {
            let percent = journaled(&mut costs, size, per_byte, per_file);
            assert!(if is_cheaper { percent > 85 } else { percent < 15 }, "{size} {per_byte} {per_file}: {percent}");
        }
    }
}
