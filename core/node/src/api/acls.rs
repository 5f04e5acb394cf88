//! `DescribeAcls`, `CreateAcls` and `DeleteAcls` (keys 29 to 31).
//!
//! Without an authorizer, all three answer `SECURITY_DISABLED`, as Kafka does. Tools such as `MirrorMaker` 2 expect
//! this answer from such a cluster, and report an error if the keys are not advertised.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::acl_flaws::why_unmatchable;
use millrace_metadata::security::{Acls, SecurityCommand, SecurityResult, canonical_host};
use millrace_metadata::{CommandResult, ItemError, Outcome};
use millrace_types::ErrorCode;
use millrace_types::acl::{Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType};

use super::answer::Source;
use super::metadata_call::error_of;
use super::security_call::{self, Items, code_and_message, invalid, text};
use super::{Api, Context, Step};
use crate::audit::Decision;
use crate::wire::{self, WireError};

/// The API `DescribeAcls`.
pub(super) const DESCRIBE: Api = Api { key: ApiKey::DescribeAcls, min: 1, advertised_min: 1, max: 3, handle: describe };

/// The API `CreateAcls`.
pub(super) const CREATE: Api = Api { key: ApiKey::CreateAcls, min: 1, advertised_min: 1, max: 3, handle: create };

/// The API `DeleteAcls`.
pub(super) const DELETE: Api = Api { key: ApiKey::DeleteAcls, min: 1, advertised_min: 1, max: 3, handle: delete };

/// The code with which a filter selects every resource type, operation or permission.
const ANY: i8 = 1;

fn admit(cx: &mut Context<'_>, operation: Operation, items: usize) -> Outcome<()> {
    if !cx.authorizer().is_enabled() && cx.connection.injected.is_none() {
        let text = "ACLs are off on this broker: set authorizer.class.name=standard and restart it.";
        return Err(ItemError::new(ErrorCode::SecurityDisabled, text));
    }
    security_call::admit(cx, operation, items)
}

fn describe(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeAclsRequest = wire::decode(body.clone(), cx.version)?;
    let asked = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let filter = admit(cx, Operation::Describe, 1).and_then(|()| read_filter(&asked));
    let (code, message) = code_and_message(&filter);
    let response = DescribeAclsResponse::default().with_error_code(code).with_error_message(message);
    let Ok(filter) = filter else { return cx.reply(&response) };
    let size = cx.directory.image().security().acls().count();
    let make =
        move |cx: &Context<'_>| response.with_resources(resources(cx.directory.image().security().acls(), &filter));
    cx.answer(ApiKey::DescribeAcls, size, Source::Directory, || body, make)
}

