//! The scenarios and their options.

use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use millrace_driver::error::BenchError;
use millrace_driver::parse::{bytes, millis, seconds};
use millrace_driver::stage::Protocol;
use millrace_driver::topic::TopicOptions;
use millrace_histories::exactly_once::ExactlyOnce;
use serde::Serialize;

/// A workload for consumer groups, transactions or compaction.
#[derive(Debug, Clone, Subcommand, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Scenario {
    /// Commit offsets as fast as the cluster accepts them.
    Commits(Commits),
    /// Commit transactions as fast as the cluster accepts them.
    Transactions(Transactions),
    /// Let a member of each of many groups die, and measure the time until its partitions have new owners.
    Rebalance(Rebalance),
    /// Fill a topic, let the brokers compact it, and check that exactly the last value of each key is left.
    Compaction(Compaction),
    /// Copy a topic in transactions while the copiers are killed, and check that each record arrives once.
    ExactlyOnce(ExactlyOnce),
}

impl Scenario {
    /// Name in the results.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Commits(_) => "commits",
            Self::Transactions(_) => "transactions",
            Self::Rebalance(_) => "rebalance",
            Self::Compaction(_) => "compaction",
            Self::ExactlyOnce(_) => "exactly-once",
        }
    }

    /// The settings of the scenario's topic.
    pub(crate) const fn topic(&self) -> &TopicOptions {
        match self {
            Self::Commits(it) => &it.topic,
            Self::Transactions(it) => &it.topic,
            Self::Rebalance(it) => &it.topic,
            Self::Compaction(it) => &it.topic,
            Self::ExactlyOnce(it) => &it.topic,
        }
    }

    /// Whether the scenario checks the topic's contents, and so cannot use a topic that exists.
    pub(crate) const fn needs_new_topic(&self) -> bool {
        matches!(self, Self::Compaction(_) | Self::ExactlyOnce(_))
    }

    /// Checks rules that involve several options.
    pub(crate) fn validate(&self) -> Result<(), BenchError> {
        let refuse = |message: &str| Err(BenchError::Options(message.to_owned()));
        match self {
            Self::Commits(Commits { duration, .. })
            | Self::Transactions(Transactions { duration, .. })
            | Self::ExactlyOnce(ExactlyOnce { duration, .. })
                if duration.is_zero() =>
            {
                refuse("--duration must be greater than zero")
            }
            Self::Rebalance(it) if it.topic.partitions.unsigned_abs() < it.members => {
                refuse("every member needs a partition: raise --partitions to --members")
            }
            Self::Compaction(it) if it.records() < it.keys => {
                refuse("every key needs a record: raise --gigabytes or lower --keys")
            }
            _ => Ok(()),
        }
    }
}

/// Settings of `commits`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Commits {
    #[command(flatten)]
    #[serde(flatten)]
    topic: TopicOptions,
    /// Groups. Each has one client, which commits all partitions of the topic and waits for the response.
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) groups: u32,
    /// Measured seconds of load.
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub(super) duration: Duration,
    /// Seconds of load before the measurement.
    #[arg(long, default_value = "3", value_parser = seconds)]
    pub(super) warm_up: Duration,
}

/// Settings of `transactions`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Transactions {
    #[command(flatten)]
    #[serde(flatten)]
    topic: TopicOptions,
    /// Producers, each with its own transactional id and one transaction at a time.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) producers: u32,
    /// Records of a transaction. They are spread over all partitions.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) records: u32,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 100, value_parser = bytes(1..=1 << 19))]
    pub(super) record_size: u32,
    /// Use version 1 of the transaction protocol even if the cluster offers version 2.
    #[arg(long)]
    pub(super) force_v1: bool,
    /// Measured seconds of load.
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub(super) duration: Duration,
    /// Seconds of load before the measurement.
    #[arg(long, default_value = "3", value_parser = seconds)]
    pub(super) warm_up: Duration,
}

/// Settings of `rebalance`.
#[derive(Debug, Clone, Args, Serialize)]
#[command(mut_arg("partitions", |partitions| partitions.default_value("20")))]
pub(crate) struct Rebalance {
    #[command(flatten)]
    #[serde(flatten)]
    topic: TopicOptions,
    /// Groups, which all subscribe to the topic.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) groups: u32,
    /// Members of each group.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(2..=10_000))]
    pub(super) members: u32,
    /// The protocol of the groups.
    #[arg(long, value_enum, default_value_t = Protocol::Classic)]
    pub(super) protocol: Protocol,
    /// Seconds of the session timeout. With `--protocol consumer`, state the brokers' setting here.
    #[arg(long, default_value = "6", value_parser = seconds)]
    pub(super) session_timeout: Duration,
    /// Milliseconds between two heartbeats of a classic member.
    #[arg(long, default_value = "1000", value_parser = millis)]
    pub(super) heartbeat: Duration,
    /// How often a member of each group dies and a new one joins.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=1_000))]
    pub(super) trials: u32,
}

/// Settings of `compaction`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Compaction {
    #[command(flatten)]
    #[serde(flatten)]
    pub(super) topic: TopicOptions,
    /// Gigabytes (10^9) of values to write.
    #[arg(long, default_value_t = 4.0, value_parser = millrace_driver::parse::gigabytes)]
    gigabytes: f64,
    /// Distinct keys. After its first record, each key is overwritten at random.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(1..=100_000_000))]
    pub(super) keys: u64,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 1024, value_parser = bytes(8..=1 << 19))]
    pub(super) record_size: u32,
    /// Bytes of a segment.
    #[arg(long, default_value_t = 128 << 20, value_parser = bytes(1 << 20..=1 << 30))]
    pub(super) segment_bytes: u32,
    /// Seconds in which the latency of produces and the brokers' CPU use are measured before the compaction.
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub(super) idle: Duration,
    /// Seconds after which an unfinished compaction is a fault.
    #[arg(long, default_value = "600", value_parser = seconds)]
    pub(super) limit: Duration,
    /// With `crash`: the most brokers to kill during the compaction.
    #[arg(long, default_value_t = 5)]
    pub(super) kills: u32,
    /// With `crash`: average seconds between the start of a broker and the next kill.
    #[arg(long, default_value = "3", value_parser = seconds)]
    pub(super) kill_every: Duration,
}

impl Compaction {
    /// The number of records to write.
    pub(super) fn records(&self) -> u64 {
        (self.gigabytes * 1e9 / f64::from(self.record_size)) as u64
    }
}
