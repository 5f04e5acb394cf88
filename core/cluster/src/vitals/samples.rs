//! Turns the samples of a disk or a link into one figure (rule V1). All times are milliseconds.
//!
//! The figure shows only lasting faults (V5). It is the greater of two values:
//!
//! - The time that the samples have reached in 6 of the last 8 s, and still reach. That shows a steady fault. A blip of
//!   2 s can delay TCP for 3 s, so even two of them in a row do not count.
//! - The seventh highest *peak* of the last 30 s, which shows repeated packet losses and pauses. A peak is a sample of
//!   more than three times the lowest samples before and after it. Five peaks below 400 ms suffice, since the pings
//!   meet only a few of a link's lost packets.
//!
//! One event makes one peak. A long peak includes those that end within 1.5 s after it, while the brokers reconnect and
//! catch up.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::Instant;

/// The time between two samples.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);
const PER_SECOND: usize = 4;
/// A time is bad only if it is above this.
pub(super) const SLOW: u32 = 100;
/// A steady fault shows in [`STEADY`] of the last [`KEPT`] samples.
const STEADY: usize = 6 * PER_SECOND;
const KEPT: usize = 8 * PER_SECOND;
/// A peak counts for this long.
const WINDOW: Duration = Duration::from_secs(30);
/// The first samples show the work of a start, and give no peaks.
const WARM_UP: u64 = 12;
/// Fewer peaks than these are the noise of an ordinary day.
const PEAKS: usize = 7;
const SHORT_PEAKS: usize = 5;
/// A peak of this height is long, and includes those that end within [`AFTERMATH`].
pub(super) const LONG: u32 = 400;
const AFTERMATH: Duration = Duration::from_millis(1_500);
/// A peak is this many times the lowest samples on both of its sides.
const PROMINENCE: u32 = 3;

/// The recent samples of one time, the latest first.
#[derive(Debug, Default)]
pub(super) struct Samples([u32; KEPT]);

impl Samples {
    pub(super) fn add(&mut self, sample: u32) {
        self.0.rotate_right(1);
        self.0[0] = sample;
    }

    /// The best sample of the last `seconds`.
    pub(super) fn best(&self, seconds: usize) -> u32 {
        self.0.into_iter().take(seconds * PER_SECOND).min().unwrap_or(0)
    }

    /// The worst sample of the last second.
    pub(super) fn worst(&self) -> u32 {
        self.0.into_iter().take(PER_SECOND).max().unwrap_or(0)
    }

    /// The time that is reached steadily.
    #[mutation(JudgeOneStall => self.best(1))]
    pub(super) fn steady(&self) -> u32 {
        let lasting = nth_highest(self.0, STEADY).min(self.worst());
        // The time of a hang keeps growing, so the older samples understate it.
        if lasting > SLOW { lasting.max(self.best(1)) } else { lasting }
    }
}

/// The recent peaks of one time.
#[derive(Debug, Default)]
pub(super) struct Peaks {
    count: u64,
    /// The highest sample of the present peak, or the lowest since the last one.
    extreme: u32,
    is_rising: bool,
    /// The height that a harmless cause explains of the present peak.
    excused: u32,
    /// The end and the height of each peak.
    ended: VecDeque<(Instant, u32)>,
}

impl Peaks {
    /// A peak counts only if it is higher than the greatest time that is `excused` during it.
    pub(super) fn add(&mut self, now: Instant, sample: u32, excused: u32) {
        self.count += 1;
        self.ended.retain(|(at, _)| now < at.after(WINDOW));
        self.excused = if self.is_rising { self.excused.max(excused) } else { excused };
        let (low, high) = if self.is_rising { (sample, self.extreme) } else { (self.extreme, sample) };
        if high > low.saturating_mul(PROMINENCE) {
            if self.is_rising && high > self.excused && self.count > WARM_UP {
                self.end(now, high);
            }
            self.is_rising = !self.is_rising;
            self.extreme = sample;
        } else if low > high {
            self.extreme = sample;
        }
    }

    #[mutation(CountAftermath => self.ended.push_back((now, height)))]
    fn end(&mut self, now: Instant, height: u32) {
        match self.ended.back_mut() {
            Some((at, last)) if *last >= LONG && now < at.after(AFTERMATH) => *last = height.max(*last),
            _ => self.ended.push_back((now, height)),
        }
    }

    /// The time that is reached repeatedly.
    pub(super) fn repeated(&self) -> u32 {
        let all: Vec<u32> = self.ended.iter().map(|(_, height)| *height).collect();
        let short: Vec<u32> = all.iter().copied().filter(|height| *height < LONG).collect();
        nth_highest(all, PEAKS).max(nth_highest(short, SHORT_PEAKS))
    }
}

fn nth_highest(mut times: impl AsMut<[u32]>, nth: usize) -> u32 {
    times.as_mut().sort_unstable();
    times.as_mut().iter().copied().nth_back(nth - 1).unwrap_or(0)
}

/// Converts a time, which stays below the values that reports use as marks.
pub(super) fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX).min(u32::MAX / 16)
}
