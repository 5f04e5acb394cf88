//! Adds the parts that all operations share: the login, and the errors of the checks before a handler.

use actix_web::http::StatusCode;
use millrace_services::records::proxy::PLAIN;
use serde_json::{Value, json};

use crate::dialect::REGISTRY_MEDIA_TYPE;
use crate::route::{RouteAccess, Rule};

/// Completes the `operation` of a route.
pub(super) fn add(operation: &mut Value, rule: &Rule) {
    let has_login = rule.need != RouteAccess::Nothing;
    // The empty alternative stands for an interface without passwords.
    operation["security"] = if has_login { json!([{"basic": []}, {"bearer": []}, {}]) } else { json!([]) };
    let has_body = operation.get("requestBody").is_some();
    let errors = [
        ("400", true, "The request is invalid"),
        ("401", has_login || rule.path == "/api/v1/session", "The login is missing or wrong"),
        ("403", true, "A permission is missing, or `Host` or `Origin` is foreign"),
        ("404", rule.path.contains('{'), "The resource does not exist"),
        ("409", rule.method != "GET" && has_login, "The present state forbids the change"),
        ("413", has_body && has_login, "The body is too large"),
        ("422", rule.method != "GET" && confluents_type(&rule.path).is_some(), "The content is invalid"),
        ("429", has_login, "A quota or a limit is exceeded"),
        ("503", true, "This broker, a leader or a coordinator is not available"),
        ("504", has_login, "There was no answer in time, so the outcome of a change is unknown"),
        ("default", true, "Another error"),
    ];
    for (status, _, meaning) in errors.into_iter().filter(|row| row.1) {
        let response = &mut operation["responses"][status];
        describe(response, meaning);
        if let Some(media) = confluents_type(&rule.path) {
            // Some errors arise before the route is known. Generators read only one schema, so it covers both forms.
            let error = json!({"schema": {"$ref": "#/components/schemas/ConfluentError"}});
            response["content"] = json!({"application/json": error, media: error});
        } else if response.get("content").is_none() {
            response["content"]["application/json"]["schema"]["$ref"] = "#/components/schemas/ErrorBody".into();
        }
        if status == "401" {
            response["headers"]["WWW-Authenticate"]["schema"]["type"] = "string".into();
        }
    }
    for (status, response) in operation["responses"].as_object_mut().into_iter().flatten() {
        let reason = status.parse::<StatusCode>().ok().and_then(|status| status.canonical_reason());
        describe(response, reason.unwrap_or_default());
    }
}

/// Gives a response a description, unless it has one.
fn describe(response: &mut Value, text: &str) {
    if response["description"].as_str().is_none_or(str::is_empty) {
        response["description"] = text.into();
    }
}

/// Returns the media type of a route that answers as the Schema Registry or as REST Proxy does.
fn confluents_type(path: &str) -> Option<&'static str> {
    if path.starts_with("/registry") {
        Some(REGISTRY_MEDIA_TYPE)
    } else {
        path.starts_with("/topics/").then_some(PLAIN)
    }
}
