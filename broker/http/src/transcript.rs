//! Records the responses to the command line, so that tests can validate them against the OpenAPI document.
//!
//! A test sees only a command's output, and most commands ask through a Kafka connection. Only a debug build records.

use std::fs::File;
use std::io::Write;

use actix_web::Error;
use actix_web::body::{MessageBody, to_bytes};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::CONTENT_TYPE;
use actix_web::middleware::Next;
use serde_json::json;

/// Appends a line of JSON with the method, path, status, content type and body.
pub(crate) async fn record(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse, Error> {
    let Some(mut file) = file_for(&request) else { return Ok(next.call(request).await?.map_into_boxed_body()) };
    let method = request.method().to_string();
    let path = request.path().to_owned();
    let (request, response) = next.call(request).await?.map_into_boxed_body().into_parts();
    let (head, body) = response.into_parts();
    let body = to_bytes(body).await.unwrap_or_default();
    let media = head.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let line = json!([method, path, head.status().as_u16(), media, String::from_utf8_lossy(&body)]);
    // Some tests let the broker's writes fail, which must not change the response.
    let _written = file.write_all(format!("{line}\n").as_bytes());
    Ok(ServiceResponse::new(request, head.set_body(body).map_into_boxed_body()))
}

fn file_for(request: &ServiceRequest) -> Option<File> {
    // Other releases would warn of a variable that begins with `MILLRACE_`.
    let path = if cfg!(debug_assertions) { std::env::var_os("TEST_MILLRACE_TRANSCRIPT") } else { None }?;
    if crate::commands::is_command(request) { File::options().append(true).open(path).ok() } else { None }
}
