//! `DescribeAcls`, `CreateAcls` and `DeleteAcls` (keys 29 to 31): answer `SECURITY_DISABLED`, as Kafka does without an
//! authorizer.
//!
//! Millrace has no access control lists. Tools such as `MirrorMaker` 2 expect this answer from such a cluster, and
//! report an error if the keys are not advertised.

use bytes::Bytes;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use millrace_types::ErrorCode;

use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DescribeAcls`.
pub(super) const DESCRIBE: Api = Api { key: ApiKey::DescribeAcls, min: 1, advertised_min: 1, max: 3, handle: describe };

/// The API `CreateAcls`.
pub(super) const CREATE: Api = Api { key: ApiKey::CreateAcls, min: 1, advertised_min: 1, max: 3, handle: create };

/// The API `DeleteAcls`.
pub(super) const DELETE: Api = Api { key: ApiKey::DeleteAcls, min: 1, advertised_min: 1, max: 3, handle: delete };

const DISABLED: i16 = ErrorCode::SecurityDisabled.code();
const MESSAGE: &str = "Millrace has no authorizer: every client may do everything.";

fn describe(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    wire::decode::<DescribeAclsRequest>(body, cx.version)?;
    let response = DescribeAclsResponse::default().with_error_code(DISABLED);
    let response = response.with_error_message(Some(StrBytes::from_static_str(MESSAGE)));
    wire::encode_body(&response, cx.version).map(Step::Reply)
}

fn create(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: CreateAclsRequest = wire::decode(body, cx.version)?;
    let result = AclCreationResult::default().with_error_code(DISABLED);
    let result = result.with_error_message(Some(StrBytes::from_static_str(MESSAGE)));
    let response = CreateAclsResponse::default().with_results(vec![result; request.creations.len()]);
    wire::encode_body(&response, cx.version).map(Step::Reply)
}

fn delete(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DeleteAclsRequest = wire::decode(body, cx.version)?;
    let result = DeleteAclsFilterResult::default().with_error_code(DISABLED);
    let result = result.with_error_message(Some(StrBytes::from_static_str(MESSAGE)));
    let response = DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()]);
    wire::encode_body(&response, cx.version).map(Step::Reply)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::create_acls_request::AclCreation;
    use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;

    use super::*;
    use crate::testing::admin::Admin;

    #[test]
    fn each_acl_and_each_filter_is_answered_with_security_disabled() {
        let mut admin = Admin::new(&[]);
        let refused = (54, Some(StrBytes::from_static_str(MESSAGE)));
        for version in 1..=3 {
            let described = admin.request(version, &DescribeAclsRequest::default());
            assert_eq!((described.error_code, described.error_message), refused);
            let request = CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]);
            let created = admin.request(version, &request).results.into_iter();
            assert!(created.map(|one| (one.error_code, one.error_message)).eq(vec![refused.clone(); 2]));
            let request = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default(); 3]);
            let deleted = admin.request(version, &request).filter_results.into_iter();
            assert!(deleted.map(|one| (one.error_code, one.error_message)).eq(vec![refused.clone(); 3]));
        }
    }
}
