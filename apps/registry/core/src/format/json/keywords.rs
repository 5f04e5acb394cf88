//! The keywords of JSON Schema: the type of each one's value, and its newest spelling.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::model::{ANY, ARRAY, BOOLEAN, FRACTION, INTEGER, Kinds, NULL, Node, OBJECT, STRING, kind_of};

/// The draft that `$schema` names. A schema without it may use the spellings of all drafts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Draft {
    Four,
    SixOrSeven,
    Of2019,
    Of2020,
    Unstated,
}

impl Draft {
    /// Returns `None` for the drafts before 4.
    pub(super) fn from_uri(uri: &str) -> Option<Self> {
        let has = |names: &[&str]| names.iter().any(|name| uri.contains(name));
        match () {
            () if has(&["/draft-00/", "/draft-01/", "/draft-02/", "/draft-03/"]) => None,
            () if has(&["/draft-04/"]) => Some(Self::Four),
            () if has(&["/draft-06/", "/draft-07/"]) => Some(Self::SixOrSeven),
            () if has(&["/2019-09/"]) => Some(Self::Of2019),
            () if has(&["/2020-12/"]) => Some(Self::Of2020),
            () => Some(Self::Unstated),
        }
    }

    pub(super) fn ignores_siblings_of_ref(self) -> bool {
        matches!(self, Self::Four | Self::SixOrSeven)
    }
}

/// The form of a keyword's value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Schema,
    Schemas,
    NamedSchemas,
    /// Schemas that apply only through a `$ref`.
    Definitions,
    /// Each member is a schema or an array of names.
    Dependencies,
    Reference,
    /// The value has no schema in it, and restricts values.
    Plain(Check),
    /// The value has no schema in it, and [`restrict`] or nothing reads it.
    Other(Check),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Array,
    Boolean,
    Count,
    Names,
    NamedNames,
    Number,
    Positive,
    Text,
    Types,
}

const FORMS: [(Form, &[&str]); 16] = [
    (Form::Schema, &["items", "additionalProperties", "propertyNames", "contains", "not", "if", "then", "else"]),
    (Form::Schema, &["additionalItems", "unevaluatedItems", "unevaluatedProperties"]),
    (Form::Schemas, &["allOf", "anyOf", "oneOf", "prefixItems"]),
    (Form::NamedSchemas, &["properties", "patternProperties", "dependentSchemas"]),
    (Form::Definitions, &["definitions", "$defs"]),
    (Form::Reference, &["$ref", "$dynamicRef", "$recursiveRef"]),
    (Form::Plain(Check::Number), &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]),
    (Form::Plain(Check::Count), &["minLength", "maxLength", "minItems", "maxItems"]),
    (Form::Plain(Check::Count), &["minProperties", "maxProperties", "minContains", "maxContains"]),
    (Form::Plain(Check::Positive), &["multipleOf"]),
    (Form::Plain(Check::Text), &["pattern", "$dynamicAnchor"]),
    (Form::Plain(Check::Boolean), &["uniqueItems", "$recursiveAnchor"]),
    (Form::Plain(Check::Names), &["required"]),
    (Form::Plain(Check::NamedNames), &["dependentRequired"]),
    (Form::Other(Check::Text), &["$schema", "$id", "$anchor", "title", "description", "format"]),
    (Form::Other(Check::Boolean), &["readOnly", "writeOnly", "deprecated"]),
];

/// Returns the newest spelling of a keyword and the form of its value, or `None` for a keyword without rules.
pub(super) fn form(keyword: &str, object: &Map<String, Value>, draft: Draft) -> Option<(&'static str, Form)> {
    let has_tuple = draft != Draft::Of2020 && object.get("items").is_some_and(Value::is_array);
    let is_flag = draft == Draft::Four || (draft == Draft::Unstated && object.get(keyword)?.is_boolean());
    match keyword {
        "type" => Some(("type", Form::Other(Check::Types))),
        "enum" => Some(("enum", Form::Other(Check::Array))),
        "dependencies" => Some(("dependentSchemas", Form::Dependencies)),
        "items" if has_tuple => Some(("prefixItems", Form::Schemas)),
        "additionalItems" if has_tuple => Some(("items", Form::Schema)),
        "exclusiveMinimum" | "exclusiveMaximum" if is_flag => Some(("", Form::Other(Check::Boolean))),
        _ => FORMS.iter().find_map(|(form, names)| Some((*names.iter().find(|name| **name == keyword)?, *form))),
    }
}

