//! A consumer that reads the backlog of a second topic at full speed, beside the measured load of `end-to-end`.

use std::sync::Arc;

use millrace_driver::clock::{Window, unix_ms};
use millrace_driver::error::BenchError;
use millrace_driver::owned::Change;
use millrace_driver::raw::Cluster;
use millrace_driver::tally::{Outcome, Tally};
use millrace_driver::topic::TopicOptions;

use crate::load::{Client, Load};
use crate::workload::{self, BenchTopic, Consume, EndToEnd, Workload};

/// The name of the replay's figure.
pub(crate) const REPLAY_RATE: &str = "replay, MB/s";

const PARTITIONS: i32 = 30;
/// The usual clients ask for so many bytes of each partition.
const FETCH_BYTES: i32 = 1 << 20;

/// A filled topic and its consumer. The topic is deleted when this value is dropped.
#[derive(Debug)]
pub(super) struct Replay {
    consume: Workload,
    backlog: BenchTopic,
    _topic: Change,
}

impl Replay {
    /// Creates and fills the backlog, if `live` asks for a replay.
    pub(super) fn prepare(live: &Workload, bootstrap: &str) -> Result<Option<Self>, BenchError> {
        let Workload::EndToEnd(EndToEnd { load, replay_mib: Some(fill_mib), .. }) = live else { return Ok(None) };
        let name = format!("millrace-bench-replay-{}-{}", unix_ms(), std::process::id());
        let topic = TopicOptions { partitions: PARTITIONS, ..load.topic.clone() };
        let mut cluster = Cluster::open(bootstrap)?;
        let created = Change::topic(bootstrap, &name, false, || cluster.create_topic(&name, &topic))?;
        let load = Load { topic, connections: 1, client: Client::Raw, ..load.clone() };
        let mut replay = Self {
            consume: Workload::Consume(Consume { load, fill_mib: *fill_mib, fetch_bytes: FETCH_BYTES, verify: false }),
            backlog: BenchTopic { bootstrap: bootstrap.to_owned(), topic: name, leaders: Vec::new() },
            _topic: created,
        };
        replay.backlog.leaders = cluster.leaders(&replay.backlog.topic)?;
        workload::prepare(&replay.consume, &replay.backlog, true)?;
        Ok(Some(replay))
    }

    /// Reads the backlog again and again until the end of `window`.
    pub(super) fn run(&self, window: Window) -> Result<Outcome, BenchError> {
        let tally = Arc::new(Tally::new(window));
        let mut outcome = workload::drive(&self.consume, &self.backlog, &tally)?;
        // The latencies of the run are those of the live records.
        outcome.latencies.clear();
        outcome.fault("the replay has read no record", u64::from(tally.total().0 == 0));
        outcome.higher_is_better(REPLAY_RATE, tally.bytes() as f64 / window.seconds() / 1e6);
        Ok(outcome)
    }
}
