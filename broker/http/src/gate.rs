//! The checks that every request passes before its handler, in this order: `Host`, route, `Origin`, login, permission.
//!
//! The reasons for these checks:
//!
//! 1. `Host`, against DNS rebinding.
//! 2. The route, which cannot be declared without a permission (`broker/http/src/route.rs`).
//! 3. `Origin`, if the request changes something, against requests from other sites. This check also protects users who
//!    log in by client certificate, since a browser presents the certificate even for a request that another site has
//!    caused.
//! 4. The login.
//! 5. The route's permission. This check precedes the handler, so a refusal does not reveal whether a topic exists. A
//!    broker that has not loaded its ACLs answers 503.
//!
//! Each handler gets a `Caller`, which sends Kafka requests in the user's name, so that the user's ACLs apply. A
//! handler that reads the metadata directly must check the ACLs itself, with `Caller::may` or `Caller::require`.
//!
//! The interface sends no `Strict-Transport-Security`, which would force HTTPS on every port of the host.
//!
//! Passwords do not work if OAUTHBEARER is the only mechanism. Probes of `/health` need a client certificate if the
//! interface requires certificates.

mod body;
mod waits;

use std::rc::Rc;
use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{ACCEPT, HOST, HeaderValue, ORIGIN, USER_AGENT, WWW_AUTHENTICATE};
use actix_web::http::{Method, StatusCode, Version};
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{Error, HttpMessage, HttpRequest, ResponseError};
use millrace_metadata::{Command, CommandResult, DeleteTopics};
use millrace_services::error::ServiceError;
use millrace_services::host::Requester;
use millrace_types::acl::ResourceType;
use millrace_types::{Principal, SecurityProtocol};

use super::caller::Caller;
use super::error::ApiError;
use super::login::{self, header};
use super::route::{self, RouteAccess, Rules};
use super::server::Connection;
use super::site::SitePolicy;
use super::{State, fallback};

