//! Timing: the backoff between dials, the rate limit for followers that catch up, and the session timeout.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Doubling, Instant, Random};

use crate::sessions::settings::PeerSettings;

/// Randomizes pauses, so that brokers do not dial at the same moments. The host supplies the seed.
#[derive(Debug)]
pub(crate) struct Jitter(Random);

impl Jitter {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    /// A random duration between `limit / 2` and `limit`.
    fn spread(&mut self, limit: Duration) -> Duration {
        let half = limit / 2;
        half + self.0.delay_below(half)
    }

    /// The pause before the next dial, after `failures` consecutive failures.
    pub(crate) fn pause(&mut self, settings: &PeerSettings, failures: u32) -> Duration {
        let pauses = Doubling { first: settings.backoff_min, longest: settings.backoff_max };
        self.spread(pauses.nth(failures.min(16)))
    }

    /// The pause before dialing again after a refused hello.
    pub(crate) fn refused(&mut self, settings: &PeerSettings) -> Duration {
        self.spread(settings.refused_pause)
    }
}

/// How far a connection may run ahead of its rate limit, so that late timers do not cost throughput.
const BURST: Duration = Duration::from_millis(100);

/// A rate limiter, in bytes per second.
///
/// Invariant: in any interval of `t` seconds, at most `rate * (t + BURST)` bytes plus one frame are sent.
#[derive(Debug, Default)]
pub(crate) struct Quota {
    /// The time at which sending all bytes so far would finish at exactly the rate limit. It lies in the future while
    /// the sender is ahead of that rate.
    paid: Instant,
}

impl Quota {
    /// The earliest time at which the rate limit allows the next frame.
    pub(crate) fn ready(&self) -> Instant {
        Instant::from_micros(self.paid.as_micros().saturating_sub(micros(BURST)))
    }

    /// Changes the rate from `before` to `rate`. If the sender is ahead of the limit, its remaining pause is recomputed
    /// at the new rate, so a raised rate takes effect at once.
    pub(crate) fn reprice(&mut self, now: Instant, before: u64, rate: u64) {
        if self.paid > now && before != rate {
            let ahead = u128::from(micros(self.paid.since(now))) * u128::from(before) / u128::from(rate.max(1));
            self.paid = now.after(Duration::from_micros(u64::try_from(ahead).unwrap_or(u64::MAX)));
        }
    }

    pub(crate) fn spend(&mut self, now: Instant, bytes: usize, rate: u64) {
        let cost = u128::from(bytes as u64) * 1_000_000 / u128::from(rate.max(1));
        let cost = Duration::from_micros(u64::try_from(cost).unwrap_or(u64::MAX));
        self.paid = self.paid.max(now).after(cost);
    }
}

/// The lag of this broker's event loop. Lag can make healthy peers look silent, so it extends the session timeout (like
/// "local health" in Lifeguard, the extension of the SWIM failure detector).
#[derive(Debug, Default)]
pub(crate) struct Health {
    lag: Duration,
    /// The end of the last stall of the event loop.
    resumed: Instant,
}

impl Health {
    /// The maximum factor by which lag extends the time after which a peer is silent.
    const SCALE_MAX: u32 = 4;

    /// Records a lag sample. The estimate rises to a higher sample at once, but falls by at most half per sample.
    #[mutation(IgnoreLag)]
    pub(crate) fn observe(&mut self, lag: Duration) {
        self.lag = lag.max(self.lag / 2);
    }

    /// Returns the part of a stall of the event loop that no earlier sample has reported. A short lag is no stall.
    #[mutation(CountOwnStall => Duration::ZERO)]
    pub(crate) fn new_stall(&mut self, now: Instant, lag: Duration, settings: &PeerSettings) -> Duration {
        if lag < settings.silence() {
            return Duration::ZERO;
        }
        lag.min(now.since(std::mem::replace(&mut self.resumed, now)))
    }

    /// Returns how long a connection may be silent: the session timeout, or `silence * (1 + lag / keepalive)` if that
    /// is longer. The factor is at most `SCALE_MAX`.
    #[mutation(DeposeWhenSilent => settings.silence())]
    pub(crate) fn timeout(&self, settings: &PeerSettings) -> Duration {
        let timeout = settings.silence();
        let interval = micros(settings.keepalive).max(1);
        let extra = u128::from(micros(timeout)) * u128::from(micros(self.lag)) / u128::from(interval);
        let extra = Duration::from_micros(u64::try_from(extra).unwrap_or(u64::MAX));
        timeout.saturating_add(extra).min(timeout * Self::SCALE_MAX).max(settings.session_timeout)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_bound_and_differ() {
        let settings = PeerSettings::default();
        let mut jitter = Jitter::new(1);
        let pauses: Vec<u128> = (0..9).map(|failures| jitter.pause(&settings, failures).as_millis()).collect();
        let bounds = [10, 20, 40, 80, 160, 250, 250, 250, 250];
        assert!(pauses.iter().zip(bounds).all(|(pause, bound)| (bound / 2..bound).contains(pause)), "{pauses:?}");
        assert!(jitter.pause(&settings, u32::MAX) <= settings.backoff_max);
        assert_ne!(jitter.pause(&settings, 9), jitter.pause(&settings, 9));
    }

    #[test]
    fn a_rate_is_kept_over_any_second() {
        let mut quota = Quota::default();
        let rate = 1_000_000;
        let frame = 64_000;
        let mut sent = 0;
        for now in (1_000_000..4_000_000).step_by(500).map(Instant::from_micros) {
            while quota.ready() <= now {
                quota.spend(now, frame, rate);
                sent += frame;
            }
        }
        assert!((3_000_000..3_300_000).contains(&sent), "{sent} in three seconds");
    }

    #[test]
    fn a_raised_rate_applies_to_the_bytes_sent_ahead() {
        let mut quota = Quota::default();
        let now = Instant::from_micros(1_000_000);
        quota.spend(now, 1_000_000, 10_000);
        quota.reprice(now, 10_000, 1_000_000);
        assert_eq!(quota.ready(), now.after(Duration::from_secs(1) - BURST));
    }

    #[test]
    fn a_loop_that_lags_waits_longer_and_not_for_ever() {
        let settings = PeerSettings { session_timeout: Duration::from_millis(400), ..PeerSettings::default() };
        let mut health = Health::default();
        assert_eq!(health.timeout(&settings).as_millis(), 400);
        health.observe(Duration::from_millis(50));
        assert_eq!(health.timeout(&settings).as_millis(), 600);
        health.observe(Duration::from_secs(9));
        assert_eq!(health.timeout(&settings).as_millis(), 1_600);
        assert_eq!(health.timeout(&PeerSettings::default()).as_millis(), 3_000);
        (0..12).for_each(|_| health.observe(Duration::ZERO));
        assert!(health.timeout(&settings).as_millis() < 420, "a stall is forgotten");
    }
}
