//! The text of one JSON Schema as a tree, which all its referrers share.

use serde_json::Value;

use crate::format::error::SchemaError;
use crate::format::json_text;

/// The keywords that give a subschema a name or a draft of its own.
const NAMING: [&str; 5] = ["$id", "id", "$anchor", "$dynamicAnchor", "$schema"];

#[derive(Debug)]
pub(in crate::format) struct Document {
    pub(super) json: Value,
    pub(in crate::format) canonical: String,
    /// Whether a `$ref` can reach a part of it in another way than by a pointer from its root.
    pub(super) has_inner_names: bool,
}

impl Document {
    pub(in crate::format) fn parse(text: &str) -> Result<Self, SchemaError> {
        let json = json_text::parse(text)?;
        Ok(Self { canonical: json.to_string(), has_inner_names: has_inner_names(&json), json })
    }

    pub(in crate::format) fn title(&self) -> Option<&str> {
        self.json["title"].as_str()
    }

    /// The title, and the names of the root's properties.
    pub(in crate::format) fn own_names(&self) -> impl Iterator<Item = &str> {
        let properties = self.json["properties"].as_object().into_iter().flat_map(|all| all.keys());
        self.title().into_iter().chain(properties.map(String::as_str))
    }
}

fn has_inner_names(json: &Value) -> bool {
    let is_named = |part: &Value| NAMING.iter().any(|keyword| part[keyword].is_string()) || has_inner_names(part);
    match json {
        Value::Array(items) => items.iter().any(is_named),
        Value::Object(members) => members.values().any(is_named),
        _ => false,
    }
}
