//! The paths and the errors of Confluent's registry.

use actix_web::HttpMessage;
use actix_web::dev::ServiceRequest;
use actix_web::http::{Method, StatusCode, Uri};
use bytes::Bytes;
use millrace_http::dialect::{AtRoot, Dialect, REGISTRY_MEDIA_TYPE};
use millrace_http::error::ApiError;
use millrace_http::parameters::refuse_empty_name;
use millrace_services::questions::to_json;

use crate::service::Refusal;

/// The path of the registry in the HTTP interface.
pub(super) const PREFIX: &str = "/registry";

const NO_ROUTE: &str = "The schema registry does not have this route. It serves no exporters, associations, tags of \
    versions, or keys for encryption.";

/// Marks a request whose path begins with `/contexts/.NAME`, and holds that name without its dot.
pub(super) struct InContext(pub(super) String);

/// The conventions of Confluent's registry.
pub(crate) struct Confluent;

impl Dialect for Confluent {
    fn translate(&self, request: &mut ServiceRequest) -> Option<Result<(), ApiError>> {
        let path = if request.app_data::<AtRoot>().is_some() { request.path() } else { below(request.path())? };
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
        Some(named)
    }

    fn error(&self, status: StatusCode, message: &str) -> (&'static str, Bytes) {
        let message = if status == StatusCode::NOT_FOUND { NO_ROUTE } else { message };
        let status = millrace_services::error::StatusCode(status.as_u16());
        (REGISTRY_MEDIA_TYPE, to_json(&Refusal::of_status(status, message)))
    }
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
