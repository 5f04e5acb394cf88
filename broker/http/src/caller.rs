//! The user behind an HTTP request. Handlers reach the broker through it, so that this user's ACLs apply.

use std::cell::OnceCell;
use std::future::{Ready, ready};
use std::ops::Deref;
use std::rc::Weak;

use actix_web::dev::Payload;
use actix_web::web::Data;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use millrace_node::audit::Decision;
use millrace_pools::Owner;
use millrace_services::caller;

use super::State;
use super::error::ApiError;

/// The sender of a request, with the state that all handlers share.
#[derive(Clone)]
pub struct Caller {
    pub(super) state: Data<State>,
    /// The same user, as the services take it.
    pub user: caller::Caller,
}

/// Passes a request back to the gate once it has reached its handler. The router panics if a clone exists earlier.
pub(super) struct Routed(pub(super) Weak<OnceCell<HttpRequest>>);

impl Caller {
    /// The owner to which the pools charge this request.
    pub(super) fn owner(&self) -> Owner {
        self.node.directory.image().client_owner(&self.requester.principal, &self.requester.host)
    }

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
        if let Some(routed) = request.extensions().get::<Routed>().and_then(|routed| routed.0.upgrade()) {
            routed.get_or_init(|| request.clone());
        }
        ready(request.extensions().get::<Self>().cloned().ok_or_else(ApiError::unchecked))
    }
}
