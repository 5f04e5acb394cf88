//! WAL heartbeats: a counter that a process makes durable at intervals, and then tells its peers (rule N10).
//!
//! A snapshot of a running broker lists the same starts as its original, but it lacks the later WAL heartbeats. Each
//! start names the last WAL heartbeat before it, so a peer that has heard a later one refuses the hello.
//!
//! A WAL heartbeat also carries the partitions of which the sender has set records aside, so that every broker shows
//! the alarm.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_types::field::{FieldError, Reader, Writer};
use millrace_types::{Instant, TopicPartition};

use super::codec::{PeerFormat, Subsystem, SubsystemMessage};

/// The most partitions that a WAL heartbeat names.
const MAX_SET_ASIDE: usize = 256;
const PARTITION_LEN: usize = 20;

/// The WAL heartbeats of this process.
#[derive(Debug)]
pub(super) struct WalHeartbeats {
    /// `None` if the process writes no WAL heartbeats.
    interval: Option<Duration>,
    count: u32,
    /// When the next WAL heartbeat is due; `Instant::NEVER` while one is being written.
    due: Instant,
}

impl WalHeartbeats {
    pub(super) const fn new(interval: Option<Duration>) -> Self {
        Self { interval, count: 0, due: if interval.is_some() { Instant::ZERO } else { Instant::NEVER } }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.due
    }

    /// Returns the next WAL heartbeat to write, if it is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<u32> {
        (self.due <= now).then(|| {
            self.count = self.count.saturating_add(1);
            self.due = Instant::NEVER;
            self.count
        })
    }

    /// Ends the write of a WAL heartbeat, and returns that WAL heartbeat.
    pub(super) fn written(&mut self, now: Instant) -> u32 {
        self.due = self.interval.map_or(Instant::NEVER, |interval| now.after(interval));
        self.count
    }
}

pub(super) fn encode(count: u32, set_aside: &[TopicPartition]) -> SubsystemMessage {
    let mut out = BytesMut::new();
    Writer::<PeerFormat>(&mut out).put(&count).list(set_aside.get(..MAX_SET_ASIDE).unwrap_or(set_aside));
    SubsystemMessage { subsystem: Subsystem::WalHeartbeats, body: out.freeze() }
}

/// Further bytes are left to later releases.
pub(super) fn decode(body: Bytes) -> Result<(u32, Vec<TopicPartition>), FieldError> {
    let from = &mut Reader::<PeerFormat>::sharing(&body);
    let count = from.get::<u32>("beat")?;
    let partitions = from.count(PARTITION_LEN, "partitions")?;
    Ok((count, from.repeat(partitions.min(MAX_SET_ASIDE), "partition")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let samples = [encode(3, &[TopicPartition::new(millrace_types::TopicId(uuid::Uuid::from_u128(4)), 2)]).body];
        let recode = |bytes: &[u8]| decode(bytes.to_vec().into()).ok().map(|(count, all)| encode(count, &all).body);
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x5e14_c9ce_0a2b_97c9);
    }
}
