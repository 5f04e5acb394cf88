//! Lets the parts that all routes share look like another product's API: its paths, and its form of errors.

use actix_web::body::{MessageBody, to_bytes};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_TYPE, HeaderValue};
use actix_web::middleware::Next;
use actix_web::{Error, ResponseError};
use bytes::Bytes;
use serde_json::Value;

use crate::error::ApiError;

/// The media type of Confluent's Schema Registry.
pub const REGISTRY_MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The conventions of another product's API.
pub trait Dialect {
    /// Gives `request` the path of its route, or refuses it. Returns `None` if it is no request of this dialect.
    fn translate(&self, request: &mut ServiceRequest) -> Option<Result<(), ApiError>>;

    /// Returns the media type and the body for a refusal of the gate or the router.
    fn error(&self, status: StatusCode, message: &str) -> (&'static str, Bytes);
}

/// Marks a port that serves only one application, without the prefix of its paths.
pub struct AtRoot;

/// The dialects of a port.
pub(crate) struct Dialects(pub(crate) Vec<&'static dyn Dialect>);

/// Translates a request of a dialect, and its refusal.
pub(crate) async fn translate(
    mut request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse, Error> {
    let dialects = request.app_data::<Dialects>().map(|all| all.0.clone()).unwrap_or_default();
    let found = dialects.into_iter().find_map(|dialect| Some((dialect, dialect.translate(&mut request)?)));
    let Some((dialect, translated)) = found else { return Ok(next.call(request).await?.map_into_boxed_body()) };
    let response = match translated {
        Ok(()) => next.call(request).await?.map_into_boxed_body(),
        Err(refusal) => request.into_response(refusal.error_response()),
    };
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return Ok(response);
    }
    let (request, response) = response.into_parts();
    let (mut head, body) = response.into_parts();
    let error: Value = serde_json::from_slice(&to_bytes(body).await.unwrap_or_default()).unwrap_or_default();
    let (media_type, body) = dialect.error(head.status(), error["message"].as_str().unwrap_or_default());
    head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    Ok(ServiceResponse::new(request, head.set_body(body).map_into_boxed_body()))
}
