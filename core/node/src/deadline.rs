//! Converts request timeouts in milliseconds to deadlines.

use std::time::Duration;

use millrace_types::{Instant, Now};

/// Returns the moment `ms` milliseconds from `now`. A negative timeout expires at once, as in Kafka.
pub(crate) fn after_ms(now: Now, ms: i32) -> Instant {
    now.instant.after(Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
}

/// Returns the effective timeout, in milliseconds, of a request that changes metadata: 15 s if the client sent 0 or
/// less, otherwise at least 1 s.
///
/// A client sends 0 to avoid waiting, but the broker waits anyway. A change takes only milliseconds, and it would still
/// take effect after a timeout. So the real result is more useful to the client than a timeout error.
pub(crate) const fn of_change(timeout_ms: i32) -> i32 {
    const UNSET: i32 = 15_000;
    const AT_LEAST: i32 = 1_000;
    match timeout_ms {
        ..=0 => UNSET,
        1..AT_LEAST => AT_LEAST,
        _ => timeout_ms,
    }
}
