//! Checks a load's own count of records against the end offsets of its topic.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::clock::{now_ns, pause, since};
use crate::error::BenchError;
use crate::raw::cluster::{LOG_END, offsets};
use crate::raw::connection::protocol;
use crate::raw::{Cluster, Connection};
use crate::tally::Outcome;

/// The fault of records that the load has counted, and the topic lacks.
pub const MISSING: &str = "records missing in the topic";
/// The fault of records that the topic has beyond those that were sent.
pub const SURPLUS: &str = "records in the topic beyond those sent";
/// The start of the fault of a topic whose end offsets are unknown.
pub const UNVERIFIED: &str = "topics that could not be verified";

/// Time without growth after which records count as missing. Without `acks=all`, the end offsets follow the load.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// Counts the records that a topic gains. Transaction markers count too.
#[derive(Debug)]
pub struct Stored {
    bootstrap: String,
    topic: String,
    before: u64,
}

impl Stored {
    /// Counts from the creation of the topic.
    pub fn from_start(bootstrap: &str, topic: &str) -> Self {
        Self { bootstrap: bootstrap.to_owned(), topic: topic.to_owned(), before: 0 }
    }

    /// Counts from the present end of the topic.
    pub fn from_now(bootstrap: &str, topic: &str) -> Result<Self, BenchError> {
        let all = Self::from_start(bootstrap, topic);
        Ok(Self { before: all.await_gain(0)?, ..all })
    }

    /// Adds a fault unless the cluster confirms a gain in the `expected` range. Returns the number of missing records.
    pub fn check(&self, expected: RangeInclusive<u64>, outcome: &mut Outcome) -> u64 {
        let (least, most) = expected.into_inner();
        match self.await_gain(least) {
            Ok(gain) => {
                outcome.fault(MISSING, least.saturating_sub(gain));
                outcome.fault(SURPLUS, gain.saturating_sub(most));
                least.saturating_sub(gain)
            }
            Err(error) => {
                outcome.fault(&format!("{UNVERIFIED} ({error})"), 1);
                0
            }
        }
    }

    /// Like [`Stored::check`], for a command whose report has no list of faults.
    pub fn require(&self, expected: RangeInclusive<u64>) -> Result<(), BenchError> {
        let mut outcome = Outcome::default();
        self.check(expected, &mut outcome);
        match outcome.errors.pop_first() {
            Some((fault, count)) => Err(protocol(&self.topic, format!("{count} {fault}, so the run has no result"))),
            None => Ok(()),
        }
    }

    /// Returns the gain when it has reached `least`, or has stopped growing.
    fn await_gain(&self, least: u64) -> Result<u64, BenchError> {
        let mut highest = 0;
        let mut grown_at = now_ns();
        loop {
            match self.gain() {
                Ok(gain) if gain >= least => return Ok(gain),
                Ok(gain) if gain > highest => {
                    highest = gain;
                    grown_at = now_ns();
                }
                last if since(grown_at) > TIMEOUT => return last,
                _ => {}
            }
            pause(POLL);
        }
    }

    fn gain(&self) -> Result<u64, BenchError> {
        let mut sum = 0u64;
        for led in Cluster::open(&self.bootstrap)?.leaders(&self.topic)? {
            let ends = offsets(&mut Connection::open(&led.address)?, &self.topic, &led.partitions, LOG_END)?;
            sum = ends.into_values().map(|end| u64::try_from(end).unwrap_or(0)).fold(sum, u64::saturating_add);
        }
        Ok(sum.saturating_sub(self.before))
    }
}
