//! Creates and opens the key-value stores of `millrace kv` and `millrace lock`.

use std::time::Duration;

use millrace_client::admin::{NewTopic, Resource};
use millrace_client::core::kv::{TOPIC_SETTINGS, only_partition};
use millrace_client::kv::{Store, StoreConfig};
use millrace_client::{Admin, ClientError, Secured};
use millrace_metadata::config::{CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE};
use millrace_protocol::conditional::Refusal;

use super::connect::ConnectFlags;
use super::error::{CliError, NO_STORE};
use super::exit_code::EXIT_REFUSED;
use super::missing::{Kind, describe_topic};

/// A holder must notice soon that an outage is over, because its lease runs meanwhile.
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// Creates the topic of a key-value store. `replicas` is -1 for the broker's default.
pub async fn create(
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
pub async fn open(connect: &ConnectFlags, topic: &str, named: Option<i32>) -> Result<Store, CliError> {
    let partition = partition(connect, Kind::KvStore, topic, named).await?;
    Ok(config(connect, topic, Some(partition))?.open().await?)
}

/// Returns the client's configuration for one store.
pub fn config(connect: &ConnectFlags, topic: &str, partition: Option<i32>) -> Result<Secured<StoreConfig>, CliError> {
    let mut config = StoreConfig::new("", topic);
    config.client = connect.client();
    config.partition = partition;
    config.client.reconnect_backoff_max = BACKOFF_MAX;
    config.client.retry_backoff_max = BACKOFF_MAX;
    connect.secure(config)
}

/// Returns the partition that is `named`, or else the only one of the topic.
pub(super) async fn partition(
    connect: &ConnectFlags,
    kind: Kind,
    topic: &str,
    named: Option<i32>,
) -> Result<i32, CliError> {
    let admin = connect.admin().await?;
    let described = describe_topic(&admin, kind, topic).await;
    let found = match described.map(|found| only_partition(topic, named, found.partitions.len())) {
        Ok(Err(ClientError::Config { reason })) => Err(refusal(&admin, kind, topic)
            .await
            .unwrap_or_else(|| CliError::new(format!("{reason} with --partition")))),
        found => found.and_then(|partition| Ok(partition?)),
    };
    admin.close().await;
    found
}

/// Returns the refusal that every partition of the topic would give, so that naming one would not help.
async fn refusal(admin: &Admin, kind: Kind, topic: &str) -> Option<CliError> {
    let configs = admin.describe_configs(&[Resource::Topic(topic.into())]).await.ok()?.pop()?.1.ok()?;
    let has = |key: &str, part: &str| {
        configs.iter().any(|entry| entry.name == key && entry.value.as_ref().is_some_and(|value| value.contains(part)))
    };
    let text = match (has(CONDITIONAL_APPEND_ENABLE.name, "true"), kind) {
        (false, Kind::KvStore) => format!("{}\n  {NO_STORE}", Refusal::NotEnabled),
        (false, _) => Refusal::NotEnabled.to_string(),
        (true, Kind::KvStore) if !has(CLEANUP_POLICY.name, "compact") => Refusal::NotCompacted.to_string(),
        (true, _) => return None,
    };
    Some(CliError::with_code(EXIT_REFUSED, text))
}
