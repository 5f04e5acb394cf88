//! Finds the size up to which a log's flush is cheaper in the shared journal than in its own file, by trying.
//!
//! Times for a byte and for a file do not predict that. Checkpoints overlap with commits, and many disks allow bursts.

use std::time::Duration;

/// The sizes to choose from.
const LIMITS: [usize; 5] = [8 << 10, 16 << 10, 32 << 10, 64 << 10, 128 << 10];

/// The bytes of a window, which is long enough for a checkpoint.
const WINDOW: usize = 128 << 20;

/// The least and the most windows between two trials. The number doubles after each lost one.
const PAUSES: [u32; 2] = [32, 256];

/// A trial wins if its groups take less than this part of the usual time.
const GAIN: f64 = 0.85;

#[derive(Debug, Default)]
struct Window {
    bytes: usize,
    /// The number of flushes, and of those within each of `LIMITS`.
    flushes: usize,
    within: [usize; LIMITS.len()],
    /// The sums of the groups' seconds, and of their squares.
    seconds: f64,
    squares: f64,
}

/// The state of the search. Limits are indexes into `LIMITS`.
#[derive(Debug)]
pub(super) struct Costs {
    window: Window,
    limit: usize,
    /// The smoothed cost with `limit`.
    usual: Option<f64>,
    trial: Option<usize>,
    tries_higher: bool,
    /// The windows since the last change.
    age: u32,
    pause: u32,
}

impl Default for Costs {
    fn default() -> Self {
        Self {
            window: Window::default(),
            limit: 2,
            usual: None,
            trial: None,
            tries_higher: true,
            age: 0,
            pause: PAUSES[0],
        }
    }
}

impl Costs {
    /// Notes a group with flushes of these `sizes`. Returns the limit when it changes.
    pub(super) fn note(&mut self, time: Duration, sizes: impl Iterator<Item = usize>) -> Option<usize> {
        let window = &mut self.window;
        for size in sizes {
            // A large flush of another log must not end a window that has hardly any groups.
            (window.bytes, window.flushes) = (window.bytes + size.min(LIMITS[4]), window.flushes + 1);
            window.within.iter_mut().zip(LIMITS).for_each(|(count, limit)| *count += usize::from(size <= limit));
        }
        window.seconds += time.as_secs_f64();
        window.squares += time.as_secs_f64().powi(2);
        let window = (window.bytes >= WINDOW).then(|| std::mem::take(window))?;
        self.age = self.age.saturating_add(1);
        // The first window still pays for the limit before it.
        let next = if self.age > 1 { self.judge(&window)? } else { return None };
        self.age = 0;
        Some(LIMITS[next])
    }

    fn judge(&mut self, window: &Window) -> Option<usize> {
        // This is the length of the group that a new record meets, so a stall counts more than in a plain mean.
        let cost = window.squares / window.seconds.max(f64::MIN_POSITIVE);
        if let Some(tried) = self.trial.take() {
            let has_won = self.usual.take().is_some_and(|usual| cost < GAIN * usual);
            self.tries_higher = (tried > self.limit) == has_won;
            (self.limit, self.pause) =
                if has_won { (tried, PAUSES[0]) } else { (self.limit, PAUSES[1].min(2 * self.pause)) };
            return Some(self.limit);
        }
        // One slow window must not make a trial win.
        self.usual = Some(self.usual.map_or(cost, |usual| cost.min(usual.midpoint(cost))));
        let matters = |other: &usize| window.within[*other].abs_diff(window.within[self.limit]) * 4 >= window.flushes;
        let (higher, lower) = ((self.limit..LIMITS.len()).find(matters), (0..self.limit).rfind(matters));
        self.trial =
            if self.tries_higher { higher.or(lower) } else { lower.or(higher) }.filter(|_| self.age >= self.pause);
        self.trial
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_disk_gets_the_cheaper_way_and_a_change_is_noticed() {
        let (mut costs, mut limit) = (Costs::default(), 32 << 10);
        // The size of each flush, the milliseconds of a group in the journal and without it, and the journal's percentage.
        for (size, times, expected) in [
            (40_000, [9, 10], 0..5),
            (70_000, [6, 10], 80..100),
            (24_000, [15, 10], 0..20),
            (24_000, [5, 10], 80..100),
            (8_000, [20, 10], 100..101),
        ] {
            let (groups, mut journaled) = (1_500 * (WINDOW / size / 100), 0);
            for _ in 0..groups {
                journaled += usize::from(size <= limit);
                let time = Duration::from_millis(times[usize::from(size > limit)]);
                limit = costs.note(time, std::iter::repeat_n(size, 100)).unwrap_or(limit);
            }
            assert!(expected.contains(&(100 * journaled / groups)), "{size} {times:?}: {journaled} of {groups}");
        }
    }
}
