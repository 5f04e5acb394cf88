//! The shapes of traffic. Each is a command line of a workload, so that a reader can repeat it alone.

use std::time::Duration;

use clap::Parser;
use millrace_driver::error::BenchError;

use crate::workload::Workload;

/// Connections of the shapes with small batches, over all brokers.
const SMALL_BATCH_CONNECTIONS: usize = 16;

/// A shape of traffic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    /// The name for `--shape`.
    pub(super) name: &'static str,
    traffic: Traffic,
    /// Whether the brokers flush before each answer; `None` leaves that to their default.
    is_flushed: Option<bool>,
    is_library: bool,
    /// The least time of a run.
    pub(super) least: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Traffic {
    about: &'static str,
    replicas: usize,
    /// `CONNECTIONS` stands for one broker's part of [`SMALL_BATCH_CONNECTIONS`].
    line: &'static str,
}

/// The raw client puts one partition into a request, and Kafka serves the requests of a connection one at a time. With
/// a single connection, the shape would measure that queue. The client library ignores `--connections`.
const SPREAD: Traffic = Traffic {
    about: "5,000 records/s over 100 partitions with three replicas, end to end",
    replicas: 3,
    line: "end-to-end --rate 5000 --partitions 100 --connections 8 --linger 1",
};
const SMALL: Traffic = Traffic {
    about: "Batches of 2 KiB into 300 partitions, 18 partitions a request, at full speed",
    replicas: 1,
    line: "produce --partitions 300 --batch-size 2500 --partitions-per-request 18 --connections CONNECTIONS",
};
const REPLICATED: Traffic = Traffic {
    about: "1,000 records/s into one partition with three replicas, end to end",
    replicas: 3,
    line: "end-to-end --rate 1000 --partitions 1",
};
const JAVA: Traffic = Traffic {
    about: "Batches of 16 KiB into 100 partitions, 10 partitions a request, at full speed",
    replicas: 1,
    line: "produce --partitions 100 --batch-size 16384 --partitions-per-request 10 --connections 4",
};
const SMALL_REPLICATED: Traffic = Traffic {
    about: "Batches of 2 KiB into 300 partitions with three replicas, 18 partitions a request, at full speed",
    replicas: 3,
    ..SMALL
};
const JAVA_REPLICATED: Traffic = Traffic {
    about: "Batches of 16 KiB into 100 partitions with three replicas, 10 partitions a request, at full speed",
    replicas: 3,
    ..JAVA
};
const KEYED: Traffic = Traffic {
    about: "Idempotent batches of 16 KiB with keys into 100 partitions, 10 partitions a request, at full speed",
    replicas: 1,
    line: "produce --partitions 100 --batch-size 16384 --partitions-per-request 10 --connections 4 --keys 100000 \
           --idempotence",
};
/// Each record is alone on its way, even at a distance. The latencies of other shapes compare with it.
const LONE: Traffic = Traffic {
    about: "7 records/s into one partition with three replicas, end to end",
    replicas: 3,
    line: "end-to-end --rate 7 --partitions 1",
};
const STEADY: Traffic = Traffic {
    about: "300 records/s into one partition with three replicas, end to end",
    replicas: 3,
    line: "end-to-end --rate 300 --partitions 1",
};
const BULK: Traffic = Traffic {
    about: "Batches of 1 MB into one partition with three replicas, 16 at a time",
    replicas: 3,
    line: "produce --partitions 1 --batch-size 1000000 --in-flight 16",
};
const MEDIUM: Traffic = Traffic {
    about: "Batches of 64 KiB into one partition, at full speed",
    replicas: 1,
    line: "produce --partitions 1 --batch-size 65536",
};
const LARGE: Traffic = Traffic {
    about: "Batches of 1 MB into one partition, at full speed",
    replicas: 1,
    line: "produce --partitions 1 --batch-size 1000000",
};
const FETCH: Traffic = Traffic {
    about: "One partition of 256 MiB, fetched repeatedly",
    replicas: 1,
    line: "consume --partitions 1 --fill-mib 256",
};
/// The latencies of [`REPLAY`] compare with these.
const LIVE: Traffic = Traffic {
    about: "1,000 records/s into one partition, end to end",
    replicas: 1,
    line: "end-to-end --rate 1000 --partitions 1",
};
const REPLAY: Traffic = Traffic {
    about: "1,000 records/s into one partition, end to end, beside a replay of 30 partitions",
    replicas: 1,
    line: "end-to-end --rate 1000 --partitions 1 --replay-mib 480",
};

