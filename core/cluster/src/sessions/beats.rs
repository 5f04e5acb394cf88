//! Beats: a counter that a process makes durable at intervals, and then tells its peers (rule N10).
//!
//! A snapshot of a running broker lists the same starts as its original, but it lacks the later beats. Each start names
//! the last beat before it, so a peer that has heard a later one refuses the hello.
//!
//! A beat also carries the partitions of which the sender has set records aside, so that every broker shows the alarm.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use millrace_types::{Instant, TopicId, TopicPartition};

use super::codec::{Fields, PeerWireError, Plane, PlaneMessage, put_count};

/// The most partitions that a beat names.
const MAX_SET_ASIDE: usize = 256;
const PARTITION_LEN: usize = 20;

/// The beats of this process.
#[derive(Debug)]
pub(super) struct Beats {
    /// `None` if the process does not beat.
    interval: Option<Duration>,
    count: u32,
    /// When the next beat is due; `Instant::NEVER` while one is being written.
    due: Instant,
}

impl Beats {
    pub(super) const fn new(interval: Option<Duration>) -> Self {
        Self { interval, count: 0, due: if interval.is_some() { Instant::ZERO } else { Instant::NEVER } }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.due
    }

    /// Returns the next beat to write, if it is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<u32> {
        (self.due <= now).then(|| {
            (self.count, self.due) = (self.count.saturating_add(1), Instant::NEVER);
            self.count
        })
    }

    /// Ends the write of a beat, and returns that beat.
    pub(super) fn written(&mut self, now: Instant) -> u32 {
        self.due = self.interval.map_or(Instant::NEVER, |interval| now.after(interval));
        self.count
    }
}

pub(super) fn encode(count: u32, set_aside: &[TopicPartition]) -> PlaneMessage {
    let mut out = BytesMut::new();
    out.put_u32(count);
    put_count(&mut out, set_aside.len().min(MAX_SET_ASIDE));
    for partition in set_aside.iter().take(MAX_SET_ASIDE) {
        out.put_slice(partition.topic.0.as_bytes());
        out.put_i32(partition.partition);
    }
    PlaneMessage { plane: Plane::Beats, body: out.freeze() }
}

/// Further bytes are left to later releases.
pub(super) fn decode(body: Bytes) -> Result<(u32, Vec<TopicPartition>), PeerWireError> {
    let mut fields = Fields::new(body);
    let (count, partitions) = (fields.u32("beat")?, fields.count(PARTITION_LEN, "partitions")?);
    let mut partition = || Ok(TopicPartition::new(TopicId(fields.uuid("topic")?), fields.i32("partition")?));
    Ok((count, (0..partitions.min(MAX_SET_ASIDE)).map(|_| partition()).collect::<Result<_, PeerWireError>>()?))
}
