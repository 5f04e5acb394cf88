//! The options of `exactly-once`.

use std::time::Duration;

use clap::{Args, value_parser};
use millrace_driver::parse::{seconds, whole_rate};
use millrace_driver::stage::Protocol;
use millrace_driver::topic::TopicOptions;
use serde::Serialize;

/// Settings of `exactly-once`.
#[derive(Debug, Clone, Args, Serialize)]
pub struct ExactlyOnce {
    /// The settings of the input and output topics.
    #[command(flatten)]
    #[serde(flatten)]
    pub topic: TopicOptions,
    /// Input records per second.
    #[arg(long, default_value_t = 5_000, value_parser = whole_rate(10_000_000))]
    pub(super) rate: u64,
    /// Seconds of input.
    #[arg(long, default_value = "60", value_parser = seconds)]
    pub duration: Duration,
    /// Copier processes. Every second one uses version 1 of the transaction protocol.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=100))]
    pub(super) copiers: u32,
    /// The protocol of the copiers' group. Classic members are static. With `consumer`, the partitions of a killed
    /// copier wait for the brokers' session timeout.
    #[arg(long, value_enum, default_value_t = Protocol::Classic)]
    pub(super) protocol: Protocol,
    /// Let the copiers also write each record to a compacted topic, which must end with the last value of each key.
    /// The brokers need a short `log.cleaner.backoff.ms`.
    #[arg(long)]
    pub(super) table: bool,
    /// Average seconds between two kills. With `crash`, copiers and brokers take turns.
    #[arg(long, default_value = "2", value_parser = seconds)]
    pub(super) kill_every: Duration,
    /// Seconds of the transaction timeout.
    #[arg(long, default_value = "10", value_parser = seconds)]
    pub(super) transaction_timeout: Duration,
    /// Seconds by which a transaction may hold the last stable offset beyond its timeout. Apache Kafka looks for
    /// expired transactions only every 10 seconds.
    #[arg(long, default_value = "12", value_parser = seconds)]
    pub(super) grace: Duration,
}
