//! Makes the parts that all routes share look like Confluent's registry: its paths, and its form of errors.

use actix_web::body::{MessageBody, to_bytes};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONTENT_TYPE, HeaderValue};
use actix_web::http::{Method, StatusCode, Uri};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage, ResponseError};
use millrace_services::questions::to_json;
use millrace_services::registry::Refusal;
use serde_json::Value;

use crate::error::ApiError;
use crate::parameters::refuse_empty_name;

/// The path of the registry in the HTTP interface.
pub(super) const PREFIX: &str = "/registry";

/// The type of all responses.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

const NO_ROUTE: &str = "The schema registry does not have this route. It serves no exporters, associations, tags of \
    versions, or keys for encryption.";

/// Marks a port that serves the registry without [`PREFIX`].
pub(crate) struct AtRoot;

/// Marks a request whose path begins with `/contexts/.NAME`, and holds that name without its dot.
pub(super) struct InContext(pub(super) String);

/// Gives a request for the registry the path of its route, and converts a refusal of the gate or the router.
pub(crate) async fn translate(
    mut request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse, Error> {
    let below = if request.app_data::<AtRoot>().is_some() { Some(request.path()) } else { below(request.path()) };
    let Some(path) = below else { return Ok(next.call(request).await?.map_into_boxed_body()) };
    let named = check_names(request.method(), path);
    let path = match path.strip_prefix("/contexts/").and_then(|rest| rest.split_at_checked(rest.find('/')?)) {
        Some((name, rest)) => {
            let name = name.replace("%3A", ":").replace("%3a", ":");
            request.extensions_mut().insert(InContext(name.trim_matches(':').trim_start_matches('.').to_owned()));
            rest
        }
        None => path,
    };
    // Confluent's registry ignores a slash at the end, and some clients send one.
    if let Ok(uri) = format!("{PREFIX}{}?{}", path.trim_end_matches('/'), request.query_string()).parse::<Uri>() {
        request.match_info_mut().get_mut().update(&uri);
        request.head_mut().uri = uri;
    }
    let response = match named {
        Ok(()) => next.call(request).await?.map_into_boxed_body(),
        Err(refusal) => request.into_response(refusal.error_response()),
    };
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return Ok(response);
    }
    let (request, response) = response.into_parts();
    let (mut head, body) = response.into_parts();
    let error: Value = serde_json::from_slice(&to_bytes(body).await.unwrap_or_default()).unwrap_or_default();
    let message = if head.status() == StatusCode::NOT_FOUND { Some(NO_ROUTE) } else { error["message"].as_str() };
    let status = millrace_services::error::StatusCode(head.status().as_u16());
    let body = to_json(&Refusal::of_status(status, message.unwrap_or_default()));
    head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    Ok(ServiceResponse::new(request, head.set_body(body).map_into_boxed_body()))
}

/// Refuses a change that would reach the default context, or the parent of a missing name.
fn check_names(method: &Method, path: &str) -> Result<(), ApiError> {
    if !method.is_safe() && (path.starts_with("/contexts//") || path.starts_with("/contexts/../")) {
        return Err(ApiError::bad(&"the context's name in the path is empty; the default context is `:.:`"));
    }
    // No name can follow that of a subject's settings or of a version, so a slash there hides none.
    let mut parts = path.trim_end_matches('/').rsplit('/');
    let is_complete = matches!(parts.nth(1), Some("config" | "mode" | "versions"))
        // python-schema-registry-client sets the global level at this path.
        || (method == Method::PUT && path == "/config/");
    if !is_complete && (method == Method::PUT || method == Method::DELETE) { refuse_empty_name(path) } else { Ok(()) }
}

fn below(path: &str) -> Option<&str> {
    path.strip_prefix(PREFIX).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}
