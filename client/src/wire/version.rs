//! The versions of each API that this client supports, and the choice of one for a broker (KIP-35).

use std::collections::BTreeMap;

use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use kafka_protocol::protocol::VersionRange;

/// The first version of OffsetCommit that names topics by their ids.
pub(crate) const COMMIT_BY_ID: i16 = 10;
/// The first version of ShareFetch and ShareAcknowledge with a strict limit (KIP-1206) and renewals (KIP-1222).
pub(crate) const SHARE_RENEWS: i16 = 2;

/// Returns the versions of `api` that this client supports, or `None` if the client does not use the API. The minimum
/// is low enough for Apache Kafka 2.1, except for APIs added later. The maximum is the newest version whose fields this
/// client uses.
pub(crate) const fn supported(api: ApiKey) -> Option<VersionRange> {
    let (min, max) = match api {
        ApiKey::Produce => (3, 13),
        ApiKey::Fetch => (4, 16),
        ApiKey::ListOffsets => (1, 8),
        ApiKey::Metadata => (1, 12),
        ApiKey::OffsetCommit => (2, 10),
        ApiKey::OffsetFetch => (1, 8),
        ApiKey::FindCoordinator => (0, 4),
        ApiKey::JoinGroup => (0, 9),
        ApiKey::Heartbeat => (0, 4),
        ApiKey::LeaveGroup => (0, 5),
        ApiKey::SyncGroup => (0, 5),
        ApiKey::DescribeGroups => (0, 5),
        ApiKey::ListGroups => (0, 4),
        ApiKey::ApiVersions => (0, 3),
        ApiKey::CreateTopics => (2, 7),
        ApiKey::DeleteTopics => (1, 6),
        ApiKey::DeleteRecords => (0, 2),
        ApiKey::InitProducerId => (0, 5),
        // Later versions of AddPartitionsToTxn are only for requests between brokers.
        ApiKey::AddPartitionsToTxn => (0, 3),
        ApiKey::AddOffsetsToTxn => (0, 4),
        ApiKey::EndTxn => (0, 5),
        ApiKey::TxnOffsetCommit => (0, 5),
        ApiKey::ConsumerGroupHeartbeat => (0, 1),
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => (1, 2),
        ApiKey::ShareGroupHeartbeat | ApiKey::ShareGroupDescribe => (1, 1),
        ApiKey::ConsumerGroupDescribe | ApiKey::DescribeShareGroupOffsets | ApiKey::AlterShareGroupOffsets => (0, 0),
        ApiKey::StreamsGroupDescribe => (0, 0),
        ApiKey::DescribeLogDirs => (1, 4),
        ApiKey::OffsetForLeaderEpoch => (2, 4),
        ApiKey::DescribeConfigs => (1, 4),
        ApiKey::IncrementalAlterConfigs => (0, 1),
        ApiKey::CreatePartitions => (0, 3),
        ApiKey::DeleteGroups => (0, 2),
        ApiKey::OffsetDelete | ApiKey::DescribeCluster => (0, 0),
        ApiKey::ListTransactions | ApiKey::DescribeTransactions => (0, 0),
        // After version 0 of SaslHandshake, a failed login has no error code.
        ApiKey::SaslHandshake => (1, 1),
        ApiKey::SaslAuthenticate => (0, 2),
        ApiKey::DescribeAcls | ApiKey::CreateAcls | ApiKey::DeleteAcls => (1, 3),
        ApiKey::DescribeClientQuotas | ApiKey::AlterClientQuotas => (0, 1),
        ApiKey::DescribeUserScramCredentials | ApiKey::AlterUserScramCredentials => (0, 0),
        _ => return None,
    };
    Some(VersionRange { min, max })
}

/// The versions that a broker supports.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApiVersions {
    ranges: BTreeMap<i16, VersionRange>,
    /// The epoch of the cluster's finalized features, and the level of `transaction.version` in them.
    pub(crate) transaction_version: (i64, i16),
}

impl ApiVersions {
    pub(crate) fn read(response: &ApiVersionsResponse) -> Self {
        let row = |api: &kafka_protocol::messages::api_versions_response::ApiVersion| {
            (api.api_key, VersionRange { min: api.min_version, max: api.max_version })
        };
        let feature = response.finalized_features.iter().find(|feature| &*feature.name == "transaction.version");
        let level = feature.map_or(0, |feature| feature.max_version_level);
        Self {
            ranges: response.api_keys.iter().map(row).collect(),
            transaction_version: (response.finalized_features_epoch, level),
        }
    }

    /// Returns the newest version that both sides support, but at most `ceiling`.
    pub(crate) fn choose(&self, api: ApiKey, ceiling: i16) -> Option<i16> {
        let common = self.ranges.get(&(api as i16))?.intersect(&supported(api)?);
        let version = common.max.min(ceiling);
        (version >= common.min).then_some(version)
    }
}
