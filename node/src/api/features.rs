//! The features in the response of `ApiVersions` (KIP-584).
//!
//! The only feature is `metadata.version`, at a fixed level. In Kafka it versions the controller log, which Millrace
//! does not have, but tools use it to infer the Kafka release. Level 19 stands for Kafka 3.7, whose fetch protocol
//! (version 16) Millrace supports. Other features, such as `group.version` and `transaction.version`, are omitted
//! because Millrace does not serve the APIs that they enable.

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::protocol::StrBytes;

/// The first version of `ApiVersions` that has features.
const FEATURES_FROM: i16 = 3;
const METADATA_VERSION: &str = "metadata.version";
/// Kafka's level `3.7-IV4`.
const LEVEL: i16 = 19;
/// Epoch of the finalized features, which never change.
const EPOCH: i64 = 0;

/// Adds the features to a response of `version`.
pub(super) fn tell(response: ApiVersionsResponse, version: i16) -> ApiVersionsResponse {
    if version < FEATURES_FROM {
        return response;
    }
    let name = StrBytes::from_static_str(METADATA_VERSION);
    let supported =
        SupportedFeatureKey::default().with_name(name.clone()).with_min_version(LEVEL).with_max_version(LEVEL);
    let finalized =
        FinalizedFeatureKey::default().with_name(name).with_min_version_level(LEVEL).with_max_version_level(LEVEL);
    response
        .with_supported_features(vec![supported])
        .with_finalized_features_epoch(EPOCH)
        .with_finalized_features(vec![finalized])
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiVersionsRequest;

    use super::*;
    use crate::testing::admin::{Admin, text};

    #[test]
    fn features_are_listed_from_version_3_on() {
        let mut admin = Admin::new(&[]);
        for version in 0..=4 {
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
            let expected = if version >= 3 { vec![(METADATA_VERSION, LEVEL, LEVEL)] } else { Vec::new() };
            assert_eq!((supported, finalized), (expected.clone(), expected));
            assert_eq!(response.finalized_features_epoch, if version >= 3 { EPOCH } else { -1 });
        }
    }

    #[test]
    fn a_rejected_client_gets_no_features() {
        let response = Admin::new(&[]).request(3, &ApiVersionsRequest::default());
        assert_ne!(response.error_code, 0);
        assert!(response.supported_features.is_empty() && response.finalized_features_epoch == -1);
    }
}
