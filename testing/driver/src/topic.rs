//! The options of a run's topic.

use clap::Args;
use serde::Serialize;

use crate::parse::key_value;

/// The partitions of a created topic, unless an option names them.
pub const DEFAULT_PARTITIONS: i32 = 4;

/// The topic of a workload.
#[derive(Debug, Clone, Args, Serialize)]
pub struct TopicOptions {
    /// Topic to use. By default, a new topic is created and deleted afterwards.
    #[arg(long)]
    pub topic: Option<String>,
    /// Partitions of the created topic.
    #[arg(long, default_value_t = DEFAULT_PARTITIONS, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    pub partitions: i32,
    /// Replicas of the created topic; -1 for the cluster's default.
    #[arg(long, default_value_t = -1, allow_negative_numbers = true)]
    pub replication_factor: i16,
    /// Setting of the created topic, as in `flush.messages=1`; may be repeated.
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = key_value)]
    pub topic_config: Vec<(String, String)>,
    /// Do not delete the created topic.
    #[arg(long)]
    pub keep_topic: bool,
}
