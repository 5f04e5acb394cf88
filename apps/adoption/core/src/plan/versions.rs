//! Names the old versions of the protocol that the source serves, and Millrace does not (KIP-896).

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, text};
use millrace_types::acl::Operation;

use crate::error::Result;
use crate::source::{ask, check};

/// The oldest version that Millrace serves of each API that has had older ones.
pub const OLDEST_VERSIONS: [(ApiKey, i16); 15] = [
    (ApiKey::Produce, 3),
    (ApiKey::Fetch, 4),
    (ApiKey::ListOffsets, 1),
    (ApiKey::OffsetCommit, 1),
    (ApiKey::OffsetFetch, 1),
    (ApiKey::CreateTopics, 2),
    (ApiKey::DeleteTopics, 1),
    (ApiKey::OffsetForLeaderEpoch, 2),
    (ApiKey::WriteTxnMarkers, 1),
    (ApiKey::DescribeAcls, 1),
    (ApiKey::CreateAcls, 1),
    (ApiKey::DeleteAcls, 1),
    (ApiKey::DescribeConfigs, 1),
    (ApiKey::AlterReplicaLogDirs, 1),
    (ApiKey::DescribeLogDirs, 1),
];

/// Returns a warning if the source serves such versions, or does not tell.
pub(super) async fn warning(source: &dyn Brokers) -> Option<String> {
    let which = match dropped(source).await {
        Ok(versions) if versions.is_empty() => return None,
        Ok(versions) => format!("the source still serves {}", versions.join(", ")),
        Err(error) => format!("the source does not tell its versions: {error}"),
    };
    Some(format!(
        "old clients will stop if they use protocol versions that Kafka 4 dropped, and {which}. Upgrade them, or set \
         their Kafka version to 2.1 or later. Kafka's metric RequestsPerSec shows the versions in use"
    ))
}

async fn dropped(source: &dyn Brokers) -> Result<Vec<String>> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("millrace"))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    let response = ask!(source, Target::Any, ApiVersions, request)?;
    check("ApiVersions", response.error_code, Operation::Describe, "the cluster")?;
    let is_older = |&(key, oldest): &(ApiKey, i16)| {
        response.api_keys.iter().any(|row| row.api_key == key as i16 && row.min_version < oldest)
    };
    let mut older: Vec<(ApiKey, i16)> = OLDEST_VERSIONS.into_iter().filter(is_older).collect();
    // Kafka 4 and Millrace advertise the old versions of Produce without serving them.
    let has_old_formats = older.iter().any(|(key, _)| *key == ApiKey::Fetch);
    older.retain(|(key, _)| has_old_formats || *key != ApiKey::Produce);
    Ok(older.iter().map(|(key, oldest)| format!("{key:?} below v{oldest}")).collect())
}
