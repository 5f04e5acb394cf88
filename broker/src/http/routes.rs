//! The table of routes.

use actix_web::middleware::from_fn;
use actix_web::web::{self, JsonConfig, PathConfig, QueryConfig, ServiceConfig};

use super::error::ApiError;
use super::{
    brokers, console, explain, fallback, force, group_list, groups, guard, head, health, log_dirs, membership, metrics,
    openapi, partitions, status, topics,
};

/// The maximum size of a request body, in bytes.
const BODY_MAX: usize = 1 << 20;

/// Configures the routes, behind the check of the `Host` header.
pub(super) fn configure(config: &mut ServiceConfig) {
    let api = web::scope("/api/v1")
        .service(brokers::cluster)
        .service(brokers::list)
        .service(status::cluster_status)
        .configure(membership::routes)
        .service(topics::list)
        .service(topics::create)
        .service(topics::describe)
        .service(topics::alter)
        .service(topics::delete)
        .service(partitions::list)
        .service((explain::explain_topic, explain::explain_partition))
        .service(force::force)
        .service(group_list::list)
        .service(groups::describe)
        .service(log_dirs::list)
        .default_service(web::to(fallback::not_served));
    let all = web::scope("")
        .wrap(from_fn(head::as_get))
        .wrap(from_fn(guard::own_host))
        .app_data(JsonConfig::default().limit(BODY_MAX).error_handler(|error, _| ApiError::bad(&error).into()))
        .app_data(PathConfig::default().error_handler(|error, _| ApiError::bad(&error).into()))
        .app_data(QueryConfig::default().error_handler(|error, _| ApiError::bad(&error).into()))
        .service(health::live)
        .service(health::ready)
        .service(metrics::render)
        .service(openapi::document)
        .service(console::page)
        .service(console::script)
        .service(console::style)
        .service(api)
        .default_service(web::to(fallback::not_served));
    // A request target that is not a path, as in `OPTIONS *`, matches no scope and needs this fallback.
    config.service(all).default_service(web::to(fallback::not_served));
}
