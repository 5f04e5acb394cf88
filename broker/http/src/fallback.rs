//! Responses to requests without a handler.

use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, HeaderValue};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, ResponseError};

use super::error::ApiError;
use super::route::Rules;

/// Answers 404 for an unknown path, or 405 if the path exists but does not support the request's method.
pub(super) async fn not_served(request: HttpRequest) -> HttpResponse {
    let method = request.method();
    let path = request.path();
    let allowed = request.app_data::<Data<Rules>>().map(|rules| rules.methods(path)).unwrap_or_default();
    if allowed.is_empty() {
        let has_list = request.app_data::<Data<Rules>>().and_then(|rules| rules.need("GET", "/openapi.json")).is_some();
        let advice = if has_list { "GET /openapi.json lists all paths" } else { "`admin.listener` has more paths" };
        let message = format!("there is no {path}; {advice}");
        return ApiError::new(StatusCode::NOT_FOUND, "NOT_FOUND", message).error_response();
    }
    let allowed = allowed.join(", ");
    let message = format!("{path} does not support {method}, only {allowed}");
    let mut response = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", message).error_response();
    if let Ok(value) = HeaderValue::from_str(&allowed) {
        response.headers_mut().insert(ALLOW, value);
    }
    response
}
