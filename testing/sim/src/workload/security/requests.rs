//! Builds the requests that change ACLs, passwords and quotas.

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_types::ScramMechanism;
use millrace_types::acl::Acl;
use millrace_types::quota::QuotaKey;

use crate::accounts::{GUEST, Password};

/// The version of CreateAcls and DeleteAcls.
pub(in crate::workload) const ACLS: i16 = 3;
/// The code of a filter that matches every operation or permission.
const ANY: i8 = 1;

/// The clients to which a quota applies: pairs of an entity type and a name, which is `None` for the default.
pub(super) type Entity = &'static [(&'static str, Option<&'static str>)];

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(in crate::workload) fn create_acls(acls: &[Acl]) -> CreateAclsRequest {
    let creation = |acl: &Acl| {
        AclCreation::default()
            .with_resource_type(acl.resource_type.code())
            .with_resource_name(text(&acl.resource_name))
            .with_resource_pattern_type(acl.pattern_type.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect())
}

/// Deletes all ACLs that have the pattern and the principal of one of `acls`.
pub(in crate::workload) fn delete_acls(acls: impl Iterator<Item = Acl>) -> DeleteAclsRequest {
    let filter = |acl: Acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.resource_type.code())
            .with_resource_name_filter(Some(text(&acl.resource_name)))
            .with_pattern_type_filter(acl.pattern_type.code())
            .with_principal_filter(Some(text(&acl.principal)))
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY)
    };
    DeleteAclsRequest::default().with_filters(acls.map(filter).collect())
}

/// Sets the guest's password, or deletes its credential if `password` is `None`.
pub(super) fn set_password(mechanism: ScramMechanism, password: Option<Password>) -> AlterUserScramCredentialsRequest {
    let request = AlterUserScramCredentialsRequest::default();
    let Some(password) = password else {
        let deletion = ScramCredentialDeletion::default().with_name(text(GUEST)).with_mechanism(mechanism.code());
        return request.with_deletions(vec![deletion]);
    };
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(GUEST))
        .with_mechanism(mechanism.code())
        .with_iterations(ScramMechanism::MIN_ITERATIONS.cast_signed())
        .with_salt(password.salt().into())
        .with_salted_password(Bytes::from_static(password.salted(mechanism).expose()));
    request.with_upsertions(vec![upsertion])
}

/// Sets quotas of `entity`. A rate of `None` removes its quota.
pub(super) fn quota_entry(entity: Entity, rates: &[(QuotaKey, Option<u32>)]) -> EntryData {
    let part = |(kind, name): &(&str, Option<&str>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    let op = |(key, rate): &(QuotaKey, Option<u32>)| {
        OpData::default().with_key(text(key.name())).with_value(rate.unwrap_or(0).into()).with_remove(rate.is_none())
    };
    EntryData::default().with_entity(entity.iter().map(part).collect()).with_ops(rates.iter().map(op).collect())
}
