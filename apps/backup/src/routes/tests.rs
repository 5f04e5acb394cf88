//! Tests that the OpenAPI patch agrees with the routes.

use millrace_http::routes::document;
use serde_json::{Value, json};

use super::read_step;

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns a value with all fields of `schema`.
fn example(document: &Value, schema: &Value) -> Value {
    if let Some(target) = schema["$ref"].as_str() {
        return example(document, document.pointer(&target[1..]).expect("a target"));
    }
    match schema["type"].as_str() {
        Some("object") => members(&schema["properties"]).map(|(name, it)| (name, example(document, it))).collect(),
        Some("array") => json!([]),
        Some("integer") => json!(1),
        Some("boolean") => json!(true),
        _ => json!("a"),
    }
}

#[test]
fn the_declared_steps_of_a_restore_are_those_that_the_route_takes() {
    let whole = document(&[&crate::App]);
    let steps = example(&whole, &whole["components"]["schemas"]["RestoreStep"]);
    for (name, fields) in members(&steps) {
        read_step(json!({name: fields}).to_string().as_bytes()).expect(name);
    }
    // The error quotes the unknown step, and then all known ones.
    let error = read_step(br#""other""#).unwrap_err().to_string();
    assert_eq!(error.matches('`').count() / 2, 1 + members(&steps).count(), "{error}");
    assert!(read_step(br#"{"end":{"dry_run":true}}"#).is_err());
}
