//! Supports `HEAD` wherever `GET` is supported.

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage};

/// Marks a request that was `HEAD`.
pub(crate) struct Head;

/// Changes a `HEAD` request to `GET`, so that the `GET` handler answers it. The HTTP server remembers that the request
/// was `HEAD`, and omits the response body.
pub(super) async fn as_get(
    mut request: ServiceRequest,
    next: Next<impl MessageBody>,
) -> Result<ServiceResponse<impl MessageBody>, Error> {
    if request.method() == Method::HEAD {
        request.head_mut().method = Method::GET;
        request.extensions_mut().insert(Head);
    }
    next.call(request).await
}
