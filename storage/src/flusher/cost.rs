//! Finds the size up to which a log's flush is cheaper in the shared journal than in its own file, by trying.
//!
//! Times for a byte and for a file do not predict that. Checkpoints overlap with commits, and many disks allow bursts.
//!
//! The limit begins at 32 KiB. After each 4 to 32 GiB of appends, the broker runs a trial: it uses another of the
//! limits 8, 32 and 128 KiB for 256 MiB of appends. It tries only a limit that would move at least a quarter of the
//! flushes into or out of the journal.

use std::time::Duration;

/// The sizes to choose from. A closer one would split the flushes of one load, and pay for both ways.
const LIMITS: [usize; 3] = [8 << 10, 32 << 10, 128 << 10];

/// The first limit, which suits most disks. The search returns to it unless another one is clearly better.
const HOME: usize = 1;

/// The bytes of a window, which is long enough for a checkpoint.
const WINDOW: usize = 128 << 20;

/// The least and the most windows between two trials. The number doubles after each lost one.
const PAUSES: [u32; 2] = [32, 256];

/// Another limit wins a round if its groups take less than this part of the usual time.
const GAIN: f64 = 0.85;

/// The rounds that it must win in a row. The speed of a shared disk varies by more than the gain.
const ROUNDS: u32 = 4;

#[derive(Debug, Default)]
struct Window {
    bytes: usize,
    /// The number of flushes, and of those within each of `LIMITS`.
    flushes: usize,
    within: [usize; LIMITS.len()],
    /// The number of groups, and the sums of their seconds and of the squares of these.
    groups: f64,
    seconds: f64,
    squares: f64,
}

/// The state of the search. Limits are indexes into `LIMITS`.
#[derive(Debug)]
pub(super) struct Costs {
    window: Window,
    limit: usize,
    /// The smoothed costs with `limit`.
    usual: Option<[f64; 2]>,
    trial: Option<usize>,
    /// The rounds that the tried limit has won.
    wins: u32,
    tries_higher: bool,
    /// The windows since the last change.
    age: u32,
    pause: u32,
}

impl Default for Costs {
    fn default() -> Self {
        Self {
            window: Window::default(),
            limit: HOME,
            usual: None,
            trial: None,
            wins: 0,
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
            window.bytes += size.min(LIMITS[2]);
            window.flushes += 1;
            for (count, limit) in window.within.iter_mut().zip(LIMITS) {
                *count += usize::from(size <= limit);
            }
        }
        window.groups += 1.0;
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
        // The mean length of a group bounds the throughput. The length that a new record meets shows the stalls.
        let costs = [window.seconds / window.groups, window.squares / window.seconds.max(f64::MIN_POSITIVE)];
        let usual = self.usual.take().unwrap_or(costs);
        if let Some(tried) = self.trial.take() {
            let is_below = |part: f64| [0, 1].map(|at| costs[at] < part * usual[at]);
            let has_won = if tried == HOME { is_below(1.0).contains(&true) } else { is_below(GAIN) == [true; 2] };
            self.tries_higher = (tried > self.limit) == has_won;
            self.wins = if has_won { self.wins + 1 } else { 0 };
            if !has_won {
                self.pause = PAUSES[1].min(2 * self.pause);
            } else if tried == HOME || self.wins == ROUNDS {
                self.limit = tried;
                self.pause = PAUSES[0];
                self.wins = 0;
            }
            return Some(self.limit);
        }
        // One slow window must not make a trial win.
        self.usual = Some([0, 1].map(|at| costs[at].min(usual[at].midpoint(costs[at]))));
        let matters = |other: &usize| window.within[*other].abs_diff(window.within[self.limit]) * 4 >= window.flushes;
        let higher = (self.limit..LIMITS.len()).find(matters);
        let lower = (0..self.limit).rfind(matters);
        let is_due = self.age >= if self.wins > 0 { 3 } else { self.pause };
        let next = if self.tries_higher { higher.or(lower) } else { lower.or(higher) };
        self.trial = if is_due { next } else { None };
        self.trial
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_whose_speed_varies_does_not_mislead_the_search() {
        let mut costs = Costs::default();
        let mut limit = 32 << 10;
        let mut random = millrace_types::Random::new(1);
        let mut own = 0;
        for _ in 0..10_000 {
            own += usize::from(limit < 32 << 10);
            let time = Duration::from_millis(if limit < 32 << 10 { 13 } else { 10 }) * [1, 2, 3][random.below(3)];
            limit = costs.note(time, std::iter::repeat_n(32 << 10, WINDOW >> 15)).unwrap_or(limit);
        }
        assert!(own < 300, "{own} of 10,000 windows took the slower way");
    }

    #[test]
    fn each_disk_gets_the_cheaper_way_and_a_change_is_noticed() {
        let mut costs = Costs::default();
        let mut limit = 32 << 10;
        // The size of each flush, the milliseconds of a group in the journal and without it, and the journal's percentage.
        for (size, times, expected) in [
            (40_000, [9, 10], 0..5),
            (70_000, [6, 10], 80..100),
            (24_000, [15, 10], 0..20),
            (24_000, [5, 10], 80..100),
            (8_000, [20, 10], 100..101),
        ] {
            let groups = 1_500 * (WINDOW / size / 100);
            let mut journaled = 0;
            for _ in 0..groups {
                journaled += usize::from(size <= limit);
                let time = Duration::from_millis(times[usize::from(size > limit)]);
                limit = costs.note(time, std::iter::repeat_n(size, 100)).unwrap_or(limit);
            }
            assert!(expected.contains(&(100 * journaled / groups)), "{size} {times:?}: {journaled} of {groups}");
        }
    }
}
