//! Finds the one partition that a command with conditions concerns.

use millrace_client::admin::Resource;
use millrace_client::core::kv::only_partition;
use millrace_client::{Admin, ClientError};
use millrace_metadata::config::{CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE};
use millrace_protocol::conditional::Refusal;

use super::connect::ConnectFlags;
use super::error::{CliError, NO_STORE};
use super::exit_code::EXIT_REFUSED;
use super::missing::{Kind, describe_topic};

/// Returns the partition that is `named`, or else the only one of the topic.
pub async fn partition(connect: &ConnectFlags, kind: Kind, topic: &str, named: Option<i32>) -> Result<i32, CliError> {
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
