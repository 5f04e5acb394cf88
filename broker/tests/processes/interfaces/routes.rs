//! Tests of the routes, their OpenAPI document, and the `Host` check.
//!
//! These tests run no broker, so an existing route may answer 500 instead of 200. To see whether a route exists, they
//! only check that it does not answer 404.

use std::collections::BTreeSet;

use actix_web::App;
use actix_web::http::{Method, StatusCode};
use actix_web::test::{TestRequest, call_service, init_service, read_body_json};
use actix_web::web::ServiceConfig;
use millrace_broker::apps;
use millrace_http::{route, routes};
use serde_json::Value;

/// Returns the operations of the OpenAPI document: method and path.
fn documented() -> BTreeSet<(String, String)> {
    let document = routes::document(apps::routes());
    let paths = document["paths"].as_object().expect("paths").clone();
    let operations = |(path, operations): (String, Value)| {
        let methods: Vec<String> = operations.as_object().expect("operations").keys().cloned().collect();
        methods.into_iter().map(move |method| (method.to_uppercase(), path.clone()))
    };
    paths.into_iter().flat_map(operations).collect()
}

fn configure(config: &mut ServiceConfig) {
    routes::configure_without_broker(config, apps::routes());
}

fn request(method: &str, path: &str) -> TestRequest {
    let method = Method::from_bytes(method.as_bytes()).expect("a method");
    let path = path.replace("{name}", "x").replace("{id}", "x").replace("{subject}", "x").replace("{version}", "1");
    let path = path.replace("{folder}/{file}", "shared/api.js");
    TestRequest::with_uri(&path).method(method).insert_header(("Host", "localhost"))
}

#[actix_web::test]
async fn routes_document_and_table_agree() {
    let row = |line: &str| {
        let (method, path) = line.strip_prefix("| `")?.split('`').next()?.split_once(' ')?;
        Some((method.to_owned(), path.replace("{key}", "")))
    };
    assert_eq!(documented(), routes::table(apps::routes()).lines().filter_map(row).collect());
    let app = init_service(App::new().configure(configure)).await;
    for (method, path) in documented() {
        let response = call_service(&app, request(&method, &path).to_request()).await;
        assert_ne!(response.status(), StatusCode::NOT_FOUND, "{method} {path}");
        let other = call_service(&app, request("TRACE", &path).to_request()).await;
        assert_eq!(other.status(), StatusCode::METHOD_NOT_ALLOWED, "TRACE {path}");
        let allowed = other.headers().get("Allow").expect("Allow").to_str().expect("text").to_owned();
        assert!(allowed.split(", ").any(|allowed| allowed == method), "{allowed} lacks {method}");
        assert_eq!(allowed.contains("HEAD"), allowed.contains("GET"), "{path}");
        let body: Value = read_body_json(other).await;
        let is_confluents = path.starts_with("/registry");
        assert!(
            if is_confluents { body["error_code"] == 405 } else { body["error"] == "METHOD_NOT_ALLOWED" },
            "{body}"
        );
    }
}

#[actix_web::test]
async fn a_missing_path_has_an_error_body() {
    let app = init_service(App::new().configure(configure)).await;
    for path in ["/nothing", "/health/live/", "/api/v1", "/api/v1/", "/api/v1/nothing", "/api/v1/topics/", "*"] {
        for method in ["GET", "POST", "HEAD"] {
            let response = call_service(&app, request(method, path).to_request()).await;
            assert_eq!(response.status(), StatusCode::NOT_FOUND, "{method} {path}");
            let body: Value = read_body_json(response).await;
            assert_eq!(body["error"], "NOT_FOUND", "{body}");
        }
    }
}

#[actix_web::test]
async fn head_is_supported_where_get_is() {
    let app = init_service(App::new().configure(configure)).await;
    for path in ["/health/live", "/console.js"] {
        let response = call_service(&app, request("HEAD", path).to_request()).await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
    }
}

#[actix_web::test]
async fn a_request_to_another_host_is_rejected() {
    let app = init_service(App::new().configure(configure)).await;
    let asked = [
        (Some("127.0.0.1:9644"), StatusCode::OK, Value::Null),
        (Some("evil.example:9644"), StatusCode::FORBIDDEN, "FORBIDDEN_HOST".into()),
        (Some(""), StatusCode::BAD_REQUEST, "INVALID_REQUEST".into()),
        (None, StatusCode::BAD_REQUEST, "INVALID_REQUEST".into()),
    ];
    for (host, status, error) in asked {
        let request = TestRequest::get().uri("/health/live");
        let request = host.into_iter().fold(request, |request, host| request.insert_header(("Host", host)));
        let response = call_service(&app, request.to_request()).await;
        assert_eq!(response.status(), status, "{host:?}");
        let body: Value = read_body_json(response).await;
        assert_eq!(body["error"], error, "{body}");
    }
}

fn rules() -> route::Rules {
    route::Rules(routes::all(apps::routes()).into_iter().map(|route| route.rule).collect())
}

#[test]
fn no_route_hides_the_permission_of_another() {
    let rules = rules();
    for route::Rule { method, path, need } in &rules.0 {
        assert_eq!(rules.need(method, path), Some(*need), "an earlier route hides {method} {path}");
        assert!(!matches!(need, route::RouteAccess::Topic(_)) || route::topic(path) == "{name}", "{path}");
    }
}

#[test]
fn the_allowed_methods_are_those_of_the_routes() {
    let rules = rules();
    assert_eq!(rules.methods("/health/live"), ["GET", "HEAD"]);
    assert_eq!(rules.methods("/api/v1/topics"), ["GET", "HEAD", "POST"]);
    assert_eq!(rules.methods("/api/v1/topics/any"), ["GET", "HEAD", "PATCH", "DELETE"]);
    for path in ["", "*", "/api/v1", "/api/v1/topics/", "/api/v1/topics/any/", "/api/v1/topics/any/partitions/0/"] {
        assert!(rules.methods(path).is_empty(), "{path}");
    }
}
