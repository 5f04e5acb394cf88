//! Reads values that several commands share: rates, names, leases and fences.

use std::time::Duration;

use millrace_metadata::config::REPLICA_CATCH_UP_BYTES_PER_SECOND;
use millrace_protocol::conditional::{Fence, LEASE_RANGE_MS};
use millrace_server::config::duration;

/// Reads bytes per second, with the units of the configuration file and an optional `/s`.
pub(super) fn bytes_per_second(text: &str) -> Result<u64, &'static str> {
    let size = text.trim().strip_suffix("/s").unwrap_or(text);
    // `Mb/s` usually means bits, and would be read as eight times as much.
    let is_bits = size.ends_with('b') && size.contains(char::is_uppercase);
    let plain = REPLICA_CATCH_UP_BYTES_PER_SECOND.key.plain(size).ok();
    let rate = plain.and_then(|plain| plain.parse().ok()).filter(|rate| *rate > 0 && !is_bits);
    rate.ok_or("write at least one byte per second, such as 500kB/s, 50MB/s (1000 x 1000) or 1GiB/s; bits are no unit")
}

/// Reads the name of a user, with or without the `User:` that ACLs have before it.
pub(super) fn user_name(text: &str) -> Result<String, &'static str> {
    let name =
        text.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("User")).map_or(text, |(_, name)| name);
    if name.is_empty() || name.trim() != name {
        return Err("a name must not be empty, or begin or end with a space");
    }
    Ok(name.to_owned())
}

/// Reads the time of a lease.
pub fn ttl(text: &str) -> Result<Duration, &'static str> {
    duration(text, &LEASE_RANGE_MS).ok_or("write a time from 100ms to 1d with its unit, such as 30s or 5min")
}

/// Reads the delay of a job.
pub(super) fn delay(text: &str) -> Result<Duration, &'static str> {
    duration(text, &(0..=i64::MAX)).ok_or("write a time with its unit, such as 90s or 2h")
}

/// Reads the time for which the source of an adoption must stand still.
pub fn still(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().map(Duration::from_secs).or_else(|| duration(text, &(1..=i64::MAX)));
    time.ok_or("write a time from 1s to 15s")
}

/// Reads a timeout in seconds. A time with a unit is rounded up.
pub fn seconds(text: &str) -> Result<u64, &'static str> {
    let seconds =
        text.parse().ok().or_else(|| duration(text, &(1..=i64::MAX))?.as_millis().div_ceil(1_000).try_into().ok());
    seconds.filter(|seconds| (1..=86_400).contains(seconds)).ok_or("write 1 to 86400 seconds, or a time such as 5min")
}

/// Reads the token and the name of a lock.
pub fn fence(text: &str) -> Result<(i64, Vec<u8>), &'static str> {
    let fence = Fence::parse(text.as_bytes()).map_err(|_| "write the token and the lock's name, such as 17:worker")?;
    Ok((fence.token, fence.key.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_seconds_or_has_a_unit() {
        assert_eq!(["5", "5s", "1500ms", "2min"].map(seconds), [5, 5, 2, 120].map(Ok));
        assert!(["0", "-1", "2d", "soon"].map(seconds).iter().all(Result::is_err));
    }

    #[test]
    fn a_rate_is_read_as_people_write_it() {
        let good = [("1000", 1_000), ("50MB/s", 50_000_000), ("1.5 MiB/s", 1_572_864), ("2g", 2_000_000_000)];
        for (text, expected) in good {
            assert_eq!(bytes_per_second(text), Ok(expected), "{text}");
        }
        for text in ["", "/s", "0", "0MB", "-1", "fast", "100Mb/s", "100Mbit/s", "100Mbps", "1,5MB", "1MB/h", "99EB"] {
            assert!(bytes_per_second(text).is_err(), "{text}");
        }
    }
}
