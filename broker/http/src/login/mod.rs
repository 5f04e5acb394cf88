//! Finds out who has sent a request: by its password, its token, its session cookie, or its connection's certificate.

pub(super) mod cookie;
mod memory;
mod secrets;
mod sessions;

use std::rc::Rc;

use actix_web::HttpRequest;
use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, AsHeaderName, ORIGIN};
use actix_web::web::Data;
use millrace_protocol::scram::are_equal;
use millrace_types::Principal;

use super::caller::Caller;
use super::error::ApiError;
use super::route::RouteAccess;
use super::server::Connection;
use super::site::SitePolicy;
pub(super) use memory::Logins;
pub(super) use secrets::{check_password, on_worker};

/// The header in which the console sends its CSRF token.
pub(super) const CSRF_HEADER: &str = "x-csrf-token";

/// A keyed hash.
type Digest = [u8; 32];

/// Returns the sender of a request. A refusal is written to the audit log, unless the route is open to unauthenticated
/// clients.
///
/// With a SASL protocol, a client certificate identifies nobody, as on a listener for Kafka clients.
pub(super) async fn identify(
    caller: &Caller,
    site: &SitePolicy,
    connection: &Connection,
    request: &HttpRequest,
    need: RouteAccess,
) -> Result<Principal, ApiError> {
    let identified = if !site.protocol.has_sasl() {
        by_certificate(site, connection)
    } else if let Some(authorization) = header(request, AUTHORIZATION) {
        return secrets::check_authorization(caller, authorization).await;
    } else {
        by_cookie(caller, request)
    };
    // The console asks for its session to learn whether it must show the login page. That is no failed login.
    let is_recorded =
        need != RouteAccess::Nothing && (request.method() != Method::GET || request.path() != "/api/v1/session");
    identified.inspect_err(|refusal| {
        if is_recorded {
            caller.login_failed(None, refusal.message());
        }
    })
}

/// Fails if the login with which a request has passed the gate is no longer valid.
pub(super) async fn confirm(caller: &Caller, request: &HttpRequest) -> Result<(), ApiError> {
    let site = request.app_data::<Data<SitePolicy>>().ok_or_else(ApiError::unchecked)?;
    let connection = request.conn_data::<Rc<Connection>>().ok_or_else(ApiError::unchecked)?;
    identify(caller, site, connection, request, RouteAccess::Login).await.map(drop)
}

fn by_certificate(site: &SitePolicy, connection: &Connection) -> Result<Principal, ApiError> {
    match connection.certified.get() {
        Some(certified) => certified.clone().map_err(|reason| ApiError::no_user_in_certificate(&reason)),
        None if site.demands_login => Err(ApiError::no_user_in_certificate("the client has shown none")),
        None => Ok(Principal::anonymous()),
    }
}

/// A browser adds the cookie to a request on its own. So a change must also prove that the console has sent it.
fn by_cookie(caller: &Caller, request: &HttpRequest) -> Result<Principal, ApiError> {
    let token = cookie::token(&caller.state, request).ok_or_else(|| {
        ApiError::no_login("this request needs a login: send a user and a password with HTTP Basic, or use the console")
    })?;
    let (now, image) = (caller.state.shared.clock.instant(), caller.node.directory.image());
    let user = caller.state.logins.session_user(now, &image, token);
    let user = user.ok_or_else(|| ApiError::no_login("the session has ended; log in again"))?;
    let shown = header(request, CSRF_HEADER).unwrap_or_default();
    let has_token = are_equal(shown.as_bytes(), caller.state.logins.csrf_token(token).as_bytes());
    // A foreign `Origin` has been refused before the login, so only its presence is checked here.
    if request.method() == Method::GET || has_token && request.headers().contains_key(ORIGIN) {
        Ok(Principal::user(&user))
    } else {
        Err(ApiError::no_csrf_token())
    }
}

/// Returns a header of a request. A value that is not ASCII counts as empty.
pub(super) fn header(request: &HttpRequest, name: impl AsHeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}
