//! Declares the query parameters of the registry's routes.

use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::{Array, Object, Required, Schema, Type};

/// The name, the type and the description.
const ALL: &[(&str, Type, &str)] = &[
    ("defaultToGlobal", Type::Boolean, "Returns the default if the subject has no setting of its own"),
    ("deleted", Type::Boolean, "Includes soft-deleted versions"),
    ("deletedOnly", Type::Boolean, "Only soft-deleted versions"),
    ("force", Type::Boolean, "Allows the mode `IMPORT` although there are schemas"),
    ("format", Type::String, "`serialized` for a Protobuf descriptor, or `resolved` to inline references"),
    ("key", Type::Array, "The names of properties in the metadata"),
    ("keyOf", Type::String, "The topic in whose keys the id was found"),
    ("latestOnly", Type::Boolean, "Only the latest version of each subject"),
    ("limit", Type::Integer, "The most rows"),
    ("normalize", Type::Boolean, "Ignores the order of a Protobuf schema's fields, values and imports"),
    ("offset", Type::Integer, "The number of rows to skip"),
    ("permanent", Type::Boolean, "Removes soft-deleted versions for good"),
    ("referenceFormat", Type::String, "`qualified` adds the context to each referenced subject"),
    ("ruleType", Type::String, "Only versions with a rule of this type"),
    ("subject", Type::String, "The subject or context in which to look for the id"),
    ("subjectPrefix", Type::String, "The start of the subjects"),
    ("value", Type::Array, "The value of each `key`"),
    ("valueOf", Type::String, "The topic in whose values the id was found"),
    ("verbose", Type::Boolean, "Adds the reasons why a schema is incompatible"),
];

fn names(method: &str, path: &str) -> &'static [&'static str] {
    match (method, path) {
        ("GET", "/contexts" | "/schemas/guids/{guid}/ids" | "/subjects/{subject}/versions/{version}/referencedby") => {
            &["offset", "limit"]
        }
        ("GET", "/schemas") => {
            &["subjectPrefix", "deleted", "deletedOnly", "latestOnly", "ruleType", "offset", "limit"]
        }
        ("GET", "/schemas/guids/{guid}" | "/schemas/ids/{id}" | "/schemas/ids/{id}/schema") => {
            &["subject", "keyOf", "valueOf", "format", "referenceFormat"]
        }
        ("GET", "/schemas/ids/{id}/subjects" | "/schemas/ids/{id}/versions") => {
            &["subject", "deleted", "offset", "limit"]
        }
        ("GET", "/subjects") => &["subjectPrefix", "deleted", "deletedOnly", "offset", "limit"],
        ("GET", "/subjects/{subject}/metadata") => &["key", "value", "deleted", "format", "referenceFormat"],
        ("GET", "/subjects/{subject}/versions") => &["deleted", "deletedOnly", "offset", "limit"],
        ("GET", _) if path.starts_with("/subjects/") => &["deleted", "format", "referenceFormat"],
        ("GET", "/config" | "/config/{subject}" | "/mode" | "/mode/{subject}") => &["defaultToGlobal"],
        ("POST", "/subjects/{subject}") => &["normalize", "deleted", "format"],
        ("POST", "/subjects/{subject}/versions") => &["normalize"],
        ("POST", _) => &["normalize", "verbose"],
        ("PUT", "/mode" | "/mode/{subject}") => &["force"],
        ("DELETE", _) if path.starts_with("/subjects/") => &["permanent"],
        _ => &[],
    }
}

/// Returns the query parameters of a route. `path` is its template below the registry's prefix.
pub(super) fn of(method: &str, path: &str) -> Vec<Parameter> {
    let declare = |(name, kind, text): &(&str, Type, &str)| {
        let schema = match kind {
            Type::Array => Schema::Array(Array::new(Object::with_type(Type::String))),
            other => Schema::Object(Object::with_type(other.clone())),
        };
        let parameter = ParameterBuilder::new().name(*name).parameter_in(ParameterIn::Query).required(Required::False);
        parameter.description(Some(*text)).schema(Some(schema)).build()
    };
    ALL.iter().filter(|(name, ..)| names(method, path).contains(name)).map(declare).collect()
}