/// All shapes, in the order in which they run.
pub(super) const SHAPES: [Shape; 28] = [
    Shape::flushed("spread-flush", SPREAD),
    Shape::cached("spread-cache", SPREAD),
    Shape::flushed("spread-library-flush", SPREAD).through_library(),
    Shape::cached("spread-library-cache", SPREAD).through_library(),
    Shape::flushed("small-flush", SMALL),
    Shape::cached("small-cache", SMALL),
    Shape::by_default("small-default", SMALL),
    Shape::flushed("16k-flush", JAVA),
    Shape::cached("16k-cache", JAVA),
    Shape::by_default("16k-default", JAVA),
    Shape::by_default("16k-keyed-default", KEYED),
    Shape { least: Duration::from_mins(1), ..Shape::by_default("16k-minute-default", JAVA) },
    Shape::by_default("small-replicated-default", SMALL_REPLICATED),
    Shape::by_default("16k-replicated-default", JAVA_REPLICATED),
    Shape::flushed("replicated-flush", REPLICATED),
    Shape::by_default("lone-default", LONE),
    Shape::by_default("steady-default", STEADY),
    Shape::by_default("steady-library-default", STEADY).through_library(),
    Shape::by_default("spread-library-default", SPREAD).through_library(),
    Shape::by_default("bulk-default", BULK),
    Shape::flushed("64k-flush", MEDIUM),
    Shape::cached("64k-cache", MEDIUM),
    Shape::flushed("1m-flush", LARGE),
    Shape::cached("1m-cache", LARGE),
    Shape::cached("fetch", FETCH),
    Shape::cached("fetch-library", FETCH).through_library(),
    Shape::by_default("live-default", LIVE),
    Shape::by_default("replay-default", REPLAY),
];

impl Shape {
    const fn by_default(name: &'static str, traffic: Traffic) -> Self {
        Self { name, traffic, is_flushed: None, is_library: false, least: Duration::ZERO }
    }

    const fn flushed(name: &'static str, traffic: Traffic) -> Self {
        Self { is_flushed: Some(true), ..Self::by_default(name, traffic) }
    }

    const fn cached(name: &'static str, traffic: Traffic) -> Self {
        Self { is_flushed: Some(false), ..Self::by_default(name, traffic) }
    }

    const fn through_library(self) -> Self {
        Self { is_library: true, ..self }
    }

    /// The replicas of each partition, and so the least number of brokers.
    pub(super) const fn replicas(&self) -> usize {
        self.traffic.replicas
    }

    /// Describes the shape in a sentence.
    pub(super) fn about(&self) -> String {
        let durability = match self.is_flushed {
            Some(true) => "with a flush before each answer",
            Some(false) => "from the page cache",
            None => "with the durability that each cluster has by default",
        };
        let client = if self.is_library { ", through the client library" } else { "" };
        format!("{}, {durability}{client}.", self.traffic.about)
    }

    /// Returns the command line for a cluster of `brokers`.
    pub(super) fn line(&self, brokers: usize) -> String {
        let Traffic { replicas, line, .. } = self.traffic;
        let line = line.replace("CONNECTIONS", &(SMALL_BATCH_CONNECTIONS / brokers.max(1)).max(1).to_string());
        let flush = |is_flushed| format!(" --topic-config flush.messages={}", if is_flushed { 1 } else { i64::MAX });
        let in_sync = replicas / 2 + 1;
        let flush = self.is_flushed.map(flush).unwrap_or_default();
        let client = if self.is_library { "library" } else { "raw" };
        format!(
            "{line} --client {client} --replication-factor {replicas} --topic-config min.insync.replicas={in_sync}{flush}"
        )
    }
}

/// Parses the command line of a workload.
pub(super) fn workload(line: &str) -> Result<Workload, BenchError> {
    #[derive(Parser)]
    #[command(no_binary_name = true)]
    struct Line {
        #[command(subcommand)]
        workload: Workload,
    }
    let parsed = Line::try_parse_from(line.split_whitespace());
    let Line { workload } = parsed.map_err(|error| BenchError::Options(error.to_string()))?;
    workload.validate()?;
    Ok(workload)
}
