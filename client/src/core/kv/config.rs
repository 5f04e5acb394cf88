//! The settings of a store's client, and of its topic.

use crate::config::ClientConfig;
use crate::error::{ClientError, Result};

/// The settings of a new store's topic. Its segments are small, because a broker reads the log when it restarts.
pub const TOPIC_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("conditional.append.enable", "true"), ("segment.bytes", "16777216")];

/// Settings of the client of one store.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StoreConfig {
    /// The settings that all clients share. `api_timeout` limits each call.
    pub client: ClientConfig,
    /// The store's topic.
    pub topic: String,
    /// The store's partition. It must be set if the topic has several.
    pub partition: Option<i32>,
}

impl StoreConfig {
    /// The default settings. `bootstrap` is a comma-separated list of addresses.
    #[must_use]
    pub fn new(bootstrap: &str, topic: &str) -> Self {
        Self { client: ClientConfig::new(bootstrap), topic: topic.to_owned(), partition: None }
    }
}

/// Returns the partition of the store in a topic with `count` partitions.
///
/// # Errors
/// The `named` partition does not exist, or the topic has several and none is named.
pub fn only_partition(topic: &str, named: Option<i32>, count: usize) -> Result<i32> {
    let partition = named.unwrap_or(0);
    let count = i32::try_from(count).unwrap_or(i32::MAX);
    if named.is_none() && count > 1 {
        Err(ClientError::config(format!("a store is one partition, but topic {topic} has {count}: name one of them")))
    } else if (0..count).contains(&partition) {
        Ok(partition)
    } else {
        Err(ClientError::UnknownPartition { topic: topic.into(), partition, count })
    }
}
