//! The user behind an HTTP request. Handlers reach the broker through it, so that this user's ACLs apply.

use std::future::{Ready, ready};
use std::ops::Deref;

use actix_web::dev::Payload;
use actix_web::web::Data;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use millrace_node::audit::Decision;
use millrace_services::caller;

use super::State;
use super::error::ApiError;

/// The sender of a request, with the state that all handlers share.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(super) state: Data<State>,
    pub(super) user: caller::Caller,
}

impl Caller {
    /// Writes to the audit log that this request has not proved its sender. The client may have claimed to be `user`.
    pub(super) fn login_failed(&self, user: Option<&str>, reason: &str) {
        self.audit(Decision::LoginFailed { mechanism: "HTTP", user: user.map(str::to_owned), reason: reason.into() });
    }
}

impl Deref for Caller {
    type Target = caller::Caller;

    fn deref(&self) -> &Self::Target {
        &self.user
    }
}

impl FromRequest for Caller {
    type Error = ApiError;
    type Future = Ready<Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(request.extensions().get::<Self>().cloned().ok_or_else(ApiError::unchecked))
    }
}
