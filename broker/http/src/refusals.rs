//! The error responses for requests that may not be served.

use std::time::Duration;

use actix_web::http::StatusCode;

use super::error::ApiError;

impl ApiError {
    /// The request has no `Host` header.
    pub(super) fn no_host() -> Self {
        Self::bad(&"a request needs one Host field that names this machine, such as localhost")
    }

    /// The request's `Host` header does not name this machine.
    pub(super) fn foreign(host: &str) -> Self {
        let message = format!("`{host}` is not a name of this machine; send localhost, or add it to admin.host.names");
        Self::new(StatusCode::FORBIDDEN, "FORBIDDEN_HOST", message)
    }

    /// A web page that this interface has not served asks for a change.
    pub(super) fn foreign_origin(origin: &str, host: &str) -> Self {
        let message = format!(
            "a change is accepted only from a page of https://{host}, not of {origin}; a proxy must pass the Host \
             header on unchanged"
        );
        Self::new(StatusCode::FORBIDDEN, "FORBIDDEN_ORIGIN", message)
    }

    /// A change has a session cookie, but does not prove that the console has sent it.
    pub(super) fn no_csrf_token() -> Self {
        let message = "a change with a session cookie needs the headers Origin and X-CSRF-Token; reload the console";
        Self::new(StatusCode::FORBIDDEN, "CSRF_TOKEN_MISSING", message.to_owned())
    }

    /// The request has no valid password, token or session.
    pub(super) fn no_login(message: &str) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "AUTHENTICATION_FAILED", message.to_owned())
    }

    /// The client's certificate maps to no principal. The status is not 401, since a password would not help.
    pub(super) fn no_user_in_certificate(reason: &str) -> Self {
        Self::new(StatusCode::FORBIDDEN, "CERTIFICATE_REFUSED", format!("the certificate names no user: {reason}"))
    }

    /// The broker cannot check a login now. The status is not 401, so that the client tries again.
    pub(super) fn login_undecided(reason: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", format!("{reason}; try again"))
    }

    /// A request has exceeded its time limit.
    pub(super) fn too_slow(limit: Duration) -> Self {
        let message = format!("the request has not ended within {} s", limit.as_secs());
        Self::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message)
    }

    /// The state that the checks of a request need is missing, which is a bug. The request is not served.
    pub fn unchecked() -> Self {
        let message = "the permission for this request cannot be checked".to_owned();
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR", message)
    }
}
