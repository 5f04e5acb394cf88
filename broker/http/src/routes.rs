//! The table of routes.
//!
//! The figures of a broker that does not answer within 2 s are `null`. A few answers describe only the broker that you
//! ask: the routes `/metrics`, `/health` and `/api/v1/log-dirs`, a partition's fields `replica` and `damaged`, and a
//! broker's field `reachable`.
//!
//! A client may pipeline 32 requests. A TLS handshake may take 5 s. A body must bring 64 KiB or its end every 10 s.

use actix_web::middleware::{DefaultHeaders, from_fn};
use actix_web::web::{self, Data, PathConfig, PayloadConfig, QueryConfig, ServiceConfig};
use serde_json::Value;

use super::app::Routes;
use super::dialect::{self, Dialects};
use super::error::ApiError;
use super::openapi::{self, Describe};
use super::parameters::{self, Declarations};
use super::route::{Route, RouteAccess, Rules};
use super::site::{Hosts, SitePolicy};
use super::{fallback, gate, head, session};

/// The headers of every response that does not set them itself. They keep a browser from storing a response, from
/// running it as a page or a script, and from showing it inside a foreign page.
pub(super) const HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// Returns the routes of the log and of `apps`.
#[must_use]
pub fn all(apps: &[&'static dyn Routes]) -> Vec<Route> {
    let modules = [
        crate::brokers::routes(),
        crate::console::routes(),
        crate::emergency::routes(),
        crate::explain::routes(),
        crate::force::routes(),
        crate::force_metadata::routes(),
        crate::groups::routes(),
        crate::health::routes(),
        crate::history::routes(),
        crate::log_dirs::routes(),
        crate::membership::routes(),
        crate::metrics::routes(),
        crate::openapi::routes(),
        crate::partitions::routes(),
        crate::records::routes(),
        crate::security::acls::routes(),
        crate::security::quotas::routes(),
        crate::security::users::routes(),
        crate::session::routes(),
        crate::status::routes(),
        crate::topic_change::routes(),
        crate::topic_list::routes(),
        crate::topics::routes(),
        crate::verdict::routes(),
    ];
    apps.iter().map(|app| app.routes()).chain(modules).flatten().collect()
}

/// Returns all routes as a Markdown table, ordered by path.
#[must_use]
pub fn table(apps: &[&'static dyn Routes]) -> String {
    let mut routes = all(apps);
    routes.sort_by(|a, b| a.rule.path.cmp(&b.rule.path));
    let mut text = String::from("| method and path | result | success | needs |\n| --- | --- | --- | --- |\n");
    for Route { rule, describe, .. } in routes {
        let operation = describe().operation;
        let summary = operation.summary.unwrap_or_default().replace('\n', " ");
        let codes = operation.responses.responses.into_keys().filter(|code| code.starts_with('2'));
        let needs = match rule.need {
            RouteAccess::Nothing => "nothing".to_owned(),
            RouteAccess::Login => "login".to_owned(),
            RouteAccess::Cluster(operation) => format!("{operation} on the cluster"),
            RouteAccess::Topic(operation) => format!("{operation} on the topic"),
        };
        let codes = codes.collect::<Vec<_>>().join(", ");
        text += &format!("| `{} {}` | {summary} | {codes} | {needs} |\n", rule.method, rule.path);
    }
    text
}

/// Returns the OpenAPI document.
#[must_use]
pub fn document(apps: &[&'static dyn Routes]) -> Value {
    openapi::describe(all(apps), &patches(apps))
}

/// Returns the patches of the OpenAPI document.
#[must_use]
pub fn patches(apps: &[&'static dyn Routes]) -> Vec<&'static str> {
    openapi::PATCHES.into_iter().chain(apps.iter().filter_map(|app| app.openapi_patch())).collect()
}

/// Configures all routes.
pub(super) fn configure(config: &mut ServiceConfig, apps: &[&'static dyn Routes]) {
    behind_gate(config, all(apps), apps);
}

/// Configures `routes`, behind the dialects of `apps` and the checks of [`gate`] and [`parameters`].
pub(super) fn behind_gate(config: &mut ServiceConfig, routes: Vec<Route>, apps: &[&'static dyn Routes]) {
    let mut rules = Vec::new();
    let mut handlers = Vec::new();
    let mut declarations = Declarations::default();
    for route in routes {
        declarations.add(&route.rule, route.describe);
        rules.push(route.rule);
        handlers.push(route.register);
    }
    config.app_data(declarations);
    config.app_data(Data::new(Rules(rules)));
    config.app_data(Dialects(apps.iter().copied().filter_map(Routes::dialect).collect()));
    let apps = apps.to_vec();
    config.app_data(Data::new(Describe(Box::new(move || document(&apps)))));
    let all = web::scope("")
        .wrap(from_fn(parameters::admit))
        .wrap(from_fn(gate::admit))
        .wrap(from_fn(dialect::translate))
        .wrap(from_fn(head::as_get))
        .wrap(from_fn(crate::transcript::record))
        .wrap(HEADERS.into_iter().fold(DefaultHeaders::new(), DefaultHeaders::add))
        .app_data(PayloadConfig::new(session::LOGIN_MAX))
        .app_data(PathConfig::default().error_handler(|error, _| ApiError::bad(&error).into()))
        .app_data(QueryConfig::default().error_handler(|error, _| parameters::query::refusal(&error).into()))
        .configure(|config| handlers.into_iter().for_each(|register| register(config)))
        .default_service(web::to(fallback::not_served));
    // A request target that is not a path, as in `OPTIONS *`, matches no scope and needs this fallback.
    config.service(all).default_service(web::to(fallback::not_served));
}

/// Configures the routes that the command line reaches through a Kafka connection.
pub(super) fn configure_commands(config: &mut ServiceConfig, apps: &[&'static dyn Routes]) {
    behind_gate(config, all(apps).into_iter().filter(|route| route.serves_commands).collect(), apps);
}

/// Configures all routes as on loopback, but without a broker behind them. Tests use this.
pub fn configure_without_broker(config: &mut ServiceConfig, apps: &[&'static dyn Routes]) {
    let site = SitePolicy { hosts: Hosts::Loopback, ..SitePolicy::of_monitoring() };
    configure(config.app_data(Data::new(site)), apps);
}
