//! The routes of `monitoring.listener`: probes and metrics, for everybody who reaches the port.

use actix_web::body::{MessageBody, to_bytes};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{self, ServiceConfig};
use actix_web::{Error, HttpMessage};
use millrace_metadata::config::MONITORING_SHOW_NAMES;
use millrace_types::acl::{Acl, CLUSTER, Operation, ResourceType};

use crate::app::Routes;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::RouteAccess;
use crate::{health, metrics, routes};

/// The labels whose values are names that users have chosen.
const NAMES: [&str; 5] = ["topic", "group", "transactional_id", "user", "client_id"];

/// Configures the routes. `is_closed` says that the Kafka protocol shows nothing to a client without a login.
pub(crate) fn configure(config: &mut ServiceConfig, is_closed: bool, apps: &[&'static dyn Routes]) {
    let mut open = health::routes();
    open.extend(metrics::routes());
    open.iter_mut().for_each(|route| route.rule.need = RouteAccess::Nothing);
    let filter = from_fn(move |request, next| hide_names(request, next, is_closed));
    config.service(web::scope("").wrap(filter).configure(|config| routes::behind_gate(config, open, apps)));
}

/// Whether an ACL on the cluster names the anonymous user. Rules for everybody mean those who have logged in.
fn is_named(caller: &Caller) -> bool {
    let image = caller.node.directory.image();
    let anonymous = caller.requester.principal.as_str();
    let names = |acl: &Acl| acl.resource_type == ResourceType::Cluster && acl.principal == anonymous;
    image.authorizer().is_enabled() && image.security().acls().iter().any(names)
}

/// Removes the series with names, unless the operator wants them, or an anonymous client may describe the cluster.
async fn hide_names(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
    is_closed: bool,
) -> Result<ServiceResponse, Error> {
    let (request, response) = next.call(request).await?.into_parts();
    let may_describe = |caller: &Caller| caller.may(Operation::Describe, ResourceType::Cluster, CLUSTER);
    let is_wanted = |caller: &Caller| caller.node.directory.image().local().config.get(MONITORING_SHOW_NAMES);
    let shows_names = request
        .extensions()
        .get::<Caller>()
        .is_some_and(|it| is_wanted(it) || may_describe(it) && (!is_closed || is_named(it)));
    if shows_names {
        return Ok(ServiceResponse::new(request, response.map_into_boxed_body()));
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body).await.map_err(|_| ApiError::unchecked())?;
    let has_name = |line: &str| {
        let mut labels = line.split(['{', ',']).skip(1).filter_map(|label| label.split_once("=\""));
        labels.any(|(label, _)| NAMES.contains(&label))
    };
    let text: String = String::from_utf8_lossy(&body).split_inclusive('\n').filter(|line| !has_name(line)).collect();
    Ok(ServiceResponse::new(request, head.set_body(text).map_into_boxed_body()))
}
