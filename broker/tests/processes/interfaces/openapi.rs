//! Tests that the document has no gap. The tests of real processes compare it with their responses.

use std::collections::BTreeMap;

use millrace_broker::apps;
use millrace_http::routes;
use serde_json::{Value, json};

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

#[test]
fn no_two_types_share_the_name_of_a_schema() {
    let mut seen = BTreeMap::new();
    for (name, schema) in routes::all(apps::routes()).into_iter().flat_map(|route| (route.describe)().schemas) {
        let first = seen.entry(name.clone()).or_insert_with(|| json!(schema));
        assert_eq!(*first, json!(schema), "rename one {name} with #[schema(as = ...)]");
    }
    for patch in routes::patches(apps::routes()) {
        let patch: Value = serde_json::from_str(patch).expect("a patch is JSON");
        for (name, schema) in members(&patch["components"]["schemas"]) {
            assert_ne!(schema.get("type").is_some(), seen.contains_key(name), "{name} needs exactly one definition");
            // A later patch may add to this definition.
            seen.entry(name.clone()).or_insert_with(|| schema.clone());
        }
    }
}

#[test]
fn every_body_has_a_schema_and_every_reference_a_target() {
    let document = routes::document(apps::routes());
    for (path, item) in members(&document["paths"]) {
        for (method, operation) in members(item) {
            assert!(operation["security"].is_array(), "a patch names {method} {path}, which is no route");
            let responses = members(&operation["responses"]).filter(|(status, _)| status.as_str() != "204");
            for body in responses.map(|(_, body)| body).chain(operation.get("requestBody")) {
                let is_typed = members(&body["content"]).all(|(_, media)| media["schema"].is_object());
                assert!(is_typed && body["content"].is_object(), "{method} {path}: {body}");
            }
        }
    }
    for rest in document.to_string().split("\"$ref\":\"#").skip(1) {
        let target = rest.split('"').next().unwrap_or_default();
        assert!(document.pointer(target).is_some(), "{target}");
    }
}

#[test]
fn no_path_takes_free_text() {
    let document = routes::document(apps::routes());
    for (path, item) in members(&document["paths"]) {
        assert!(!path.contains("{key}"), "{path}");
        for (method, operation) in members(item) {
            let names = operation["parameters"].as_array().into_iter().flatten().filter(|it| it["in"] == "path");
            let closed = names.filter(|it| it["schema"]["type"] == "integer" || it["schema"]["pattern"].is_string());
            assert_eq!(closed.count(), path.matches('{').count(), "{method} {path}");
        }
    }
}

#[test]
fn the_keys_of_every_map_are_strings() {
    // The derived schema of a map has the Rust type of its keys, which no JSON object satisfies if that is a number.
    for rest in routes::document(apps::routes()).to_string().split("\"propertyNames\":").skip(1) {
        let schema = rest.split('}').next().unwrap_or_default();
        assert!(schema.contains(r#""type":"string""#), "{schema}");
    }
}

#[test]
fn every_request_with_json_has_an_example() {
    let document = routes::document(apps::routes());
    for (path, item) in members(&document["paths"]) {
        for (method, operation) in members(item) {
            assert!(
                !operation["parameters"].is_object(),
                "a patch names a parameter of {method} {path}, which has none"
            );
            for (_, media) in members(&operation["requestBody"]["content"]).filter(|(kind, _)| kind.ends_with("json")) {
                let target =
                    media["schema"]["$ref"].as_str().and_then(|it| document.pointer(it.trim_start_matches('#')));
                let schema = target.expect("a named schema");
                let is_declared =
                    |example| members(example).all(|(field, _)| schema["properties"].get(field).is_some());
                assert!(
                    schema["examples"].as_array().is_some_and(|all| all.iter().all(is_declared)),
                    "{method} {path}"
                );
            }
        }
    }
}
