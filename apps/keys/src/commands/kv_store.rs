//! Creates and opens the key-value stores of `millrace kv` and `millrace lock`.

use std::time::Duration;

use millrace_cli::connect::ConnectFlags;
use millrace_cli::error::CliError;
use millrace_cli::missing::Kind;
use millrace_cli::only_partition::partition;
use millrace_client::admin::NewTopic;
use millrace_client::core::kv::TOPIC_SETTINGS;
use millrace_client::kv::{Store, StoreConfig};
use millrace_client::{Admin, ClientError, Secured};

/// A holder must notice soon that an outage is over, because its lease runs meanwhile.
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// Creates the topic of a key-value store. `replicas` is -1 for the broker's default.
pub(super) async fn create(
    admin: &Admin,
    name: &str,
    replicas: i16,
    configs: Vec<(String, String)>,
) -> Result<(), ClientError> {
    let mut topic = NewTopic::new(name, 1);
    topic.replication_factor = replicas;
    topic.configs.extend(TOPIC_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    topic.configs.extend(configs);
    admin.create_topics(&[topic], false).await?.into_iter().try_for_each(|(_, outcome)| outcome)
}

/// Opens an existing key-value store.
pub(super) async fn open(connect: &ConnectFlags, topic: &str, named: Option<i32>) -> Result<Store, CliError> {
    let partition = partition(connect, Kind::KvStore, topic, named).await?;
    Ok(config(connect, topic, Some(partition))?.open().await?)
}

/// Returns the client's configuration for one store.
pub(super) fn config(
    connect: &ConnectFlags,
    topic: &str,
    partition: Option<i32>,
) -> Result<Secured<StoreConfig>, CliError> {
    let mut config = StoreConfig::new("", topic);
    config.client = connect.client();
    config.partition = partition;
    config.client.reconnect_backoff_max = BACKOFF_MAX;
    config.client.retry_backoff_max = BACKOFF_MAX;
    connect.secure(config)
}
