//! Lists, creates and deletes ACLs.

use std::str::FromStr;

use actix_web::web::{Json, Query};
use actix_web::{HttpResponse, delete, get, post};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use millrace_services::error::ErrorBody;
use millrace_types::acl::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};
use millrace_types::{ErrorCode, UnknownName};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::text;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// The code that matches every value of a field in Kafka's ACL filters.
const ANY: i8 = 1;

/// An ACL. The names of kinds and operations are Kafka's, in any letter case.
#[derive(Debug, Serialize, Deserialize, ToSchema, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AclRule {
    /// The user, as `User:alice`, `User:*` for all, or `Group:x` for the tokens with that group.
    principal: String,
    /// The operation, such as `READ`.
    operation: String,
    /// `TOPIC`, `GROUP`, `TRANSACTIONAL_ID` or `CLUSTER`.
    resource_type: String,
    /// The name of the resource, a prefix of names, or `*`. The cluster's name is `kafka-cluster`.
    resource_name: String,
    /// `LITERAL`, which is the default, or `PREFIXED`.
    pattern_type: Option<String>,
    /// The client's IP address, a range as `10.0.0.0/8`, or `*`, which is the default.
    host: Option<String>,
    /// `ALLOW`, which is the default, or `DENY`.
    permission: Option<String>,
}

/// A stored ACL that has no effect, or probably not the intended one.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AclWarning {
    /// The ACL.
    acl: AclRule,
    /// The reason.
    warning: String,
}

/// The most warnings in a response.
const MAX_WARNINGS: usize = 1_000;

impl AclRule {
    fn of(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            operation: acl.operation.to_string(),
            resource_type: acl.resource_type.to_string(),
            resource_name: acl.resource_name.clone(),
            pattern_type: Some(acl.pattern_type.to_string()),
            host: Some(acl.host.clone()),
            permission: Some(acl.permission.to_string()),
        }
    }

    fn encode(&self) -> Result<AclCreation, ApiError> {
        fn parse<T: FromStr<Err = UnknownName>>(name: &str) -> Result<T, ApiError> {
            name.parse().map_err(|error| ApiError::bad(&error))
        }
        Ok(AclCreation::default()
            .with_principal(text(&self.principal))
            .with_operation(parse::<Operation>(&self.operation)?.code())
            .with_resource_type(parse::<ResourceType>(&self.resource_type)?.code())
            .with_resource_name(text(&self.resource_name))
            .with_resource_pattern_type(self.pattern_type.as_deref().map_or(Ok(PatternType::Literal), parse)?.code())
            .with_host(text(self.host.as_deref().unwrap_or(WILDCARD)))
            .with_permission_type(self.permission.as_deref().map_or(Ok(Permission::Allow), parse)?.code()))
    }
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list, RouteAccess::Cluster(Operation::Describe)),
        Route::new(warnings, RouteAccess::Cluster(Operation::Describe)).for_commands(),
        Route::new(create, RouteAccess::Cluster(Operation::Alter)),
        Route::new(delete, RouteAccess::Cluster(Operation::Alter)),
    ]
}

/// All ACLs.
#[utoipa::path(tag = "security",
    responses((status = 200, body = [AclRule]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/acls")]
async fn list(caller: Caller) -> Result<Json<Vec<AclRule>>, ApiError> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = caller.call(&request, 3).await?;
    ApiError::check(response.error_code, response.error_message.as_deref())?;
    let all = response.resources.iter().flat_map(|resource| resource.acls.iter().map(move |acl| (resource, acl)));
    let rules = all.filter_map(|(resource, acl)| {
        Some(AclRule {
            principal: acl.principal.to_string(),
            operation: Operation::from_code(acl.operation)?.to_string(),
            resource_type: ResourceType::from_code(resource.resource_type)?.to_string(),
            resource_name: resource.resource_name.to_string(),
            pattern_type: Some(PatternType::from_code(resource.pattern_type)?.to_string()),
            host: Some(acl.host.to_string()),
            permission: Some(Permission::from_code(acl.permission_type)?.to_string()),
        })
    });
    Ok(Json(rules.collect()))
}

/// The first 1,000 ACLs that have no effect, or probably not the intended one.
#[utoipa::path(tag = "security",
    responses((status = 200, body = [AclWarning]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/acls/warnings")]
async fn warnings(caller: Caller) -> Json<Vec<AclWarning>> {
    let image = caller.node.directory.image();
    let warned = |acl: &Acl| image.acl_warning(acl).map(|warning| AclWarning { acl: AclRule::of(acl), warning });
    Json(image.security().acls().iter().filter_map(warned).take(MAX_WARNINGS).collect())
}

/// Creates an ACL, unless it exists. The status is 200 if there is a warning.
#[utoipa::path(tag = "security", request_body = AclRule,
    responses((status = 204), (status = 200, body = AclWarning), (status = "default", body = ErrorBody)))]
#[post("/api/v1/acls")]
async fn create(caller: Caller, rule: Body<AclRule>) -> Result<HttpResponse, ApiError> {
    for result in caller.call(&CreateAclsRequest::default().with_creations(vec![rule.encode()?]), 3).await?.results {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        if let Some(warning) = result.error_message.filter(|message| !message.is_empty()) {
            return Ok(HttpResponse::Ok().json(AclWarning { acl: rule.into_inner(), warning: warning.to_string() }));
        }
    }
    Ok(HttpResponse::NoContent().finish())
}

/// Deletes exactly the ACL that the query describes. A field that is left out has its default, and is no wildcard.
#[utoipa::path(tag = "security", params(AclRule),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/acls")]
async fn delete(caller: Caller, rule: Query<AclRule>) -> Result<HttpResponse, ApiError> {
    let acl = rule.encode()?;
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(acl.resource_type)
        .with_resource_name_filter(Some(acl.resource_name))
        .with_pattern_type_filter(acl.resource_pattern_type)
        .with_principal_filter(Some(acl.principal))
        .with_host_filter(Some(acl.host))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type);
    for result in caller.call(&DeleteAclsRequest::default().with_filters(vec![filter]), 3).await?.filter_results {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        let missing = || ApiError::missing(ErrorCode::ResourceNotFound, "there is no such ACL".to_owned());
        let deleted = result.matching_acls.first().ok_or_else(missing)?;
        ApiError::check(deleted.error_code, deleted.error_message.as_deref())?;
    }
    Ok(HttpResponse::NoContent().finish())
}
