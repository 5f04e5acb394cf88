//! The features in the response of `ApiVersions` (KIP-584).
//!
//! `metadata.version` has a fixed level. In Kafka it versions the controller log, which Millrace does not have, but
//! tools use it to infer the Kafka release. Level 19 stands for Kafka 3.7, whose fetch protocol (version 16) Millrace
//! supports.
//!
//! The other features are off until the cluster's upgrade is finalized, because only then does every broker serve them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::Image;
use millrace_metadata::membership::Feature;

/// The first version of `ApiVersions` that has features.
const FEATURES_FROM: i16 = 3;
/// The first version whose clients accept a supported level of 0 (KAFKA-17011).
const LEVEL_ZERO_FROM: i16 = 4;

/// The name and the level of the feature that is always on. The level is Kafka's `3.7-IV4`.
const METADATA_VERSION: (&str, i16) = ("metadata.version", 19);

/// The names and levels of Kafka's features that a finalized upgrade turns on. A name's last row has its highest level.
///
/// `group.version` 1 stands for groups with the consumer protocol (KIP-848), and `share.version` 2 for share groups
/// (KIP-932) with dead letters (KIP-1191). With `transaction.version` 2, clients use the new flow of transactions (KIP-890).
/// `streams.version` 1 stands for streams groups (KIP-1071).
const AFTER_UPGRADE: &[(&str, i16, Feature)] = &[
    ("group.version", 1, Feature::ConsumerProtocol),
    ("share.version", 1, Feature::ShareGroups),
    ("share.version", 2, Feature::Queues),
    ("streams.version", 1, Feature::StreamsGroups),
    ("transaction.version", 2, Feature::Transactions),
];

/// Adds the features to a response of `version`.
pub(super) fn tell(response: ApiVersionsResponse, version: i16, image: &Image) -> ApiVersionsResponse {
    if version < FEATURES_FROM {
        return response;
    }
    let supported = |(name, level): (&'static str, i16), lowest| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version(lowest)
            .with_max_version(level)
    };
    let finalized = |(name, level): (&'static str, i16)| {
        let feature = FinalizedFeatureKey::default().with_name(StrBytes::from_static_str(name));
        feature.with_min_version_level(level).with_max_version_level(level)
    };
    let lowest = i16::from(version < LEVEL_ZERO_FROM);
    let mut highest = BTreeMap::new();
    let mut enabled = BTreeMap::new();
    let mut finalizations = BTreeSet::new();
    for &(name, level, feature) in AFTER_UPGRADE {
        highest.insert(name, level);
        if image.membership().supports(feature) {
            enabled.insert(name, level);
            finalizations.insert(feature.level());
        }
    }
    let optional = highest.into_iter().map(|feature| supported(feature, lowest));
    response
        .with_supported_features(once(supported(METADATA_VERSION, METADATA_VERSION.1)).chain(optional).collect())
        // A running client takes finalized features only if their epoch is higher than the one that it knows. So
        // the epoch counts the feature levels that have changed them.
        .with_finalized_features_epoch(i64::try_from(finalizations.len()).unwrap_or(i64::MAX))
        .with_finalized_features(once(METADATA_VERSION).chain(enabled).map(finalized).collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiVersionsRequest;
    use millrace_metadata::membership::MembershipChange;
    use millrace_metadata::{Change, Entry};

    use crate::testing::admin::{Admin, text};

    #[test]
    fn features_are_listed_from_version_3_on() {
        let mut admin = Admin::new(&[]);
        for version in 0..=5 {
            let mut request = ApiVersionsRequest::default();
            if version >= 3 {
                request = request.with_client_software_name(text("c")).with_client_software_version(text("1"));
            }
            let response = admin.request(version, &request);
            assert_eq!(response.error_code, 0);
            let supported: Vec<_> = response
                .supported_features
                .iter()
                .map(|feature| (feature.name.as_str(), feature.min_version, feature.max_version))
                .collect();
            let finalized: Vec<_> = response
                .finalized_features
                .iter()
                .map(|feature| (feature.name.as_str(), feature.min_version_level, feature.max_version_level))
                .collect();
            if version < 3 {
                assert_eq!((supported, finalized, response.finalized_features_epoch), (vec![], vec![], -1));
                continue;
            }
            assert!(supported.contains(&("metadata.version", 19, 19)));
            assert!(supported.contains(&("transaction.version", i16::from(version == 3), 2)));
            assert_eq!((finalized, response.finalized_features_epoch), (vec![("metadata.version", 19, 19)], 0));
        }
    }

    #[test]
    fn the_finalized_features_and_their_epoch_follow_the_feature_level() {
        let mut admin = Admin::new(&[]);
        let request =
            ApiVersionsRequest::default().with_client_software_name(text("c")).with_client_software_version(text("1"));
        for (level, share, epoch) in [(1, 1, 1), (2, 1, 1), (3, 2, 2)] {
            admin.apply(&Entry::new(vec![Change::Membership(MembershipChange::SetFeature(level))]));
            let response = admin.request(4, &request);
            let finalized: Vec<_> =
                response.finalized_features.iter().map(|one| (one.name.as_str(), one.max_version_level)).collect();
            let expected =
                [("metadata.version", 19), ("group.version", 1), ("share.version", share), ("transaction.version", 2)];
            assert_eq!((&finalized[..], response.finalized_features_epoch), (&expected[..], epoch), "level {level}");
        }
    }

    #[test]
    fn streams_groups_are_finalized_with_their_level() {
        let mut admin = Admin::new(&[]);
        let request =
            ApiVersionsRequest::default().with_client_software_name(text("c")).with_client_software_version(text("1"));
        for (level, is_finalized) in [(4, false), (5, true)] {
            admin.apply(&Entry::new(vec![Change::Membership(MembershipChange::SetFeature(level))]));
            let features = admin.request(4, &request).finalized_features;
            assert_eq!(features.iter().any(|one| one.name.as_str() == "streams.version"), is_finalized);
        }
    }

    #[test]
    fn a_rejected_client_gets_no_features() {
        let response = Admin::new(&[]).request(3, &ApiVersionsRequest::default());
        assert_ne!(response.error_code, 0);
        assert!(response.supported_features.is_empty() && response.finalized_features_epoch == -1);
    }
}
