//! The settings that several workloads have.

use std::time::Duration;

use clap::{Args, ValueEnum};
use millrace_driver::parse::{millis, seconds};
use millrace_driver::topic::TopicOptions;
use serde::Serialize;

/// The settings that `produce`, `consume` and `end-to-end` share.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Load {
    /// The topic under load.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) topic: TopicOptions,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=64 << 20))]
    pub(crate) record_size: u32,
    /// Bytes of records in one batch before compression.
    #[arg(long, default_value_t = 65_536, value_parser = clap::value_parser!(u32).range(1..=64 << 20))]
    pub(crate) batch_size: u32,
    /// Compression of batches.
    #[arg(long, value_enum, default_value_t = Codec::None)]
    pub(crate) codec: Codec,
    /// Replicas that must have a batch before the broker acknowledges it.
    #[arg(long, value_enum, default_value_t = Acks::All)]
    pub(crate) acks: Acks,
    /// Connections to each broker.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Maximum requests in flight per connection. The default is 5. With a fixed `--rate`, the default is 1000, so that
    /// slow responses do not delay sending.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) in_flight: Option<u32>,
    /// Measured seconds of load.
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub(crate) duration: Duration,
    /// Seconds of load before the measurement.
    #[arg(long, default_value = "3", value_parser = seconds)]
    pub(crate) warm_up: Duration,
    /// Milliseconds that the client library waits to fill a batch. Has no effect on the raw client.
    #[arg(long, default_value = "5", value_parser = millis)]
    pub(crate) linger: Duration,
    /// The client that generates the load.
    #[arg(long, value_enum, default_value_t = Client::Raw)]
    pub(crate) client: Client,
}

impl Load {
    /// Returns the maximum number of requests in flight per connection. The default is higher if the load has a fixed
    /// rate (`is_paced`).
    pub(crate) fn in_flight(&self, is_paced: bool) -> usize {
        let requests = self.in_flight.unwrap_or(if is_paced { 1_000 } else { 5 });
        usize::try_from(requests).unwrap_or(usize::MAX)
    }
}

/// The client that generates the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Client {
    /// Prepared requests over plain TCP, which need hardly any CPU time.
    Raw,
    /// The project's own client library.
    Library,
}

/// Compression of batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub(crate) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Replicas that must have a batch before the broker acknowledges it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Acks {
    /// The broker sends no acknowledgement.
    #[value(name = "0")]
    None,
    /// The leader.
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas.
    All,
}
