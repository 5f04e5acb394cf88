//! Lists the values of the fields that the handlers take as text, from the tables by which they check them.

use millrace_metadata::config::{GROUP_KEYS, Key, TOPIC_KEYS};
use millrace_types::acl::{Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};

/// Adds the names in ACLs, and the keys of settings. The broker also takes an ACL's names in other letter cases.
pub(super) fn add(document: &mut Value) {
    let of_acls = [
        ("operation", Vec::from_iter(Operation::EVERY.iter().map(|one| one.name()))),
        ("resource_type", ResourceType::EVERY.iter().map(|one| one.name()).collect()),
        ("pattern_type", PatternType::EVERY.iter().map(|one| one.name()).collect()),
        ("permission", Permission::EVERY.iter().map(|one| one.name()).collect()),
    ];
    for (field, names) in of_acls {
        // With `enum`, generated clients would get new types for fields that their programs fill with text.
        let pattern = json!(format!("^({})$", names.join("|")));
        document["components"]["schemas"]["AclRule"]["properties"][field]["pattern"] = pattern.clone();
        for method in ["get", "delete"] {
            let parameters = document["paths"]["/api/v1/acls"][method]["parameters"].as_array_mut();
            if let Some(parameter) = parameters.into_iter().flatten().find(|parameter| parameter["name"] == field) {
                parameter["schema"]["pattern"] = pattern.clone();
            }
        }
    }
    let names = |keys: &[Key]| json!({"type": "string", "enum": Vec::from_iter(keys.iter().map(|key| key.name))});
    for (schema, keys) in [("NewTopic", TOPIC_KEYS), ("TopicChange", TOPIC_KEYS), ("GroupChange", GROUP_KEYS)] {
        document["components"]["schemas"][schema]["properties"]["configs"]["propertyNames"] = names(keys);
    }
}
