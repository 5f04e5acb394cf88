//! The table of routes.

use actix_web::middleware::{DefaultHeaders, from_fn};
use actix_web::web::{self, JsonConfig, PathConfig, PayloadConfig, QueryConfig, ServiceConfig};

use super::error::ApiError;
use super::{
    brokers, console, explain, fallback, force, gate, group_list, groups, head, health, log_dirs, membership, metrics,
    openapi, partitions, security, session, status, topics,
};

/// The maximum size of a request body, in bytes.
const BODY_MAX: usize = 1 << 20;

/// The headers of every response that does not set them itself. They keep a browser from storing a response, from
/// running it as a page or a script, and from showing it inside a foreign page.
const HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// Configures the routes, behind the checks of [`gate`]. A new route also needs a row in `rights.rs`.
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
        .service((session::describe, session::begin, session::end))
        .configure(security::routes)
        .default_service(web::to(fallback::not_served));
    let all = web::scope("")
        .wrap(from_fn(gate::admit))
        .wrap(from_fn(head::as_get))
        .wrap(HEADERS.into_iter().fold(DefaultHeaders::new(), DefaultHeaders::add))
        .app_data(PayloadConfig::new(session::LOGIN_MAX))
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
