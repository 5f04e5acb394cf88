//! Lists, creates and deletes ACLs.

use std::str::FromStr;

use actix_web::web::{Json, Query};
use actix_web::{HttpResponse, delete, get, post};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::core::admin::acls;
use millrace_services::error::{ErrorBody, ServiceError};
use millrace_types::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType, WILDCARD};
use millrace_types::{ErrorCode, UnknownName};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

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

    fn to_acl(&self) -> Result<Acl, ApiError> {
        Ok(Acl {
            principal: self.principal.clone(),
            operation: parse(&self.operation)?,
            resource_type: parse(&self.resource_type)?,
            resource_name: self.resource_name.clone(),
            pattern_type: self.pattern_type.as_deref().map_or(Ok(PatternType::Literal), parse)?,
            host: self.host.as_deref().unwrap_or(WILDCARD).to_owned(),
            permission: self.permission.as_deref().map_or(Ok(Permission::Allow), parse)?,
        })
    }
}

/// The ACLs to list. Each parameter must equal the field of an ACL, so `User:*` selects only the ACLs for all users.
#[derive(Debug, Deserialize, IntoParams)]
struct AclSelection {
    /// The user, as `User:alice`, or `Group:x`.
    principal: Option<String>,
    /// The operation, such as `READ`.
    operation: Option<String>,
    /// The kind of the resource, such as `TOPIC`.
    resource_type: Option<String>,
    /// The name of the resource, or the prefix.
    resource_name: Option<String>,
    /// `LITERAL` or `PREFIXED`.
    pattern_type: Option<String>,
    /// The client's IP address, a range, or `*`.
    host: Option<String>,
    /// `ALLOW` or `DENY`.
    permission: Option<String>,
}

impl AclSelection {
    /// Removes the ACLs that are not selected. An empty value, as from an unset variable of a script, selects none.
    fn apply(&self, acls: &mut Vec<Acl>) -> Result<(), ApiError> {
        let operation = self.operation.as_deref().map(parse).transpose()?;
        let resource_type = self.resource_type.as_deref().map(parse).transpose()?;
        let pattern_type = self.pattern_type.as_deref().map(parse).transpose()?;
        let permission = self.permission.as_deref().map(parse).transpose()?;
        acls.retain(|acl| {
            self.principal.as_ref().is_none_or(|wanted| *wanted == acl.principal)
                && self.resource_name.as_ref().is_none_or(|wanted| *wanted == acl.resource_name)
                && self.host.as_ref().is_none_or(|wanted| *wanted == acl.host)
                && operation.is_none_or(|wanted: Operation| wanted == acl.operation)
                && resource_type.is_none_or(|wanted: ResourceType| wanted == acl.resource_type)
                && pattern_type.is_none_or(|wanted: PatternType| wanted == acl.pattern_type)
                && permission.is_none_or(|wanted: Permission| wanted == acl.permission)
        });
        Ok(())
    }
}

fn parse<T: FromStr<Err = UnknownName>>(name: &str) -> Result<T, ApiError> {
    name.parse().map_err(|error| ApiError::bad(&error))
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

/// The ACLs that equal all given parameters.
#[utoipa::path(tag = "security", params(AclSelection),
    responses((status = 200, body = [AclRule]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/acls")]
async fn list(caller: Caller, selection: Query<AclSelection>) -> Result<Json<Vec<AclRule>>, ApiError> {
    let RequestKind::DescribeAcls(request) = acls::describe(&AclFilter::default()) else { unreachable!() };
    let response = caller.call(&request, 3).await?;
    ApiError::check(response.error_code, response.error_message.as_deref())?;
    let all = acls::described(ResponseKind::DescribeAcls(response));
    let mut all = all.map_err(|error| ServiceError::internal(error.to_string()))?;
    selection.apply(&mut all)?;
    Ok(Json(all.iter().map(AclRule::of).collect()))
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
    let RequestKind::CreateAcls(request) = acls::create(&[rule.to_acl()?]) else { unreachable!() };
    for result in caller.call(&request, 3).await?.results {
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
    let RequestKind::DeleteAcls(request) = acls::delete(&[AclFilter::from(rule.to_acl()?)]) else { unreachable!() };
    for result in caller.call(&request, 3).await?.filter_results {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        let missing = || ApiError::missing(ErrorCode::ResourceNotFound, "there is no such ACL".to_owned());
        let deleted = result.matching_acls.first().ok_or_else(missing)?;
        ApiError::check(deleted.error_code, deleted.error_message.as_deref())?;
    }
    Ok(HttpResponse::NoContent().finish())
}
