//! Invariant L12: under harmless noise, nothing happens.
//!
//! - No partition changes its leader, not even after a sleep or a pause of all brokers.
//! - No broker has a verdict, or counts as cut off.
//! - No replica refuses a record, not even with an error that clients retry. No write or transaction fails.
//! - No acknowledged record is lost, also with `acks=1`.
//!
//! A long stall of one broker may change leaders. It may cost only the records that were acknowledged with `acks=1`
//! just before it began.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_types::{Now, TopicPartition};

use crate::queue::Micros;

/// The expectations of a run with noise. They are empty in other runs.
#[derive(Debug, Default)]
pub struct Quiet {
    /// The time in which the cluster must not react.
    pub window: Range<Micros>,
    /// The time in which an acknowledgement with `acks=1` promises nothing. `None` for all the time.
    pub exposed: Option<Range<Micros>>,
    /// Whether the next record with `acks=1` begins the long stall.
    pub awaits_stall: bool,
    /// The number of leaders that each partition had when it was first seen with one in the window.
    leaders: BTreeMap<TopicPartition, usize>,
}

impl Quiet {
    /// Whether a record that is acknowledged now must survive, whatever its `acks`.
    #[must_use]
    pub fn keeps_every_record(&self, now: Now) -> bool {
        self.exposed.as_ref().is_some_and(|exposed| !exposed.contains(&now.instant.as_micros()))
    }

    /// Takes the number of leaders that a partition has had so far. Returns whether it has got another one.
    pub fn has_new_leader(&mut self, partition: TopicPartition, leaders: usize) -> bool {
        leaders > 0 && *self.leaders.entry(partition).or_insert(leaders) != leaders
    }
}
