//! Measures one rate in two ways: by Kafka's samples (KIP-13), and by a token bucket (KIP-599).
//!
//! As in Kafka, a rate is measured over `quota.window.num` samples, by default 11 of 1 s, and their sum is divided by
//! the time that they span, by default at least 10 s.
//!
//! Byte rates also have a token bucket, and the client gets the longer of the two waits. The bucket holds as many bytes
//! as the quota allows in the *window*, the time of all samples, and in one sample more, so a client's first wait is
//! the same as in Kafka.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::Instant;
use parking_lot::Mutex;

/// The longest wait, in seconds. Without it, one request under a tiny quota could block its client for weeks.
const MAX_WAIT: f64 = 3_600.0;

/// The time over which rates are measured: `quota.window.num` samples of `quota.window.size.seconds` each.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) samples: u32,
    pub(super) sample: Duration,
}

impl Window {
    /// Returns the length of `count` samples in seconds.
    fn seconds(self, count: u32) -> f64 {
        self.sample.as_secs_f64() * f64::from(count)
    }

    /// Returns the shortest time, in seconds, by which a sum is divided. So a new client may begin with a burst.
    fn shortest(self) -> f64 {
        self.seconds(self.samples.saturating_sub(1))
    }

    /// Returns a time, in seconds, that the samples of a steady client never span.
    fn longest(self) -> f64 {
        self.seconds(self.samples.saturating_add(1))
    }

    fn has_expired(self, sample: &Sample, now: Instant) -> bool {
        now.since(sample.last) >= self.sample.saturating_mul(self.samples)
    }
}

/// The sum of the amounts that were counted from `start` to `last`.
#[derive(Debug)]
struct Sample {
    start: Instant,
    last: Instant,
    sum: f64,
}

/// The recent usage of one client or group of clients.
#[derive(Debug)]
pub(super) struct Meter {
    /// The oldest sample is first. There is at most one more than the window has.
    samples: VecDeque<Sample>,
    /// The token bucket: the seconds that the quota needs, from `updated` on, to pay for everything counted so far.
    debt: f64,
    updated: Instant,
    /// The quota with which `debt` was computed.
    bound: f64,
}

impl Default for Meter {
    fn default() -> Self {
        Self { samples: VecDeque::new(), debt: 0.0, updated: Instant::ZERO, bound: 0.0 }
    }
}

impl Meter {
    /// Whether a new meter would give the same results.
    pub(super) fn is_idle(&self, window: Window, now: Instant) -> bool {
        self.debt <= now.since(self.updated).as_secs_f64()
            && self.samples.back().is_none_or(|sample| window.has_expired(sample, now))
    }

    fn advance(&mut self, window: Window, bound: f64, now: Instant) {
        while self.samples.front().is_some_and(|sample| window.has_expired(sample, now)) {
            self.samples.pop_front();
        }
        // Each thread reads the clock at the start of its turn, so `now` can be earlier than `updated`.
        self.debt = (self.debt - now.since(self.updated).as_secs_f64()).max(0.0);
        self.updated = self.updated.max(now);
        if bound > self.bound {
            self.debt *= self.bound / bound;
        }
        self.bound = bound;
    }

    /// Adds `amount` to the samples and to the token bucket.
    fn add(&mut self, window: Window, now: Instant, amount: f64) {
        match self.samples.back_mut() {
            Some(sample) if now.since(sample.start) < window.sample => {
                sample.sum += amount;
                sample.last = sample.last.max(now);
            }
            _ => {
                if self.samples.len() > window.samples as usize {
                    self.samples.pop_front();
                }
                self.samples.push_back(Sample { start: now, last: now, sum: amount });
            }
        }
        self.debt = (self.debt + amount / self.bound).clamp(0.0, window.longest() + MAX_WAIT);
    }

    /// Takes `amount` tokens from the bucket, or returns them if it is negative. One call changes the debt by at most
    /// [`MAX_WAIT`] in either direction, so returning an amount undoes exactly the taking of it.
    fn charge(&mut self, amount: f64) {
        self.debt = (self.debt + (amount / self.bound).clamp(-MAX_WAIT, MAX_WAIT)).max(0.0);
    }

    /// Returns Kafka's wait in seconds, `(rate - quota) / quota * elapsed`. It is negative below the quota.
    fn sampled_excess(&self, window: Window, now: Instant) -> f64 {
        let elapsed = self.samples.front().map_or(0.0, |oldest| now.since(oldest.start).as_secs_f64());
        let whole_samples = (elapsed / window.seconds(1)).floor() * window.seconds(1);
        let elapsed = elapsed + (window.shortest() - whole_samples).max(0.0);
        self.samples.iter().map(|sample| sample.sum).sum::<f64>() / self.bound - elapsed
    }