/// Returns the ACLs that `filter` selects, grouped by their resource pattern.
fn resources(acls: &Acls, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    fn pattern(acl: &Acl) -> (ResourceType, &str, PatternType) {
        (acl.resource_type, &acl.resource_name, acl.pattern_type)
    }
    let description = |acl: &&Acl| {
        AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    let resource = |group: &[&Acl]| {
        let (resource_type, name, pattern_type) = pattern(group.first()?);
        let resource = DescribeAclsResource::default()
            .with_resource_type(resource_type.code())
            .with_resource_name(text(name))
            .with_pattern_type(pattern_type.code());
        Some(resource.with_acls(group.iter().map(description).collect()))
    };
    let mut selected: Vec<&Acl> = acls.matching(filter).collect();
    selected.sort();
    selected.chunk_by(|one, next| pattern(one) == pattern(next)).filter_map(resource).collect()
}

fn create(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: CreateAclsRequest = wire::decode(body, cx.version)?;
    let admitted = admit(cx, Operation::Alter, request.creations.len());
    let image = cx.image();
    let checked = |creation| check_denial(image.security().acls(), read_acl(creation)?);
    let acls = request.creations.iter().map(|creation| admitted.clone().and_then(|()| checked(creation)));
    let acls: Vec<Outcome<Acl>> = acls.collect();
    let warn = |acl: &Acl| {
        let reason = image.acl_warning(acl)?;
        tracing::warn!(acl = in_words(acl), reason, "a client creates a doubtful ACL");
        Some(StrBytes::from_string(reason))
    };
    let warnings: Vec<Option<StrBytes>> = acls.iter().map(|acl| warn(acl.as_ref().ok()?)).collect();
    let changes = |acl: &Acl| vec![format!("created the ACL {}", in_words(acl))];
    security_call::alter(cx, acls.into_iter(), SecurityCommand::CreateAcls, changes, |outcomes| {
        // The protocol has no field for a warning, so it is the message of a success.
        let results = outcomes.iter().map(code_and_message).zip(warnings).map(|((code, message), warning)| {
            AclCreationResult::default().with_error_code(code).with_error_message(message.or(warning))
        });
        CreateAclsResponse::default().with_results(results.collect())
    })
}

fn delete(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DeleteAclsRequest = wire::decode(body, cx.version)?;
    let admitted = admit(cx, Operation::Alter, request.filters.len());
    let filters = request.filters.iter().map(|filter| admitted.clone().and_then(|()| read_filter(filter)));
    let (items, filters) = Items::split(filters);
    let command = (!filters.is_empty()).then_some(SecurityCommand::DeleteAcls(filters));
    security_call::submit(cx, command, move |cx, result| {
        let outcomes = items.merge(match result {
            CommandResult::Security(SecurityResult::DeletedAcls(outcomes)) => Ok(outcomes),
            other => Err(error_of(other)),
        });
        if outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|error| error.code == ErrorCode::RequestTimedOut))
        {
            cx.audit(Decision::Changed { change: "may have deleted ACLs".to_owned() });
        }
        let deleted: BTreeSet<&Acl> = outcomes.iter().flatten().flatten().collect();
        for acl in deleted {
            cx.audit(Decision::Changed { change: format!("deleted the ACL {}", in_words(acl)) });
        }
        cx.reply(&DeleteAclsResponse::default().with_filter_results(outcomes.iter().map(filter_result).collect()))
    })
}

fn filter_result(outcome: &Outcome<Vec<Acl>>) -> DeleteAclsFilterResult {
    let matching = |acl: &Acl| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(acl.resource_type.code())
            .with_resource_name(text(&acl.resource_name))
            .with_pattern_type(acl.pattern_type.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    let (code, message) = code_and_message(outcome);
    let result = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message);
    result.with_matching_acls(outcome.iter().flatten().map(matching).collect())
}

fn read_acl(creation: &AclCreation) -> Outcome<Acl> {
    Ok(Acl {
        resource_type: read("resourceType", creation.resource_type, ResourceType::from_code)?,
        resource_name: creation.resource_name.to_string(),
        pattern_type: read("patternType", creation.resource_pattern_type, PatternType::from_code)?,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: read("operation", creation.operation, Operation::from_code)?,
        permission: read("permissionType", creation.permission_type, Permission::from_code)?,
    })
}

/// Refuses a new DENY that would deny nothing. One that is stored already passes.
fn check_denial(known: &Acls, acl: Acl) -> Outcome<Acl> {
    match why_unmatchable(&acl) {
        Some(why) if acl.permission == Permission::Deny && !known.contains(&acl) => {
            Err(invalid(format!("The DENY would have no effect: {why}")))
        }
        _ => Ok(acl),
    }
}

fn read_filter(filter: &DeleteAclsFilter) -> Outcome<AclFilter> {
    Ok(AclFilter {
        resource_type: read_or_any("resourceType", filter.resource_type_filter, ResourceType::from_code)?,
        resource_name: filter.resource_name_filter.as_ref().map(StrBytes::to_string),
        pattern: read("patternType", filter.pattern_type_filter, PatternFilter::from_code)?,
        principal: filter.principal_filter.as_ref().map(StrBytes::to_string),
        host: filter.host_filter.as_ref().map(|host| canonical_host(host).into_owned()),
        operation: read_or_any("operation", filter.operation, Operation::from_code)?,
        permission: read_or_any("permissionType", filter.permission_type, Permission::from_code)?,
    })
}

fn read<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Outcome<T> {
    from_code(code).ok_or_else(|| invalid(format!("Invalid {field} {code}")))
}

/// Reads a field of a filter. An unknown code is an error, because taking it for ANY would delete too much.
fn read_or_any<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Outcome<Option<T>> {
    (code != ANY).then(|| read(field, code, from_code)).transpose()
}

/// Describes an ACL for the audit log.
fn in_words(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!(
        "{permission} {operation} for {principal:?} from {host:?} on {pattern_type} {resource_type} {resource_name:?}"
    )
}
