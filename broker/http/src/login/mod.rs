//! Finds out who has sent a request: by its password, its token, its session cookie, or its connection's certificate.
//!
//! Passwords and tokens are checked by the code of SASL. The broker remembers passwords that it has verified, and the
//! tokens of console sessions, but stores both only as HMACs. Both are tied to the user's credentials, so a changed
//! password invalidates them. A CSRF token is another HMAC of the session's token.

pub(super) mod cookie;
mod memory;
mod secrets;

use std::rc::Rc;

use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, AsHeaderName, ORIGIN};
use actix_web::web::Data;
use actix_web::{HttpMessage, HttpRequest};
use millrace_node::audit::Decision;
use millrace_protocol::scram::are_equal;
use millrace_services::console_sessions;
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

/// The header of a request that the console sends without the user's input. It does not extend the session.
const AUTOMATIC_HEADER: &str = "x-automatic";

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
    // The gate stores the caller, so a request that has one is only being confirmed.
    let is_new = !request.extensions().contains::<Caller>();
    let record = |principal: &Principal, mechanism| {
        if is_new && !principal.is_anonymous() {
            // Without the path, all requests of a client are repeats of one event.
            let mut user = caller.user.clone();
            user.requester.principal = principal.clone();
            user.request = String::new();
            user.audit(Decision::LoggedIn { mechanism });
        }
    };
    let identified = if has_expired_certificate(request) {
        Err(ApiError::no_user_in_certificate("it has expired"))
    } else if !site.protocol.has_sasl() {
        by_certificate(site, connection).inspect(|user| record(user, "TLS"))
    } else if let Some(authorization) = header(request, AUTHORIZATION) {
        return secrets::check_authorization(caller, authorization).await.inspect(|user| record(user, "HTTP"));
    } else {
        by_cookie(caller, request, is_new && !request.headers().contains_key(AUTOMATIC_HEADER)).await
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

/// Whether the client's certificate has expired since the handshake.
pub(super) fn has_expired_certificate(request: &HttpRequest) -> bool {
    let user = request.conn_data::<Rc<Connection>>().and_then(|connection| connection.certified.get()?.as_ref().ok());
    let state = request.app_data::<Data<crate::State>>();
    user.zip(state).is_some_and(|(user, state)| user.has_expired(state.shared.clock.now().wall))
}

fn by_certificate(site: &SitePolicy, connection: &Connection) -> Result<Principal, ApiError> {
    match connection.certified.get() {
        Some(certified) => certified.clone().map_err(|reason| ApiError::no_user_in_certificate(&reason)),
        None if site.demands_login => Err(ApiError::no_user_in_certificate("the client has shown none")),
        None => Ok(Principal::anonymous()),
    }
}

/// A browser adds the cookie to a request on its own. So a change must also prove that the console has sent it.
async fn by_cookie(caller: &Caller, request: &HttpRequest, is_use: bool) -> Result<Principal, ApiError> {
    let token = cookie::token(&caller.state, request).ok_or_else(|| {
        ApiError::no_login("this request needs a login: send a user and a password with HTTP Basic, or use the console")
    })?;
    let user = console_sessions::user(caller, token, is_use).await;
    let user = user.ok_or_else(|| ApiError::no_login("the session has ended; log in again"))?;
    let shown = header(request, CSRF_HEADER).unwrap_or_default();
    let has_token = are_equal(shown.as_bytes(), console_sessions::csrf_token(token).as_bytes());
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
