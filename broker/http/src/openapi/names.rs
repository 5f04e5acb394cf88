//! Keeps the names `.` and `..` out of the paths of generated clients. Their HTTP libraries would shorten such a path
//! to that of the parent, and the broker cannot see that.
//!
//! Some generated clients do not check names against the document, and so accept `.` as the name of a subject. Their
//! HTTP library then shortens `/config/.` to `/config/`, and the request changes the settings of all subjects. For that
//! reason, the registry lets you create a subject named `.` or `..` only in its mode `IMPORT`.

use serde_json::{Value, json};

/// Any text but the empty one, `.` and `..`. Not all generators know a lookahead.
const NAME: &str = "^([^.]|[.][^.]|[.][.].).*$";

/// Kafka's rule for the name of a topic, again without `.` and `..`.
const TOPIC: &str = "^([.]{0,2}[a-zA-Z0-9_-]|[.]{3})[a-zA-Z0-9._-]*$";

const KEY_IN_PATH: &str = "A request that is written by hand may append the key to the path instead.";

/// Restricts the names in all paths. A key can be any text, so it leaves the path.
pub(super) fn restrict(document: &mut Value) {
    let Value::Object(paths) = document["paths"].take() else { return };
    for (path, mut item) in paths {
        let without_key = path.strip_suffix("{key}");
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            let Some(Value::Array(parameters)) = operation.get_mut("parameters") else { continue };
            parameters.retain(|it| it["in"] != "path" || it["name"] != "key");
            for parameter in parameters {
                if without_key.is_some() && parameter["name"] == "key" {
                    parameter["required"] = true.into();
                    parameter["schema"] = json!({"type": "string"});
                } else if method == "delete" && parameter["name"] == "version" {
                    parameter["description"] = "The version's number, or -1 for the latest".into();
                    parameter["schema"] = json!({"type": "integer", "format": "int32"});
                } else if parameter["in"] == "path" && parameter["name"] == "name" && path.contains("/topics/") {
                    parameter["schema"] = json!({"type": "string", "pattern": TOPIC, "maxLength": 249});
                    parameter["example"] = "orders".into();
                } else if parameter["in"] == "path" && parameter["schema"]["type"] != "integer" {
                    parameter["schema"] = json!({"type": "string", "pattern": NAME});
                }
            }
            if without_key.is_some() {
                operation["description"] = KEY_IN_PATH.into();
            }
        }
        document["paths"][without_key.unwrap_or(&path)] = item;
    }
}