/// The time limit for the body and the handler of a request.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Passes a request to its handler if it may be served, and answers it with the refusal otherwise.
pub(super) async fn admit(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse, Error> {
    let challenge = challenge(request.request());
    let epoch = request.app_data::<Data<State>>().map_or(0, |state| state.shared.node.directory.image().epoch());
    let mut response = match check(request.request()).await {
        Ok(true) => {
            let answered = tokio::time::timeout(TIMEOUT, serve(request, next, epoch)).await;
            answered.map_err(|_| ApiError::too_slow(TIMEOUT))??
        }
        Ok(false) => {
            let response = fallback::not_served(request.request().clone()).await;
            request.into_response(response)
        }
        Err(refusal) => request.into_response(refusal.error_response()),
    };
    if login::has_expired_certificate(response.request()) {
        response.response_mut().head_mut().set_connection_type(actix_web::http::ConnectionType::Close);
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    Ok(response)
}

/// Serves a request whose checks have begun in `epoch` of the metadata.
async fn serve(
    mut request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
    epoch: u64,
) -> Result<ServiceResponse, Error> {
    let caller = request.extensions().get::<Caller>().cloned();
    let (Some(caller), Some(need)) = (caller, need_of(request.request())?) else {
        return Ok(next.call(request).await?.map_into_boxed_body());
    };
    let mut permit = waits::Permit::new(&caller, need, epoch, request.request());
    // The Kafka connection of a command receives its body, waits for its quota, and holds its answer.
    let Some(connection) = request.conn_data::<Rc<Connection>>().cloned() else {
        return permit.handle(request, next).await;
    };
    if caller.is_admitted {
        connection.move_to(&caller.owner());
    }
    permit.await_quota().await;
    let _reserved = match body::receive(&mut request, &caller, need, permit.writes_records).await {
        Ok(reserved) => reserved,
        Err(refusal) if waits::is_proxy(request.request()) => {
            let response = crate::records::refuse_as_proxy(&caller, request.request(), refusal).await;
            return Ok(request.into_response(response));
        }
        Err(refusal) => return Ok(request.into_response(refusal.error_response())),
    };
    Ok(body::hold_answer(&caller, permit.handle(request, next).await?))
}

/// Returns `false` if there is no such route. For a request that may be served, stores its [`Caller`].
async fn check(request: &HttpRequest) -> Result<bool, ApiError> {
    await_switches(request).await?;
    // A command from a Kafka connection comes with the user who has logged in there.
    let known = request.extensions_mut().remove::<Caller>();
    if let Some(caller) = known {
        return need_of(request)?.map_or(Ok(false), |need| permit(request, caller, need));
    }
    let site = request.app_data::<Data<SitePolicy>>().ok_or_else(ApiError::unchecked)?;
    let connection = request.conn_data::<Rc<Connection>>();
    let caller = connection.and_then(|connection| unauthenticated_client(request, connection));
    let record = |refusal: &ApiError| caller.iter().for_each(|caller| caller.login_failed(None, refusal.message()));
    if let (Some(caller), Some(connection)) = (&caller, connection) {
        waits::count_connection(caller, connection, request).await?;
    }
    check_host(site, request).inspect_err(record)?;
    let Some(need) = need_of(request)? else { return Ok(false) };
    check_origin(site, request).inspect_err(record)?;
    let (Some(mut caller), Some(connection)) = (caller, connection) else {
        return if need == RouteAccess::Nothing { Ok(true) } else { Err(ApiError::unchecked()) };
    };
    match login::identify(&caller, site, connection, request, need).await {
        Ok(principal) => {
            caller.user.requester.principal = principal;
            caller.user.is_admitted = true;
            connection.is_known.set(true);
        }
        Err(_) if need == RouteAccess::Nothing => {}
        Err(refusal) => return Err(refusal),
    }
    permit(request, caller, need)
}

/// Holds a change back until a broker that has started without metadata knows if its cluster has ACLs on.
async fn await_switches(request: &HttpRequest) -> Result<(), ApiError> {
    let Some(state) = request.app_data::<Data<State>>() else { return Ok(()) };
    let node = &state.shared.node;
    let is_unknown = || node.settings.began_empty && node.directory.image().cluster_id().is_empty();
    if request.method() == Method::GET || !is_unknown() || state.shared.lacks_acls() {
        return Ok(());
    }
    // A command that changes nothing is answered once this broker has the metadata.
    match state.broker.host.submit(Command::DeleteTopics(DeleteTopics::default())).await {
        _ if !is_unknown() => Ok(()),
        CommandResult::Failed(error) => Err(ServiceError::of_membership(error).into()),
        _ => Err(ApiError::login_undecided("the broker has not loaded its metadata yet")),
    }
}

/// Returns the permission that a request needs; `None` if there is no such route.
fn need_of(request: &HttpRequest) -> Result<Option<RouteAccess>, ApiError> {
    let rules = request.app_data::<Data<Rules>>().ok_or_else(ApiError::unchecked)?;
    // The router matches the decoded path, so the permission must be looked up by the same text.
    Ok(rules.need(request.method().as_str(), request.match_info().as_str()))
}

/// Checks the permission of an identified caller, and stores the caller in the request.
fn permit(request: &HttpRequest, mut caller: Caller, need: RouteAccess) -> Result<bool, ApiError> {
    let shared = &caller.state.shared;
    let path = request.match_info().as_str();
    if shared.lacks_acls() && !caller.may_do_everything() {
        if need != RouteAccess::Nothing {
            return Err(ApiError::login_undecided("the broker has not loaded its ACLs yet"));
        }
        caller.user.is_admitted = false;
    }
    match need {
        RouteAccess::Nothing | RouteAccess::Login => {}
        RouteAccess::Cluster(operation) => caller.require_on_cluster(operation)?,
        RouteAccess::Topic(operation) => caller.require(operation, ResourceType::Topic, &route::topic(path))?,
    }
    request.extensions_mut().insert(caller);
    Ok(true)
}

/// Returns the sender of a request before its login is checked.
fn unauthenticated_client(request: &HttpRequest, connection: &Connection) -> Option<Caller> {
    let state = request.app_data::<Data<State>>()?.clone();
    let user = millrace_services::caller::Caller {
        services: state.broker.services.clone(),
        requester: Requester { principal: Principal::anonymous(), host: connection.ip.to_string().into() },
        is_admitted: false,
        request: format!("{} {}", request.method(), route::without_key(request.path())),
        agent: header(request, USER_AGENT).unwrap_or_default().to_owned(),
    };
    Some(Caller { state, user })
}

/// Refuses a request that is meant for another host. HTTP/1.0 may omit `Host`, since browsers always send it.
pub(super) fn check_host(site: &SitePolicy, request: &HttpRequest) -> Result<(), ApiError> {
    match header(request, HOST) {
        Some("") => Err(ApiError::no_host()),
        None if request.version() > Version::HTTP_10 => Err(ApiError::no_host()),
        Some(host) if !site.is_own_host(host) => Err(ApiError::foreign(host)),
        _ => Ok(()),
    }
}

/// Refuses a change that a foreign web page has asked for. A browser would add the user's certificate to it.
///
/// With PLAINTEXT, a request proves no identity that a page could borrow. There, the handlers require a JSON body or
/// a method for which the browser asks this interface first.
fn check_origin(site: &SitePolicy, request: &HttpRequest) -> Result<(), ApiError> {
    let is_checked = site.protocol != SecurityProtocol::Plaintext && request.method() != Method::GET;
    let host = header(request, HOST).unwrap_or_default();
    match header(request, ORIGIN) {
        Some(origin) if is_checked && !site.is_own_origin(origin, host) => Err(ApiError::foreign_origin(origin, host)),
        _ => Ok(()),
    }
}

/// Returns the `WWW-Authenticate` header for a 401. Some programs send their password only after a Basic challenge.
/// A browser would open its own password dialog for one, and would keep that password beyond a logout.
fn challenge(request: &HttpRequest) -> &'static str {
    let is_browser = request.headers().contains_key("sec-fetch-mode")
        || request.headers().contains_key(login::CSRF_HEADER)
        || header(request, ACCEPT).is_some_and(|types| types.starts_with("text/html,application/xhtml"));
    if is_browser { r#"Session realm="Millrace""# } else { r#"Basic realm="Millrace", charset="UTF-8""# }
}
