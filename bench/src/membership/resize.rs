//! Adds, removes and upgrades brokers under an `acks=all` load. For each step, measures the longest time without an
//! acknowledgement.

use std::time::Duration;

use millrace_client::{ProducerConfig, ProducerRecord};
use millrace_driver::clock::pause;
use millrace_driver::error::BenchError;
use millrace_driver::fleet::Fleet;
use millrace_driver::raw::Cluster;
use millrace_driver::watched::Watched;

use super::Membership;
use crate::failover::Load;

const TOPIC: &str = "resize";

/// The load, and the results of the steps so far.
struct Run<'a> {
    fleet: &'a mut Fleet,
    producers: Vec<Load>,
    pauses: Vec<(String, Duration)>,
    /// The number of records that a consumer group has read.
    ///
    /// After each step, the group resumes from its committed offsets. If a step loses them, the group reads records
    /// twice, and this count exceeds the number of records sent.
    read: u64,
}

pub(super) fn grow_and_shrink(options: &Membership, fleet: &mut Fleet) -> Result<Vec<(String, Duration)>, BenchError> {
    fleet.start(1)?;
    let mut run = Run::begin(options, fleet, 1)?;
    run.step("one broker grows to three", |fleet| {
        (2..=3).try_for_each(|n| fleet.start(n))?;
        fleet.cluster(1, "rebalance --replicas 3")?;
        fleet.await_size(1, 3, 3)
    })?;
    run.step("three grow to five", |fleet| {
        (4..=5).try_for_each(|n| fleet.start(n))?;
        fleet.cluster(1, "rebalance").map(drop)
    })?;
    run.step("five shrink to the newest one", |fleet| {
        fleet.cluster(5, "decommission 1 2 3 4 --reduce-replicas")?;
        (1..=4).try_for_each(|n| fleet.await_exit(n))
    })?;
    run.end()
}

pub(super) fn replace_all(options: &Membership, fleet: &mut Fleet) -> Result<Vec<(String, Duration)>, BenchError> {
    (1..=3).try_for_each(|n| fleet.start(n))?;
    fleet.await_size(1, 3, 3)?;
    let mut run = Run::begin(options, fleet, 3)?;
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        run.step(&format!("broker {new} replaces broker {old}"), |fleet| {
            fleet.start(new)?;
            fleet.cluster(new, &format!("replace {old} {new}"))?;
            fleet.await_exit(old)
        })?;
    }
    run.end()
}

pub(super) fn upgrade(options: &Membership, fleet: &mut Fleet) -> Result<Vec<(String, Duration)>, BenchError> {
    let previous = options.previous.as_deref();
    let previous = previous.ok_or_else(|| BenchError::Options("the story `upgrade` needs --previous".to_owned()))?;
    (1..=3).try_for_each(|n| fleet.start_listed(n, previous))?;
    (1..=3).try_for_each(|n| fleet.await_answer(n))?;
    let mut run = Run::begin(options, fleet, 3)?;
    let rounds = [("upgraded", &*options.millrace), ("set back", previous), ("upgraded again", &*options.millrace)];
    for (round, (name, program)) in rounds.into_iter().enumerate() {
        run.step(&format!("the brokers are {name}"), |fleet| {
            (1..=3).try_for_each(|n| {
                fleet.start_listed(n, program)?;
                fleet.await_answer(n)?;
                let bootstrap = fleet.address(n);
                let in_sync = |partition| Watched { bootstrap: &bootstrap, topic: TOPIC, partition }.in_order(3);
                (0..options.partitions).try_for_each(in_sync)?;
                // Create a topic, to check that every mix of old and new brokers can still change the metadata.
                Cluster::open(&bootstrap)?.create_plain(&format!("mixed-{round}-{n}"), 1, 3, &[])
            })
        })?;
    }
    run.step("the upgrade is finalized and a fourth broker joins", |fleet| {
        fleet.cluster(1, "finalize")?;
        fleet.start(4)?;
        fleet.cluster(4, "rebalance").map(drop)
    })?;
    run.end()
}

impl<'a> Run<'a> {
    /// Creates the topic, and starts a producer with the client's default settings for each partition.
    fn begin(options: &Membership, fleet: &'a mut Fleet, replicas: i16) -> Result<Self, BenchError> {
        Cluster::open(&fleet.address(1))?.create_plain(TOPIC, options.partitions, replicas, &[])?;
        let producer = |partition| {
            let record = ProducerRecord::to(TOPIC).partition(partition).value(vec![b'x'; 100]);
            Load::start(ProducerConfig::new(&fleet.address(1)), record, options.rate)
        };
        let producers = (0..options.partitions).map(producer).collect::<Result<_, _>>()?;
        let mut run = Self { fleet, producers, pauses: Vec::new(), read: 0 };
        run.step("nothing changes", |_| Ok(()))?;
        Ok(run)
    }

    /// Runs `work`, one change of the cluster, and records under `name` the longest time in which a partition got no
    /// acknowledgement.
    fn step(&mut self, name: &str, work: impl FnOnce(&mut Fleet) -> Result<(), BenchError>) -> Result<(), BenchError> {
        for producer in &self.producers {
            producer.begin();
        }
        work(self.fleet)?;
        // Keep measuring for a while, because the end of the step may stall the producers too.
        pause(Duration::from_secs(2));
        let longest = self.producers.iter().map(Load::longest).max().unwrap_or_default();
        self.pauses.push((format!("longest pause while {name}"), longest));
        self.read_on()
    }

    fn read_on(&mut self) -> Result<(), BenchError> {
        let line = format!("consume {TOPIC} -b -e --group readers --bootstrap {}", self.fleet.launcher.bootstrap());
        self.read += self.fleet.command(&line)?.lines().count() as u64;
        Ok(())
    }

    /// Stops the load, and checks that every record was acknowledged and is read once.
    fn end(mut self) -> Result<Vec<(String, Duration)>, BenchError> {
        let mut sent = 0;
        let mut failed = 0;
        for producer in std::mem::take(&mut self.producers) {
            let totals = producer.finish()?;
            sent += totals.sent;
            failed += totals.failed;
        }
        self.read_on()?;
        if failed > 0 || self.read != sent {
            return Err(BenchError::Options(format!("{sent} records were sent, {failed} failed, {} read", self.read)));
        }
        Ok(self.pauses)
    }
}
