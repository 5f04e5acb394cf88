//! The workloads and their options.

use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use millrace_driver::error::BenchError;
use millrace_driver::parse::{bytes, mebibytes, rate};
use millrace_driver::topic::TopicOptions;
use serde::Serialize;

use crate::load::{Acks, IDEMPOTENT_IN_FLIGHT, Load};
use crate::openmessaging::OpenMessaging;
use crate::scenario::Scenario;

/// The load of a run.
#[derive(Debug, Clone, Subcommand, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Workload {
    /// Produce as fast as the cluster accepts records, or at a rate.
    Produce(Produce),
    /// Read a filled topic repeatedly.
    Consume(Consume),
    /// Produce at a rate, and measure the time until each record is consumed.
    EndToEnd(EndToEnd),
    /// Run a workload file of the OpenMessaging Benchmark, and verify that each group gets each record.
    #[command(name = "openmessaging")]
    #[serde(rename = "openmessaging")]
    OpenMessaging(Box<OpenMessaging>),
    /// A workload for consumer groups, transactions or compaction.
    #[command(flatten)]
    #[serde(untagged)]
    Scenario(Scenario),
}

impl Workload {
    /// Name in the results.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Produce(_) => "produce",
            Self::Consume(_) => "consume",
            Self::EndToEnd(_) => "end-to-end",
            Self::OpenMessaging(_) => "openmessaging",
            Self::Scenario(scenario) => scenario.name(),
        }
    }

    /// The settings of the records and connections, or `None` for a file or a scenario.
    pub(crate) const fn load(&self) -> Option<&Load> {
        match self {
            Self::Produce(produce) => Some(&produce.load),
            Self::Consume(consume) => Some(&consume.load),
            Self::EndToEnd(end_to_end) => Some(&end_to_end.load),
            Self::OpenMessaging(_) | Self::Scenario(_) => None,
        }
    }

    /// The settings of the topic, or `None` for a file, which describes its own topics.
    pub(crate) const fn topic(&self) -> Option<&TopicOptions> {
        match self {
            Self::Produce(Produce { load, .. })
            | Self::Consume(Consume { load, .. })
            | Self::EndToEnd(EndToEnd { load, .. }) => Some(&load.topic),
            Self::OpenMessaging(_) => None,
            Self::Scenario(scenario) => Some(scenario.topic()),
        }
    }

    /// The requested records per second, if the load has a fixed rate.
    pub(crate) fn rate(&self) -> Option<f64> {
        match self {
            Self::Produce(produce) => produce.rate,
            Self::EndToEnd(end_to_end) => Some(end_to_end.rate),
            Self::OpenMessaging(options) => options.rate(),
            Self::Consume(_) | Self::Scenario(_) => None,
        }
    }

    /// Checks rules that involve several options.
    pub(crate) fn validate(&self) -> Result<(), BenchError> {
        let refuse = |message: &str| Err(BenchError::Options(message.to_owned()));
        if self.load().is_some_and(|load| load.duration.is_zero()) {
            return refuse("--duration must be greater than zero");
        }
        if let Some(load) = self.load().filter(|load| load.idempotence == Some(true))
            && (load.acks != Acks::All || load.in_flight > Some(IDEMPOTENT_IN_FLIGHT))
        {
            return refuse("--idempotence needs --acks all, and an --in-flight of at most 5");
        }
        match self {
            Self::Produce(produce) if produce.rate.is_some_and(|rate| !(rate > 0.0 && rate.is_finite())) => {
                refuse("--rate must be greater than zero")
            }
            Self::EndToEnd(it) if !(it.rate > 0.0 && it.rate.is_finite()) => refuse("--rate must be greater than zero"),
            Self::EndToEnd(it) if it.load.acks == Acks::None => {
                refuse("end-to-end needs acknowledgements: use --acks 1 or all")
            }
            Self::EndToEnd(it) if it.load.record_size < 16 => {
                refuse("end-to-end records need 16 bytes for a number and a time: use --record-size 16 or more")
            }
            Self::OpenMessaging(it) => it.validate(),
            Self::Scenario(scenario) => scenario.validate(),
            _ => Ok(()),
        }
    }
}

/// Settings of `produce`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Produce {
    /// Shared settings.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) load: Load,
    /// Records per second over all connections. By default, as many as the cluster accepts.
    #[arg(long, value_parser = rate)]
    pub(crate) rate: Option<f64>,
    /// Partitions in one request of the raw client, with a batch each. At most those of one connection.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) partitions_per_request: u16,
}

/// Settings of `consume`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Consume {
    /// Shared settings.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) load: Load,
    /// MiB of records to write into a created topic before it is read.
    #[arg(long, default_value_t = 512, value_parser = mebibytes(1..=1 << 20))]
    pub(crate) fill_mib: u32,
    /// Maximum bytes per partition in a response.
    #[arg(long, default_value_t = 1 << 20, value_parser = bytes(1..=64 << 20).map(u32::cast_signed))]
    pub(crate) fetch_bytes: i32,
    /// Verify the checksum of every batch read.
    #[arg(long)]
    pub(crate) verify: bool,
}

/// Settings of `end-to-end`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct EndToEnd {
    /// Shared settings.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) load: Load,
    /// Records per second over all partitions.
    #[arg(long, default_value_t = 1000.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Meanwhile, read a second topic with 30 partitions and so many MiB repeatedly, at full speed.
    #[arg(long, value_parser = mebibytes(1..=1 << 20))]
    pub(crate) replay_mib: Option<u32>,
}
