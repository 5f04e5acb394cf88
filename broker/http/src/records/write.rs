//! The routes that produce records.

use actix_web::http::header::{CONTENT_TYPE, ContentType};
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse, post};
use bytes::Bytes;
use millrace_services::error::{ErrorBody, ServiceError};
use millrace_services::records::proxy::{PLAIN, ProxyRecords, serve};
use millrace_services::records::{self, NewRecords, Produced};
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::{ApiError, status};
use crate::login;
use crate::route::{BODY_MAX, Route, RouteAccess};

/// Returns the routes of this module. The proxy checks the permission itself, so that a refusal has its form.
pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(to_topic, RouteAccess::Login),
        Route::new(to_partition, RouteAccess::Login),
        Route::new(publish, RouteAccess::Topic(Operation::Write)),
    ]
}

/// Produces records with acks=all. If one has a condition in its headers, all are written or none.
#[utoipa::path(tag = "records", params(("name" = String, Path, description = "The topic's name"),
        ("Content-Encoding" = Option<String>, Header, description = "`gzip` for a compressed body")),
    request_body = NewRecords,
    responses((status = 200, description = "At least one record is written", body = Produced),
        (status = 412, description = "A condition does not hold", body = ErrorBody),
        (status = "default", description = "An error", body = ErrorBody)))]
#[post("/api/v1/topics/{name}/records")]
async fn publish(
    caller: Caller,
    name: Path<String>,
    request: HttpRequest,
    body: Payload,
) -> Result<HttpResponse, ApiError> {
    let body = json(&request, body).await?;
    Ok(HttpResponse::Ok()
        .content_type(ContentType::json())
        .body(records::publish(caller.user, name.into_inner(), body).await?))
}

/// Produces records as REST Proxy v2 does.
#[utoipa::path(tag = "records", params(("name" = String, Path, description = "The topic's name"),
        ("Content-Encoding" = Option<String>, Header, description = "`gzip` for a compressed body")),
    request_body(content((ProxyRecords = "application/vnd.kafka.json.v2+json"),
        (ProxyRecords = "application/vnd.kafka.binary.v2+json"))),
    responses((status = 200, description = "`offsets` has the outcome of each record"),
        (status = "default", description = "`error_code` and `message`")))]
#[post("/topics/{name}")]
async fn to_topic(caller: Caller, name: Path<String>, request: HttpRequest, body: Payload) -> HttpResponse {
    proxy(caller, &name, None, &request, body).await
}

/// Produces records to one partition as REST Proxy v2 does.
#[utoipa::path(tag = "records",
    params(("name" = String, Path, description = "The topic's name"),
        ("partition" = i32, Path, description = "The partition index"),
        ("Content-Encoding" = Option<String>, Header, description = "`gzip` for a compressed body")),
    request_body(content((ProxyRecords = "application/vnd.kafka.json.v2+json"),
        (ProxyRecords = "application/vnd.kafka.binary.v2+json"))),
    responses((status = 200, description = "`offsets` has the outcome of each record"),
        (status = "default", description = "`error_code` and `message`")))]
#[post("/topics/{name}/partitions/{partition}")]
async fn to_partition(caller: Caller, path: Path<(String, i32)>, request: HttpRequest, body: Payload) -> HttpResponse {
    proxy(caller, &path.0, Some(path.1), &request, body).await
}

async fn proxy(
    caller: Caller,
    topic: &str,
    partition: Option<i32>,
    request: &HttpRequest,
    body: Payload,
) -> HttpResponse {
    let content_type = login::header(request, CONTENT_TYPE).unwrap_or_default();
    let (code, body) = serve(caller.user, topic, partition, content_type, json(request, body).await).await;
    HttpResponse::build(status(code)).content_type(PLAIN).body(body)
}

/// Answers a request to the proxy whose body was refused.
pub(crate) async fn refuse_as_proxy(caller: &Caller, request: &HttpRequest, refusal: ApiError) -> HttpResponse {
    let topic = request.match_info().as_str().split('/').nth(2).unwrap_or_default();
    let content_type = login::header(request, CONTENT_TYPE).unwrap_or_default();
    let (code, body) = serve(caller.user.clone(), topic, None, content_type, Err(refusal.0)).await;
    HttpResponse::build(status(code)).content_type(PLAIN).body(body)
}

/// Reads a body, but leaves the parsing to the optimized code of the services.
async fn json(request: &HttpRequest, payload: Payload) -> Result<Bytes, ServiceError> {
    crate::parameters::body::json(request, payload.into_inner(), BODY_MAX).await.map_err(|error| error.0)
}
