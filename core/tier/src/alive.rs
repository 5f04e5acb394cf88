//! The object `<cluster id>/alive`, by which a possible copy of a data directory finds its original (rule B29).
//!
//! A broker *watches* that object, by reading it repeatedly, if its data directory was copied or declared as restored.
//! It also does so if it is the metadata log's only acceptor and has no session with a peer. It holds back its puts and
//! deletions until one of these is true:
//!
//! - The object has not changed for two periods, in which all reads succeeded. Once the broker has seen a change, this
//!   condition no longer applies until the broker restarts, since the original may merely have stopped for a while.
//! - The object's writer, identified by its broker id and restoration, has a session with this broker, and so belongs
//!   to the same cluster.
//! - The object does not exist.
//!
//! The empty file `store-held` makes a broker on a copied directory continue to hold back its changes after a restart.
//!
//! After the copy was made, the original may have held elections, and left claims of epochs that the copy does not
//! know. Such a claim would stop the uploads of a leader on the copied directory (B5). If the broker has found `alive`
//! unchanged or written by a peer, no other cluster is writing, and the claim is a leftover. The leader then raises its
//! own epoch to the claim's and steps down, so that the next election yields an epoch above the claim. It does so only
//! once.
//!
//! A leader never passes a claim in this way if the claim is at or above the last epoch of the leader's *generation*. A
//! generation is a range of epochs, and each restore or forced recovery begins a new one. So a takeover by another
//! cluster stays in force, as does a recovery that was forced after the copy was made.
//!
//! Watching `alive` has limits. It does not detect an original that writes nothing during the watch, or two copies that
//! start at the same time. If a single broker or a whole cluster runs on a disk snapshot without noticing it, it does
//! not watch at all.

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
        let mut watch = Watch::default();
        let period = Duration::from_secs(1);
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