impl Check {
    /// The error describes a valid value.
    pub(super) fn apply(self, value: &Value) -> Result<(), &'static str> {
        let names = |value: &Value| value.as_array().is_some_and(|names| names.iter().all(Value::is_string));
        let (valid, expected) = match self {
            Self::Array => (value.is_array(), "an array"),
            Self::Boolean => (value.is_boolean(), "true or false"),
            Self::Count => (kind_of(value) == INTEGER && value.as_f64() >= Some(0.0), "an integer of 0 or more"),
            Self::Names => (names(value), "an array of names"),
            Self::NamedNames => (value.as_object().is_some_and(|all| all.values().all(names)), "arrays of names"),
            Self::Number => (value.is_number(), "a number"),
            Self::Positive => (value.as_f64() > Some(0.0), "a number above 0"),
            Self::Text => (value.is_string(), "a string"),
            Self::Types => (kinds(value).is_some(), "null, boolean, integer, number, string, array or object"),
        };
        if valid { Ok(()) } else { Err(expected) }
    }
}

fn kinds(types: &Value) -> Option<Kinds> {
    let one = |name: &Value| match name.as_str()? {
        "null" => Some(NULL),
        "boolean" => Some(BOOLEAN),
        "integer" => Some(INTEGER),
        "number" => Some(INTEGER | FRACTION),
        "string" => Some(STRING),
        "array" => Some(ARRAY),
        "object" => Some(OBJECT),
        _ => None,
    };
    match types {
        Value::Array(names) if !names.is_empty() => names.iter().try_fold(0, |all, name| Some(all | one(name)?)),
        name => one(name),
    }
}

/// Completes a node by the keywords that act together.
pub(super) fn restrict(node: &mut Node, object: &Map<String, Value>) {
    let by_text = |values: &[Value]| values.iter().map(|value| (text(value), value.clone())).collect();
    let listed: Option<BTreeMap<_, _>> = object.get("enum").and_then(Value::as_array).map(|values| by_text(values));
    node.values = match object.get("const") {
        Some(value) if listed.as_ref().is_some_and(|listed| !listed.contains_key(&text(value))) => Some(by_text(&[])),
        Some(value) => Some(by_text(std::slice::from_ref(value))),
        None => listed,
    };
    node.kinds = object.get("type").and_then(kinds).unwrap_or(ANY);
    if let Some(values) = &node.values {
        node.kinds &= values.values().fold(0, |all, value| all | kind_of(value));
    }
    for (inclusive, exclusive) in [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")] {
        if object.get(exclusive) == Some(&Value::Bool(true))
            && let Some(bound) = node.plain.remove(inclusive)
        {
            node.plain.insert(exclusive, bound);
        }
    }
    if let Some(required) = node.plain.get_mut("required") {
        *required = names(Some(&*required)).into_iter().collect();
    }
    // Without a tuple, this keyword has no effect.
    node.children.remove("additionalItems");
    let in_place = ["$ref", "$dynamicRef", "$recursiveRef", "allOf", "anyOf", "oneOf", "if", "dependentSchemas"];
    if !in_place.iter().chain(&["contains"]).any(|keyword| object.contains_key(*keyword))
        && !object.contains_key("dependencies")
    {
        for (late, plain) in [("unevaluatedProperties", "additionalProperties"), ("unevaluatedItems", "items")] {
            if let Some(schema) = node.children.remove(late) {
                node.children.entry(plain).or_insert(schema);
            }
        }
    }
}

/// The strings of an array.
pub(super) fn names(array: Option<&Value>) -> BTreeSet<&str> {
    array.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The numbers 1 and 1.0 are the same value.
pub(super) fn text(value: &Value) -> String {
    match (value.as_f64(), value) {
        (_, Value::Array(items)) => format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(",")),
        (_, Value::Object(members)) => {
            let members =
                members.iter().map(|(name, member)| format!("{}:{}", Value::from(name.as_str()), text(member)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
        (Some(number), _) if value.is_f64() && number.fract() == 0.0 && number.abs() < 1e19 => format!("{number:.0}"),
        _ => value.to_string(),
    }
}
