//! Builds the requests about ACLs, and reads their responses.

use kafka_protocol::messages as m;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};

use super::read::{check, unexpected};
use crate::error::{ClientError, Result};
use crate::model::admin::Outcomes;
use crate::wire::text;

/// The code with which a filter accepts every resource type, operation or permission.
const ANY: i8 = 1;

pub fn create(acls: &[Acl]) -> RequestKind {
    let row = |acl: &Acl| {
        m::create_acls_request::AclCreation::default()
            .with_resource_type(acl.resource_type.code())
            .with_resource_name(text(&acl.resource_name))
            .with_resource_pattern_type(acl.pattern_type.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    RequestKind::CreateAcls(m::CreateAclsRequest::default().with_creations(acls.iter().map(row).collect()))
}

pub fn created(acls: &[Acl], response: ResponseKind) -> Result<Outcomes<Acl, ()>> {
    const API: &str = "CreateAcls";
    let ResponseKind::CreateAcls(response) = response else { return unexpected(API) };
    if response.results.len() != acls.len() {
        return Err(ClientError::protocol(API, "the number of results is not the number of ACLs"));
    }
    let results = response.results.iter().map(|row| check(API, row.error_code, row.error_message.as_deref()));
    Ok(acls.iter().cloned().zip(results).collect())
}

/// DescribeAcls and DeleteAcls have the same fields for a filter, in different types.
macro_rules! filter {
    ($type:ty, $filter:expr) => {
        <$type>::default()
            .with_resource_type_filter($filter.resource_type.map_or(ANY, ResourceType::code))
            .with_resource_name_filter($filter.resource_name.as_deref().map(text))
            .with_pattern_type_filter($filter.pattern.code())
            .with_principal_filter($filter.principal.as_deref().map(text))
            .with_host_filter($filter.host.as_deref().map(text))
            .with_operation($filter.operation.map_or(ANY, Operation::code))
            .with_permission_type($filter.permission.map_or(ANY, Permission::code))
    };
}

pub fn describe(filter: &AclFilter) -> RequestKind {
    RequestKind::DescribeAcls(filter!(m::DescribeAclsRequest, filter))
}

pub fn described(response: ResponseKind) -> Result<Vec<Acl>> {
    const API: &str = "DescribeAcls";
    let ResponseKind::DescribeAcls(response) = response else { return unexpected(API) };
    check(API, response.error_code, response.error_message.as_deref())?;
    let mut acls = Vec::new();
    for resource in &response.resources {
        for row in &resource.acls {
            let codes = [resource.resource_type, resource.pattern_type, row.operation, row.permission_type];
            acls.push(acl(API, codes, [&resource.resource_name, &row.principal, &row.host])?);
        }
    }
    acls.sort();
    Ok(acls)
}

pub fn delete(filters: &[AclFilter]) -> RequestKind {
    let rows = filters.iter().map(|filter| filter!(m::delete_acls_request::DeleteAclsFilter, filter));
    RequestKind::DeleteAcls(m::DeleteAclsRequest::default().with_filters(rows.collect()))
}

pub fn deleted(filters: &[AclFilter], response: ResponseKind) -> Result<Outcomes<AclFilter, Vec<Acl>>> {
    const API: &str = "DeleteAcls";
    let ResponseKind::DeleteAcls(response) = response else { return unexpected(API) };
    if response.filter_results.len() != filters.len() {
        return Err(ClientError::protocol(API, "the number of results is not the number of filters"));
    }
    let one = |row: &m::delete_acls_response::DeleteAclsMatchingAcl| {
        check(API, row.error_code, row.error_message.as_deref())?;
        let codes = [row.resource_type, row.pattern_type, row.operation, row.permission_type];
        acl(API, codes, [&row.resource_name, &row.principal, &row.host])
    };
    let results = response.filter_results.iter().map(|result| {
        check(API, result.error_code, result.error_message.as_deref())?;
        result.matching_acls.iter().map(one).collect()
    });
    Ok(filters.iter().cloned().zip(results).collect())
}

/// Builds an ACL from the fields of a response. An unknown code is an error, because a list that silently lacks an ACL
/// would mislead an administrator.
fn acl(api: &'static str, codes: [i8; 4], [name, principal, host]: [&str; 3]) -> Result<Acl> {
    let [resource_type, pattern_type, operation, permission] = codes;
    let known = || {
        Some(Acl {
            resource_type: ResourceType::from_code(resource_type)?,
            resource_name: name.to_owned(),
            pattern_type: PatternType::from_code(pattern_type)?,
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: Operation::from_code(operation)?,
            permission: Permission::from_code(permission)?,
        })
    };
    known().ok_or_else(|| ClientError::protocol(api, format!("an ACL of {principal} has an unknown code: {codes:?}")))
}
