//! Lists and changes client quotas.

use std::collections::BTreeMap;

use actix_web::web::Json;
use actix_web::{HttpResponse, get, patch};
use kafka_protocol::messages::AlterClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use millrace_host::text;
use millrace_services::error::ErrorBody;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::quota::{EntityName, QuotaEntity};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// The quotas of some clients.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Quotas {
    /// The clients, by `user`, `client-id`, both, or `ip`. `null` stands for each name without a quota of its own.
    #[serde(deserialize_with = "millrace_services::input::map")]
    entity: BTreeMap<String, Option<String>>,
    /// The limits on each broker, by names such as `producer_byte_rate`. In a change, `null` removes a limit.
    #[serde(deserialize_with = "millrace_services::input::map")]
    quotas: BTreeMap<String, Option<f64>>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list, RouteAccess::Login).for_commands(),
        Route::new(alter, RouteAccess::Cluster(Operation::AlterConfigs)),
    ]
}

/// All quotas, or without DESCRIBE_CONFIGS on the cluster only the user's own and the defaults.
#[utoipa::path(tag = "security",
    responses((status = 200, body = [Quotas]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/quotas")]
async fn list(caller: Caller) -> Json<Vec<Quotas>> {
    let image = caller.node.directory.image();
    let requester = &caller.requester;
    let sees_all = caller.may(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER);
    let is_own = |entity: &QuotaEntity| match (&entity.user, &entity.client_id, &entity.ip) {
        (Some(EntityName::Named(user)), ..) => user == requester.principal.name(),
        (_, Some(EntityName::Named(_)), _) => false,
        (.., Some(EntityName::Named(ip))) => **ip == *requester.host,
        _ => true,
    };
    let all = image.security().quotas().filter(|quota| sees_all || is_own(&quota.entity)).map(|quota| {
        let QuotaEntity { user, client_id, ip } = quota.entity.clone();
        let parts = [("user", user), ("client-id", client_id), ("ip", ip)].into_iter();
        let entity = parts.filter_map(|(kind, part)| match part? {
            EntityName::Named(name) => Some((kind.to_owned(), Some(name))),
            EntityName::Default => Some((kind.to_owned(), None)),
        });
        let quotas = quota.rates.iter().map(|(key, rate)| (key.to_string(), Some(rate.0)));
        Quotas { entity: entity.collect(), quotas: quotas.collect() }
    });
    Json(all.collect())
}

/// Sets and removes quotas of some clients. Quotas that the request does not name stay.
#[utoipa::path(tag = "security", request_body = Quotas,
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[patch("/api/v1/quotas")]
async fn alter(caller: Caller, change: Body<Quotas>) -> Result<HttpResponse, ApiError> {
    let parts = change.entity.iter().map(|(kind, name)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text))
    });
    let steps = change.quotas.iter().map(|(key, limit)| {
        OpData::default().with_key(text(key)).with_value(limit.unwrap_or_default()).with_remove(limit.is_none())
    });
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(steps.collect());
    for result in caller.call(&AlterClientQuotasRequest::default().with_entries(vec![entry]), 1).await?.entries {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(HttpResponse::NoContent().finish())
}
