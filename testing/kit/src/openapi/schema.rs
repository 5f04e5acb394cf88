//! Compares a JSON value with the types, fields and alternatives of a schema.
//!
//! JSON Schema allows undeclared fields. Here they are mismatches, since a generated client would not show them.

use serde_json::Value;

/// The keywords that are checked, and from `default` on those that only annotate, or limit requests.
const KEYWORDS: &str = "$ref additionalProperties allOf enum items minimum oneOf properties propertyNames required \
    type default description format examples minLength pattern";

/// Returns the mismatches of `value`, whose place is `at`. References point into `document`.
pub(super) fn mismatches(document: &Value, schema: &Value, value: &Value, at: &str) -> Vec<String> {
    let parts = parts(document, schema);
    let mut found = Vec::new();
    for part in &parts {
        let kind = &part["type"];
        if part.is_null() {
            return vec![format!("{at} has no schema")];
        }
        if !kind.is_null() && !list(kind).iter().chain([kind]).any(|kind| has_type(value, kind)) {
            return vec![format!("{at} is no {kind}")];
        }
        if part["enum"].as_array().is_some_and(|allowed| !allowed.contains(value)) {
            found.push(format!("{at} has the undeclared value {value}"));
        }
        if value.as_f64().zip(part["minimum"].as_f64()).is_some_and(|(number, least)| number < least) {
            found.push(format!("{at} is below its minimum"));
        }
        if let Some(allowed) = part.get("propertyNames") {
            found.extend(
                names(value).flat_map(|it| mismatches(document, allowed, &it.into(), &format!("a key of {at}"))),
            );
        }
        let tried: Vec<_> = list(&part["oneOf"]).iter().map(|one| mismatches(document, one, value, at)).collect();
        if !tried.is_empty() && tried.iter().filter(|faults| faults.is_empty()).count() != 1 {
            found.push(format!("{at} must fit one alternative: {}", tried.concat().join(", ")));
        }
        let required = list(&part["required"]).iter().filter_map(Value::as_str);
        let missing = required.filter(|name| value.is_object() && value.get(*name).is_none());
        found.extend(missing.map(|name| format!("{at}.{name} is missing")));
        if let Some(items) = part.get("items") {
            found.extend(list(value).iter().flat_map(|item| mismatches(document, items, item, &format!("{at}[]"))));
        }
    }
    let others =
        parts.iter().find_map(|part| part.get("additionalProperties")).filter(|it| it.as_bool() != Some(false));
    for (name, field) in value.as_object().into_iter().flatten() {
        if let Some(schema) = parts.iter().find_map(|part| part["properties"].get(name)).or(others) {
            found.extend(mismatches(document, schema, field, &format!("{at}.{name}")));
        } else if parts.iter().any(|part| part["properties"].is_object() || part["additionalProperties"].is_boolean()) {
            found.push(format!("{at}.{name} is not declared"));
        }
    }
    found
}

/// Returns a schema and all that it includes by `$ref` and `allOf`.
fn parts<'a>(document: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    // As a mismatch, this could hide in an alternative of `oneOf`.
    for keyword in names(schema) {
        assert!(KEYWORDS.split(' ').any(|known| known == keyword), "the validator lacks the keyword {keyword}");
    }
    let name = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
    let included = list(&schema["allOf"]).iter().chain(name.map(|name| &document["components"]["schemas"][name]));
    included.flat_map(|part| parts(document, part)).chain([schema]).collect()
}

fn names(value: &Value) -> impl Iterator<Item = &str> {
    value.as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn has_type(value: &Value, kind: &Value) -> bool {
    match value {
        Value::Null => kind == "null",
        Value::Bool(_) => kind == "boolean",
        Value::Number(number) => kind == "number" || (kind == "integer" && !number.is_f64()),
        Value::String(_) => kind == "string",
        Value::Array(_) => kind == "array",
        Value::Object(_) => kind == "object",
    }
}
