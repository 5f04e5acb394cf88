//! Runs the scenario `exactly-once --table` while brokers are killed, wiped, added and removed.

use std::time::Duration;

use clap::Parser;

use super::Membership;
use super::fleet::Fleet;
use crate::error::BenchError;
use crate::failover::{Watched, pause};
use crate::raw::Cluster;
use crate::scenario::{self, Killable, Scenario, Stage};

const TOPIC: &str = "churn";

/// With these settings, compaction also rewrites the internal topics while they move.
const SETTINGS: &[&str] = &[
    "log.cleaner.backoff.ms=200",
    "log.cleaner.min.cleanable.ratio=0.01",
    "offsets.topic.num.partitions=3",
    "offsets.topic.segment.bytes=16384",
    "transaction.state.log.num.partitions=3",
    "transaction.state.log.segment.bytes=16384",
];

/// A change of the brokers. It gets the time for which a killed broker stays away.
type Change = fn(&mut Fleet, Duration) -> Result<(), BenchError>;

/// The changes of a run, in their order. It begins with the brokers 1 to 3.
const CHANGES: [Change; 5] = [
    |fleet, downtime| {
        fleet.start(4)?;
        operate(fleet, "replace 1 4", 2, downtime)?;
        fleet.await_exit(1)
    },
    |fleet, _| {
        drop(fleet.kill(3)?);
        fleet.wipe(3)?;
        fleet.start(3)
    },
    |fleet, downtime| {
        fleet.start(5)?;
        operate(fleet, "rebalance", 5, downtime)
    },
    |fleet, downtime| {
        operate(fleet, "decommission 2", 4, downtime)?;
        fleet.await_exit(2)
    },
    |fleet, downtime| {
        drop(fleet.kill(4)?);
        fleet.start(6)?;
        operate(fleet, "replace 4 6", 6, downtime)
    },
];

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    scenario: Scenario,
}

/// The brokers of a run. Every second time that the scenario asks for a kill, it gets the next change instead.
struct Churn<'a> {
    fleet: &'a mut Fleet,
    partitions: i32,
    calls: usize,
}

pub(super) fn run(options: &Membership, fleet: &mut Fleet) -> Result<Vec<(String, Duration)>, BenchError> {
    fleet.settings = SETTINGS;
    (1..=3).try_for_each(|n| fleet.start(n))?;
    fleet.await_size(1, 3, 3)?;
    let Membership { partitions, seconds, .. } = *options;
    let rate = options.rate * u64::from(partitions.unsigned_abs());
    let line = format!(
        "bench exactly-once --table --replication-factor 3 --partitions {partitions} --rate {rate} --duration {seconds}"
    );
    let parsed = Line::try_parse_from(line.split(' ')).map_err(|error| BenchError::Options(error.to_string()))?;
    Cluster::open(&fleet.address(1))?.create_topic(TOPIC, parsed.scenario.topic())?;
    let stage = Stage { bootstrap: fleet.bootstrap(), topic: TOPIC.to_owned(), partitions, pids: Vec::new() };
    let mut churn = Churn { fleet, partitions, calls: 0 };
    let outcome = scenario::run(&parsed.scenario, &stage, Some(&mut churn))?.outcome;
    for (name, figure) in outcome.figures.iter().filter(|_| options.json.is_none()) {
        println!("churn    {:>8.1}     {name}", figure.value);
    }
    if !outcome.errors.is_empty() {
        return Err(BenchError::Options(format!("the history has faults: {:?}", outcome.errors)));
    }
    if churn.calls / 2 < CHANGES.len() {
        return Err(BenchError::Options("the load ended before the last change: raise --seconds".to_owned()));
    }
    Ok(Vec::new())
}

impl Killable for Churn<'_> {
    fn ids(&self) -> Vec<i32> {
        self.fleet.running().into_iter().map(i32::from).collect()
    }

    fn crash(&mut self, id: i32, downtime: Duration) -> Result<(), BenchError> {
        let change = CHANGES.get(self.calls / 2).filter(|_| self.calls % 2 == 1);
        self.calls += 1;
        let Some(change) = change else { return restart(self.fleet, u16::try_from(id).unwrap_or(0), downtime) };
        change(self.fleet, downtime)?;
        // The next change may destroy a disk, so every record must have its three copies again.
        let bootstrap = self.fleet.bootstrap();
        let topics = ["", "-output", "-table"].map(|suffix| (format!("{TOPIC}{suffix}"), self.partitions));
        let internal = ["__consumer_offsets", "__transaction_state"].map(|topic| (topic.to_owned(), 3));
        for (topic, partitions) in topics.iter().chain(&internal) {
            (0..*partitions)
                .try_for_each(|partition| Watched { bootstrap: &bootstrap, topic, partition }.in_order(3))?;
        }
        Ok(())
    }
}

fn restart(fleet: &mut Fleet, n: u16, downtime: Duration) -> Result<(), BenchError> {
    drop(fleet.kill(n)?);
    pause(downtime);
    fleet.start(n)
}

/// Begins an operation, kills and restarts broker `victim` while it runs, and waits for its end.
fn operate(fleet: &mut Fleet, line: &str, victim: u16, downtime: Duration) -> Result<(), BenchError> {
    fleet.cluster(victim, &format!("{line} --no-wait"))?;
    restart(fleet, victim, downtime)?;
    fleet.await_operations(victim)
}
