//! The object `<cluster id>/alive`, by which a possible copy of a data directory finds its original (rule B29).

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::{BrokerId, Instant, Timestamp};

/// The longest time between two puts.
pub const MAX_PERIOD: Duration = Duration::from_secs(30);

/// The path of the object in the folder of a cluster.
#[must_use]
pub fn path(cluster: &str) -> String {
    format!("{cluster}alive")
}

/// The content of the object.
#[derive(Debug, Clone, Copy)]
pub struct Heartbeat {
    /// The time until the next put.
    pub period: Duration,
    /// Makes each put differ. No reader compares it with a clock.
    pub time: Timestamp,
    /// The broker, and the restoration of its data directory.
    pub writer: (BrokerId, u64),
}

impl fmt::Display for Heartbeat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (BrokerId(broker), restoration) = self.writer;
        writeln!(out, "{} {} {broker} {restoration}", self.period.as_millis(), self.time)
    }
}

fn field<T: std::str::FromStr>(content: &[u8], at: usize) -> Option<T> {
    std::str::from_utf8(content).ok()?.split_whitespace().nth(at)?.parse().ok()
}

/// The time within which a running cluster replaces `content`.
#[must_use]
pub fn timeout(content: &[u8]) -> Duration {
    2 * field(content, 0).map_or(MAX_PERIOD, Duration::from_millis).min(MAX_PERIOD) + Duration::from_secs(2)
}

/// The result of a watch so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The watch has been too short.
    Unknown,
    /// No other cluster writes.
    Free,
    /// Another cluster has written. That stays the verdict, since the original may stop for a while.
    Taken,
}

/// A broker's readings of the object.
#[derive(Debug, Default)]
pub struct Watch {
    first: Option<Bytes>,
    /// Since when all readings have succeeded.
    since: Option<Instant>,
    has_changed: bool,
}

impl Watch {
    /// Takes a reading, or `None` for a failure. `peers` are the writers with which this broker has a session.
    pub fn note(&mut self, now: Instant, content: Option<&Bytes>, peers: &[(BrokerId, u64)]) -> Verdict {
        // An outage of the store silences the original too.
        self.since = content.map(|_| self.since.unwrap_or(now));
        if let Some((content, since)) = content.zip(self.since) {
            self.has_changed |= *self.first.get_or_insert_with(|| content.clone()) != *content;
            let writer = field(content, 2).map(BrokerId).zip(field::<u64>(content, 3));
            let is_silent = !self.has_changed && now.since(since) >= timeout(content);
            if is_silent || writer.is_some_and(|writer| peers.contains(&writer)) {
                return Verdict::Free;
            }
        }
        if self.has_changed { Verdict::Taken } else { Verdict::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Free, Taken, Unknown};
    use super::*;

    /// Each reading has its second, and the time and restoration in the object. The peer's restoration is 7.
    fn verdicts<const N: usize>(readings: [(u64, Option<(Timestamp, u64)>); N]) -> [Verdict; N] {
        let (mut watch, period) = (Watch::default(), Duration::from_secs(1));
        readings.map(|(second, read)| {
            let beat = read.map(|(time, restoration)| Heartbeat { period, time, writer: (BrokerId(1), restoration) });
            let content = beat.map(|beat| Bytes::from(beat.to_string()));
            watch.note(Instant::from_micros(second * 1_000_000), content.as_ref(), &[(BrokerId(1), 7)])
        })
    }

    #[test]
    fn silence_counts_only_while_the_store_answers() {
        let same = Some((1, 0));
        let found = verdicts([(0, same), (3, None), (9, same), (12, same), (13, same)]);
        assert_eq!(found, [Unknown, Unknown, Unknown, Unknown, Free]);
    }

    #[test]
    fn a_change_holds_the_store_until_a_peer_is_the_writer() {
        let found = verdicts([(0, Some((1, 0))), (1, Some((2, 0))), (900, Some((2, 0))), (901, Some((3, 7)))]);
        assert_eq!(found, [Unknown, Taken, Taken, Free]);
    }
}