    /// Empties the token bucket of a client that is over its quota.
    ///
    /// With samples alone, a greedy client sends a whole window of its quota at full speed whenever its previous burst
    /// expires. Each such burst delays other clients. An empty bucket spreads the same bytes evenly.
    #[mutation(BurstEveryWindow)]
    fn forbid_burst(&mut self, window: Window, now: Instant) {
        if self.sampled_excess(window, now) > 0.0 {
            self.debt = self.debt.max(window.longest());
        }
    }

    /// Returns the wait in seconds that a byte rate demands. It is negative below the quota.
    ///
    /// Samples expire even if the client has not yet waited for their bytes. With samples alone, a client with many
    /// connections would therefore get a multiple of its quota. The token bucket remembers those bytes.
    #[mutation(ForgetQuotaDebt => self.sampled_excess(window, now))]
    fn byte_excess(&self, window: Window, now: Instant) -> f64 {
        self.sampled_excess(window, now).max(self.debt - window.longest())
    }
}

/// A quota, and the meter of the clients that share it.
#[derive(Debug, Clone)]
pub(super) struct Limit {
    /// The allowed amount per second. Always above 0.
    pub(super) bound: f64,
    window: Window,
    meter: Arc<Mutex<Meter>>,
}

impl Limit {
    pub(super) fn new(bound: f64, window: Window, meter: Arc<Mutex<Meter>>) -> Self {
        // `max` also replaces NaN, so no later division yields NaN.
        Self { bound: bound.max(1e-9), window, meter }
    }

    fn with<T>(&self, now: Instant, work: impl FnOnce(&mut Meter) -> T) -> T {
        let mut meter = self.meter.lock();
        meter.advance(self.window, self.bound, now);
        work(&mut meter)
    }

    /// Counts `amount`. A negative amount takes back an earlier one.
    pub(super) fn add(&self, now: Instant, amount: f64) {
        self.with(now, |meter| meter.add(self.window, now, amount));
    }

    /// Counts `bytes`, and returns the wait that a byte rate then demands.
    pub(super) fn add_bytes(&self, now: Instant, bytes: usize) -> Duration {
        self.with(now, |meter| {
            meter.add(self.window, now, bytes as f64);
            meter.forbid_burst(self.window, now);
            wait(meter.byte_excess(self.window, now))
        })
    }

    /// Returns the wait that a byte rate demands, and the bytes that can be counted without a wait. These are at most
    /// the bytes of a whole window.
    pub(super) fn byte_room(&self, now: Instant) -> (Duration, f64) {
        let excess = self.with(now, |meter| meter.byte_excess(self.window, now));
        (wait(excess), (-excess).clamp(0.0, self.window.shortest()) * self.bound)
    }

    /// Returns Kafka's wait for thread time and for connections, which is at most the length of one sample.
    pub(super) fn short_wait(&self, now: Instant) -> Duration {
        wait(self.with(now, |meter| meter.sampled_excess(self.window, now))).min(self.window.sample)
    }

    /// Returns the time until the token bucket has tokens again. A full bucket holds the quota of all samples.
    pub(super) fn bucket_wait(&self, now: Instant) -> Duration {
        wait(self.with(now, |meter| meter.debt) - self.window.seconds(self.window.samples))
    }

    /// Takes `amount` tokens even if the bucket is overdrawn. A negative amount returns tokens.
    pub(super) fn charge(&self, now: Instant, amount: f64) {
        self.with(now, |meter| meter.charge(amount));
    }

    /// Takes `amount` tokens if the bucket is not overdrawn, and returns whether it did. The bucket may hold fewer
    /// tokens than `amount`, since otherwise a large amount would never pass.
    pub(super) fn take(&self, now: Instant, amount: f64) -> bool {
        self.with(now, |meter| {
            let has_tokens = wait(meter.debt - self.window.seconds(self.window.samples)).is_zero();
            if has_tokens {
                meter.charge(amount);
            }
            has_tokens
        })
    }
}

/// Rounds a wait to whole milliseconds, as the protocol has them.
fn wait(seconds: f64) -> Duration {
    Duration::from_millis((seconds.clamp(0.0, MAX_WAIT) * 1e3).round() as u64)
}
