//! The settings that several workloads have.

use std::time::Duration;

use clap::{Args, ValueEnum};
use millrace_driver::parse::{bytes, millis, seconds};
use millrace_driver::topic::TopicOptions;
use serde::Serialize;

/// The settings that `produce`, `consume` and `end-to-end` share.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Load {
    /// The topic under load.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) topic: TopicOptions,
    /// Size of a record's value, as `100` or `1KiB`.
    #[arg(long, default_value_t = 1024, value_parser = bytes(1..=64 << 20))]
    pub(crate) record_size: u32,
    /// Size of the records in one batch before compression.
    #[arg(long, default_value_t = 65_536, value_parser = bytes(1..=64 << 20))]
    pub(crate) batch_size: u32,
    /// Compression of batches.
    #[arg(long, value_enum, default_value_t = Codec::None)]
    pub(crate) codec: Codec,
    /// Replicas that must have a batch before the broker acknowledges it.
    #[arg(long, value_enum, default_value_t = Acks::All)]
    pub(crate) acks: Acks,
    /// Give each record one of this many keys, at random. By default, records have no key.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: Option<u64>,
    /// Send producer ids and sequences. By default, only the client library does, with `--acks all`.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) idempotence: Option<bool>,
    /// Connections to each broker.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Maximum requests in flight per connection. The default is 5. With a fixed `--rate`, the default is 1000, so that
    /// slow responses do not delay sending. An idempotent producer has at most 5.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) in_flight: Option<u32>,
    /// Measured seconds of load.
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub(crate) duration: Duration,
    /// Seconds of load before the measurement.
    #[arg(long, default_value = "3", value_parser = seconds)]
    pub(crate) warm_up: Duration,
    /// Milliseconds whose records share a batch. The raw client uses it only for `produce --rate`.
    #[arg(long, default_value = "5", value_parser = millis)]
    pub(crate) linger: Duration,
    /// The client that generates the load.
    #[arg(long, value_enum, default_value_t = Client::Raw)]
    pub(crate) client: Client,
}

/// A broker remembers this many batches of an idempotent producer.
pub(crate) const IDEMPOTENT_IN_FLIGHT: u32 = 5;

impl Load {
    /// Whether batches have a producer id and a sequence.
    pub(crate) fn is_idempotent(&self) -> bool {
        let by_default = self.client == Client::Library && self.acks == Acks::All;
        self.idempotence.unwrap_or(by_default)
    }

    /// Returns the maximum number of requests in flight per connection. The default is higher if the load has a fixed
    /// rate (`is_paced`).
    pub(crate) fn in_flight(&self, is_paced: bool) -> usize {
        let requests = self.in_flight.unwrap_or(if is_paced { 1_000 } else { 5 });
        let requests = if self.is_idempotent() { requests.min(IDEMPOTENT_IN_FLIGHT) } else { requests };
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
